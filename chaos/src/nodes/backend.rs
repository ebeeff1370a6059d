//! A back end that sends commands and calls methods through one node, without waiting between calls.

use drover_proto::admin::alarms_client::AlarmsClient;
use drover_proto::admin::campaigns_client::CampaignsClient;
use drover_proto::admin::commands_client::CommandsClient;
use drover_proto::admin::devices_client::DevicesClient;
use drover_proto::admin::history_client::HistoryClient;
use drover_proto::admin::jobs_client::JobsClient;
use drover_proto::admin::methods_client::MethodsClient;
use drover_proto::admin::readings_client::ReadingsClient;
use drover_proto::admin::sql_client::SqlClient;
use drover_proto::admin::twins_client::TwinsClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

type Service = InterceptedService<Channel, Credential>;

/// Cheap to clone. Its calls have no deadline of their own.
#[derive(Clone)]
pub struct Backend {
    pub alarms: AlarmsClient<Service>,
    pub campaigns: CampaignsClient<Service>,
    pub commands: CommandsClient<Service>,
    pub jobs: JobsClient<Service>,
    pub methods: MethodsClient<Service>,
    pub devices: DevicesClient<Service>,
    pub history: HistoryClient<Service>,
    pub readings: ReadingsClient<Service>,
    pub sql: SqlClient<Service>,
    pub twins: TwinsClient<Service>,
}

/// Adds the back end's credential to each call.
#[derive(Clone)]
pub struct Credential(MetadataValue<Ascii>);

impl Backend {
    pub(super) fn new(node: Channel, credential: MetadataValue<Ascii>) -> Self {
        let service = InterceptedService::new(node, Credential(credential));
        Self {
            alarms: AlarmsClient::new(service.clone()),
            campaigns: CampaignsClient::new(service.clone()),
            commands: CommandsClient::new(service.clone()),
            jobs: JobsClient::new(service.clone()),
            methods: MethodsClient::new(service.clone()),
            devices: DevicesClient::new(service.clone()),
            history: HistoryClient::new(service.clone()),
            readings: ReadingsClient::new(service.clone()),
            sql: SqlClient::new(service.clone()),
            twins: TwinsClient::new(service),
        }
    }
}

impl Interceptor for Credential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}
