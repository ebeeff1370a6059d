//! The gRPC service `drover.admin.v1.Twins`: reads and updates twins.

use drover_core::access::Permission;
use drover_core::change::TwinUpdate;
use drover_core::firmware::reserved::is_reserved;
use drover_proto::admin::twins_server::Twins;
use drover_proto::admin::{self, GetTwinRequest, SetHistoryCutoffRequest, UpdateTwinRequest};
use tonic::{Request, Response};

use super::auth::caller;
use super::convert::{self, documents, twins};
use super::service::{Reply, Service};
use super::status;

#[tonic::async_trait]
impl Twins for Service {
    async fn get_twin(&self, request: Request<GetTwinRequest>) -> Reply<admin::Twin> {
        let GetTwinRequest { device_id, module_id } = request.get_ref();
        let device = convert::identity(device_id, module_id).map_err(status::of)?;
        let twin = self.cluster.twin(&device).await.map_err(status::of)?;
        Ok(Response::new(twins::twin(&device, &twin)))
    }

    async fn patch_twin(&self, request: Request<UpdateTwinRequest>) -> Reply<admin::Twin> {
        self.update_twin(request, TwinUpdate::Merge).await
    }

    async fn replace_twin(&self, request: Request<UpdateTwinRequest>) -> Reply<admin::Twin> {
        self.update_twin(request, TwinUpdate::Replace).await
    }

    async fn set_history_cutoff(
        &self,
        request: Request<SetHistoryCutoffRequest>,
    ) -> Reply<admin::Twin> {
        let SetHistoryCutoffRequest { device_id, tags, if_match } = request.into_inner();
        let _memory = self.lease_json(&[&tags]).await?;
        let device = convert::identity(&device_id, "").map_err(status::of)?;
        let if_match = convert::condition("if_match", &if_match).map_err(status::of)?;
        let tags = documents::object("tags", &tags).map_err(status::of)?.unwrap_or_default();
        let twin =
            self.cluster.set_history_cutoff(&device, if_match, tags).await.map_err(status::of)?;
        Ok(Response::new(twins::twin(&device, &twin)))
    }
}

impl Service {
    async fn update_twin(
        &self,
        request: Request<UpdateTwinRequest>,
        mode: TwinUpdate,
    ) -> Reply<admin::Twin> {
        let caller = caller(&request).clone();
        let request = request.into_inner();
        let _memory = self.lease_json(&[&request.tags, &request.desired]).await?;
        let update = twins::UpdateTwin::from_request(request, mode);
        let update = update.map_err(status::of)?;
        // Tags select devices for rules and campaigns, so an operator may not change them, nor the choice of firmware.
        if update.change.tags.as_ref().is_some_and(|tags| !tags.is_empty())
            || update.change.desired.iter().flatten().any(|(key, _)| is_reserved(key))
        {
            caller.require(&[Permission::ServiceConnect])?;
        }
        let twin = match update.since {
            Some(since) => {
                Box::pin(self.cluster.patch_since(&update.device, update.change, since)).await
            }
            None => self.cluster.ask(&update.device, update.change).await,
        };
        let twin = twin.map_err(status::of)?;
        Ok(Response::new(twins::twin(&update.device, &twin)))
    }
}
