//! The gRPC service `drover.admin.v1.Modules`: module identities.

use drover_base::device_json::Keys;
use drover_core::device::Device;
use drover_core::operations::Delete;
use drover_proto::admin::modules_server::Modules;
use drover_proto::admin::{
    self, CreateModuleRequest, DeleteModuleRequest, DeleteModuleResponse, GetModuleRequest,
    ListModulesRequest, ListModulesResponse, RotateModuleKeysRequest, UpdateModuleRequest,
};
use tonic::{Request, Response};

use super::auth::device_keys;
use super::convert::devices::{CreateDevice, RotateKeys, UpdateDevice, hide_keys};
use super::convert::{self, modules};
use super::devices::{rotate_keys, update_identity};
use super::service::{Reply, Service};
use super::status;

#[tonic::async_trait]
impl Modules for Service {
    async fn create_module(&self, request: Request<CreateModuleRequest>) -> Reply<admin::Module> {
        let keys = device_keys(&request);
        let request = request.into_inner();
        let _memory = self.lease_json(&[&request.tags, &request.desired]).await?;
        let create = CreateDevice::try_from(request).map_err(status::of)?;
        let module = self.cluster.create_device(create.id, create.spec).await;
        Ok(Response::new(shown_to(keys, module.map_err(status::of)?)))
    }

    async fn get_module(&self, request: Request<GetModuleRequest>) -> Reply<admin::Module> {
        let GetModuleRequest { device_id, module_id } = request.get_ref();
        let id = modules::module_id(device_id, module_id).map_err(status::of)?;
        let module = self.cluster.device(&id).await.map_err(status::of)?;
        let mut module = modules::module(module);
        hide_keys(device_keys(&request), &mut module.authentication);
        self.record_keys(id.as_str(), &module.authentication);
        Ok(Response::new(module))
    }

    async fn list_modules(
        &self,
        request: Request<ListModulesRequest>,
    ) -> Reply<ListModulesResponse> {
        let id = &request.get_ref().device_id;
        let device = convert::device_id("device_id", id).map_err(status::of)?;
        let modules = self.cluster.modules(&device).await.map_err(status::of)?;
        let mut modules: Vec<_> = modules.into_iter().map(modules::module).collect();
        for module in &mut modules {
            hide_keys(device_keys(&request), &mut module.authentication);
        }
        self.record_keys(&format!("{id}/*"), modules.iter().flat_map(|it| &it.authentication));
        Ok(Response::new(ListModulesResponse { modules }))
    }

    async fn update_module(&self, request: Request<UpdateModuleRequest>) -> Reply<admin::Module> {
        let keys = device_keys(&request);
        let update = UpdateDevice::try_from(request.into_inner()).map_err(status::of)?;
        let module = shown_to(keys, update_identity(&self.cluster, &update).await?);
        self.record_keys(update.id.as_str(), &module.authentication);
        Ok(Response::new(module))
    }

    async fn rotate_module_keys(
        &self,
        request: Request<RotateModuleKeysRequest>,
    ) -> Reply<admin::Module> {
        let keys = device_keys(&request);
        let rotate = RotateKeys::try_from(request.into_inner()).map_err(status::of)?;
        let module = shown_to(keys, rotate_keys(&self.cluster, &rotate).await?);
        self.record_keys(rotate.id.as_str(), &module.authentication);
        Ok(Response::new(module))
    }

    async fn delete_module(
        &self,
        request: Request<DeleteModuleRequest>,
    ) -> Reply<DeleteModuleResponse> {
        let DeleteModuleRequest { device_id, module_id, if_match } = request.get_ref();
        let id = modules::module_id(device_id, module_id).map_err(status::of)?;
        let if_match = convert::condition("if_match", if_match).map_err(status::of)?;
        self.cluster.ask(&id, Delete::new(if_match)).await.map_err(status::of)?;
        Ok(Response::new(DeleteModuleResponse {}))
    }
}

/// The answer to a change.
fn shown_to(keys: Keys, module: Device) -> admin::Module {
    let mut module = modules::module(module);
    hide_keys(keys, &mut module.authentication);
    module
}
