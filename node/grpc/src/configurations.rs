//! The gRPC service `drover.admin.v1.Configurations`.

use drover_cluster::features::configurations::ConfigurationReport;
use drover_core::definitions::Kind;
use drover_proto::admin::configurations_server::Configurations;
use drover_proto::admin::{
    Configuration, CustomMetric, DeleteConfigurationRequest, DeleteConfigurationResponse,
    GetConfigurationRequest, ListConfigurationsRequest, ListConfigurationsResponse,
    PutConfigurationRequest,
};
use tonic::{Request, Response};

use super::auth::caller;
use super::convert::{condition, documents};
use super::definitions::definition;
use super::service::{Reply, Service};
use super::status;

#[tonic::async_trait]
impl Configurations for Service {
    async fn put_configuration(
        &self,
        request: Request<PutConfigurationRequest>,
    ) -> Reply<Configuration> {
        let caller = caller(&request).clone();
        let PutConfigurationRequest { name, document, if_match } = request.into_inner();
        let _memory = self.lease_json(&[&document]).await?;
        let if_match = condition("if_match", &if_match).map_err(status::of)?;
        let document = documents::object("document", &document).map_err(status::of)?;
        let put = self.writer.put(
            &caller,
            Kind::Configuration,
            &name,
            if_match,
            document.unwrap_or_default(),
        );
        Ok(Response::new(configuration(put.await?.into())))
    }

    async fn get_configuration(
        &self,
        request: Request<GetConfigurationRequest>,
    ) -> Reply<Configuration> {
        let report = self.cluster.configuration(&request.get_ref().name).await;
        Ok(Response::new(configuration(report.map_err(status::of)?)))
    }

    async fn list_configurations(
        &self,
        _: Request<ListConfigurationsRequest>,
    ) -> Reply<ListConfigurationsResponse> {
        let reports = self.cluster.configurations().await.map_err(status::of)?;
        let configurations = reports.into_iter().map(configuration).collect();
        Ok(Response::new(ListConfigurationsResponse { configurations }))
    }

    async fn delete_configuration(
        &self,
        request: Request<DeleteConfigurationRequest>,
    ) -> Reply<DeleteConfigurationResponse> {
        let caller = caller(&request).clone();
        let DeleteConfigurationRequest { name, if_match } = request.into_inner();
        let if_match = condition("if_match", &if_match).map_err(status::of)?;
        self.writer.delete(&caller, Kind::Configuration, &name, if_match).await?;
        Ok(Response::new(DeleteConfigurationResponse {}))
    }
}

fn configuration(report: ConfigurationReport) -> Configuration {
    let metrics = report.metrics.into_iter().map(|(name, count)| CustomMetric { name, count });
    Configuration {
        definition: Some(definition(&report.definition)),
        targeted: report.targeted,
        applied: report.applied,
        metrics: metrics.collect(),
    }
}
