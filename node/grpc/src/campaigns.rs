//! The gRPC service `drover.admin.v1.Campaigns`.

use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Definition, Kind};
use drover_core::firmware::decision::Control;
use drover_edge::service::authorization::Caller;
use drover_proto::admin::campaigns_server::Campaigns;
use drover_proto::admin::{
    Campaign, CampaignControl, ControlCampaignRequest, DeleteCampaignRequest,
    DeleteCampaignResponse, GetCampaignRequest, ListCampaignsRequest, ListCampaignsResponse,
    StartCampaignRequest,
};
use tonic::{Request, Response};

use super::auth::caller;
use super::convert::{documents, page_size};
use super::definitions::definition;
use super::service::{Reply, Service};
use super::status::{self, Invalid};

/// Leaves room for the name of the policy in the campaign's log.
const BY_CHARACTERS_MAX: usize = 32;
/// A campaign's document has up to 64 KiB, and clients accept 4 MB by default.
const PAGE_MAX: u32 = 50;

#[tonic::async_trait]
impl Campaigns for Service {
    async fn start_campaign(&self, request: Request<StartCampaignRequest>) -> Reply<Campaign> {
        let caller = caller(&request).clone();
        let StartCampaignRequest { name, document } = request.into_inner();
        let _memory = self.lease_json(&[&document]).await?;
        let plan = documents::object("document", &document).map_err(status::of)?;
        let put = self.writer.put(&caller, Kind::Campaign, &name, ABSENT, plan.unwrap_or_default());
        Ok(Response::new(campaign(&*put.await?)))
    }

    async fn get_campaign(&self, request: Request<GetCampaignRequest>) -> Reply<Campaign> {
        let found = self.cluster.definition(Kind::Campaign, &request.get_ref().name);
        Ok(Response::new(campaign(&*found.map_err(status::of)?)))
    }

    async fn list_campaigns(
        &self,
        request: Request<ListCampaignsRequest>,
    ) -> Reply<ListCampaignsResponse> {
        let ListCampaignsRequest { page_size: limit, page_token } = request.into_inner();
        let limit = page_size(limit).map_err(status::of)?.min(PAGE_MAX);
        let found = self.cluster.definitions(Kind::Campaign, Some(&page_token), limit);
        let found = found.map_err(status::of)?;
        let last = found.last().filter(|_| found.len() == limit as usize);
        Ok(Response::new(ListCampaignsResponse {
            campaigns: found.iter().map(|found| campaign(found)).collect(),
            next_page_token: last.map(|last| last.name.clone()).unwrap_or_default(),
        }))
    }

    async fn control_campaign(&self, request: Request<ControlCampaignRequest>) -> Reply<Campaign> {
        let control = control(request.get_ref()).map_err(status::of)?;
        let by = by(&request.get_ref().by, caller(&request));
        let changed = self.cluster.control_campaign(&request.get_ref().name, control, &by).await;
        Ok(Response::new(campaign(&*changed.map_err(status::of)?)))
    }

    async fn delete_campaign(
        &self,
        request: Request<DeleteCampaignRequest>,
    ) -> Reply<DeleteCampaignResponse> {
        let name = &request.get_ref().name;
        self.writer.delete(caller(&request), Kind::Campaign, name, Condition::Any).await?;
        Ok(Response::new(DeleteCampaignResponse {}))
    }
}

fn control(request: &ControlCampaignRequest) -> Result<Control, Invalid> {
    Ok(match (request.control(), request.devices) {
        (CampaignControl::Unspecified, _) => return Err(Invalid::new("control", "choose one")),
        (CampaignControl::Approve, 0) => Control::Approve,
        (CampaignControl::Approve, devices) => Control::ApproveSize(devices),
        (_, 1..) => return Err(Invalid::new("devices", "give it only with an approval")),
        (CampaignControl::Next, 0) => Control::Next,
        (CampaignControl::Pause, 0) => Control::Pause,
        (CampaignControl::Resume, 0) => Control::Resume,
        (CampaignControl::Retry, 0) => Control::Retry,
        (CampaignControl::Cancel, 0) => Control::Cancel,
        (CampaignControl::Rollback, 0) => Control::Rollback,
    })
}

/// The caller chooses the person's name freely, so the log also names the policy that it has proved.
fn by(person: &str, caller: &Caller) -> String {
    let policy = caller.name();
    let person = caller.user().map_or(person, |user| &user.full_name);
    let person: String = person.trim().chars().take(BY_CHARACTERS_MAX).collect();
    if person.is_empty() { policy.to_owned() } else { format!("{person} ({policy})") }
}

fn campaign(stored: &Definition) -> Campaign {
    let state = stored.campaign().map(|campaign| &campaign.state);
    Campaign {
        definition: Some(definition(stored)),
        status: state.map(|state| state.status.name().to_owned()).unwrap_or_default(),
        summary: state.map(|state| state.summary.clone()).unwrap_or_default(),
    }
}
