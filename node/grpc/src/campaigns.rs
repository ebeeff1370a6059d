//! The gRPC service `drover.admin.v1.Campaigns`.

use std::sync::Arc;

use drover_core::change::Condition;
use drover_core::definitions::{Definition, Kind};
use drover_core::document::{Object, Value};
use drover_core::firmware::decision::Control;
use drover_edge::origin::https_url;
use drover_edge::service::authorization::Caller;
use drover_proto::admin::campaigns_server::Campaigns;
use drover_proto::admin::{
    Campaign, CampaignControl, ControlCampaignRequest, DeleteCampaignRequest,
    DeleteCampaignResponse, GetCampaignRequest, ListCampaignsRequest, ListCampaignsResponse,
    StartCampaignRequest,
};
use tonic::{Request, Response, Status};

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
        let StartCampaignRequest { name, document } = request.into_inner();
        let plan = documents::object("document", &document).map_err(status::of)?;
        Ok(Response::new(campaign(&*self.start(&name, plan.unwrap_or_default()).await?)))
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
        let deleted = self.cluster.delete_definition(Kind::Campaign, name, Condition::Any).await;
        deleted.map_err(status::of)?;
        Ok(Response::new(DeleteCampaignResponse {}))
    }
}

impl Service {
    /// Starts a campaign. Its devices download from this node's public address, unless the plan has a `url`.
    pub(super) async fn start(
        &self,
        name: &str,
        mut plan: Object,
    ) -> Result<Arc<Definition>, Status> {
        if plan.get("url").is_none_or(|url| *url == Value::Null) {
            let url = public_url(&self.host_names, self.ports.https).map_err(status::of)?;
            plan.insert("url".to_owned(), Value::Text(url));
        }
        self.cluster.start_campaign(name, plan).await.map_err(status::of)
    }
}

fn public_url(host_names: &[String], https_port: Option<u16>) -> Result<String, Invalid> {
    let (host, port) = host_names.first().zip(https_port).ok_or_else(|| {
        Invalid::new("url", "this node has no HTTPS listener: give the address for downloads")
    })?;
    Ok(https_url(host, port))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_url_has_a_port_only_if_it_needs_one() {
        let url = |host: &str, port| public_url(&[host.to_owned()], port).ok();
        assert_eq!(url("hub.example", Some(443)).as_deref(), Some("https://hub.example"));
        assert_eq!(url("::1", Some(8443)).as_deref(), Some("https://[::1]:8443"));
        assert_eq!(url("hub.example", None), None);
    }
}
