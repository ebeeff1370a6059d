//! The gRPC service `drover.admin.v1.Devices`: device identities and their events.

use drover_base::device_json::{BULK_MAX, Entry, Keys};
use drover_cluster::Cluster;
use drover_cluster::sessions::LiveReader;
use drover_core::device::Device;
use drover_core::message::{Live, Source, Sources};
use drover_core::operations::EndConnection;
use drover_edge::service::stream_guard::Guard;
use drover_edge::service::{identities, import, secrets};
use drover_proto::admin::devices_server::Devices;
use drover_proto::admin::{
    self, BulkCreateDevicesRequest, BulkCreateDevicesResponse, CreateDeviceRequest,
    DeleteDeviceRequest, DeleteDeviceResponse, EndConnectionRequest, EndConnectionResponse,
    GetDeviceRequest, ImportDevicesRequest, ImportDevicesResponse, ImportResult,
    ListDevicesRequest, ListDevicesResponse, RotateKeysRequest, UpdateDeviceRequest,
    WatchDevicesRequest, WatchDevicesResponse,
};
use futures::{StreamExt as _, stream};
use tonic::{Request, Response, Status};

use super::auth::{caller, device_keys};
use super::convert::{self, devices};
use super::replacement::replace;
use super::service::{Reply, Responses, Service, shard_count};
use super::status::{self, Invalid};
use crate::bus::Senders;

/// Devices of one call that are created at the same time: enough to share an fsync, few enough to leave room for
/// others.
const BULK_CONCURRENCY: usize = 32;

/// The kinds of events that `watch_devices` reports.
pub(super) const WATCHED: Sources = Sources::of(Source::Lifecycle)
    .and(Sources::of(Source::Connections))
    .and(Sources::of(Source::TwinChanges));

#[tonic::async_trait]
impl Devices for Service {
    type WatchDevicesStream = Responses<WatchDevicesResponse>;

    async fn watch_devices(
        &self,
        request: Request<WatchDevicesRequest>,
    ) -> Reply<Self::WatchDevicesStream> {
        let guard = self.readers.guard(caller(&request))?;
        let WatchDevicesRequest { device_id, module_id } = request.into_inner();
        let wanted = Senders::parse(&device_id, &module_id).map_err(status::of)?;
        let watch = Watch { wanted, live: self.cluster.live(WATCHED).await };
        let responses = stream::try_unfold((watch, guard), |(mut watch, guard)| async move {
            let response = guard.unless_stopped(watch.next(&guard)).await?;
            Ok(response.map(|response| (response, (watch, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn create_device(&self, request: Request<CreateDeviceRequest>) -> Reply<admin::Device> {
        let keys = device_keys(&request);
        let device = self.create_one(request.into_inner()).await?;
        Ok(Response::new(shown_to(keys, device)))
    }

    async fn bulk_create_devices(
        &self,
        request: Request<BulkCreateDevicesRequest>,
    ) -> Reply<BulkCreateDevicesResponse> {
        let keys = device_keys(&request);
        let requests = request.into_inner().devices;
        if requests.is_empty() || requests.len() > BULK_MAX {
            let problem = format!("give 1 to {BULK_MAX} devices, not {}", requests.len());
            return Err(status::of(Invalid::new("devices", problem)));
        }
        self.cluster.pace_bulk(requests.len()).await;
        let results = stream::iter(requests).map(|request| self.create_one_of_many(keys, request));
        let results = results.buffered(BULK_CONCURRENCY).collect().await;
        Ok(Response::new(BulkCreateDevicesResponse { results }))
    }

    async fn import_devices(
        &self,
        request: Request<ImportDevicesRequest>,
    ) -> Reply<ImportDevicesResponse> {
        let lines = request.into_inner().lines;
        let invalid = |problem| status::of(Invalid::new("lines", problem));
        if lines.len() > BULK_MAX {
            return Err(invalid(format!("give at most {BULK_MAX}")));
        }
        let texts: Vec<_> = lines.iter().collect();
        let _memory = self.lease_json(&texts).await?;
        let entries: Result<Vec<_>, _> =
            lines.iter().map(|line| Entry::parse(line.as_bytes())).collect();
        let outcomes = import::all(&self.cluster, &entries.map_err(invalid)?).await;
        let mut results = Vec::new();
        for outcome in outcomes {
            results.push(match outcome {
                Ok(done) => ImportResult { error: None, changed: done.is_changed },
                Err(problem) if problem.is_transient() => return Err(problem.into()),
                Err(problem) => ImportResult {
                    error: Some(status::bulk_error(&problem.into())),
                    changed: false,
                },
            });
        }
        Ok(Response::new(ImportDevicesResponse { results }))
    }

    async fn get_device(&self, request: Request<GetDeviceRequest>) -> Reply<admin::Device> {
        let id = convert::device_id("id", &request.get_ref().id).map_err(status::of)?;
        let device = self.cluster.device(&id).await.map_err(status::of)?;
        let mut device = devices::device(device);
        devices::hide_keys(device_keys(&request), &mut device.authentication);
        self.record_keys(&device.id, &device.authentication);
        Ok(Response::new(device))
    }

    async fn list_devices(
        &self,
        request: Request<ListDevicesRequest>,
    ) -> Reply<ListDevicesResponse> {
        let keys = device_keys(&request);
        let request = request.get_ref();
        let limit = convert::page_size(request.page_size).map_err(status::of)?;
        let shards = shard_count(&self.cluster)?;
        let from = devices::page_start(&request.page_token, shards).map_err(status::of)?;
        let page = self.cluster.devices(from, limit).await.map_err(status::of)?;
        let mut page = devices::page(page);
        for device in &mut page.devices {
            devices::hide_keys(keys, &mut device.authentication);
        }
        self.record_keys("*", page.devices.iter().flat_map(|device| &device.authentication));
        Ok(Response::new(page))
    }

    async fn update_device(&self, request: Request<UpdateDeviceRequest>) -> Reply<admin::Device> {
        let keys = device_keys(&request);
        let mut request = request.into_inner();
        let generated = devices::secret(&mut request.authentication).and_then(secrets::generate);
        let update = devices::UpdateDevice::try_from(request).map_err(status::of)?;
        let device = update_identity(&self.cluster, &update).await?;
        let device = shown_to(keys, devices::with_secret(device, generated));
        self.record_keys(&device.id, &device.authentication);
        Ok(Response::new(device))
    }

    async fn rotate_keys(&self, request: Request<RotateKeysRequest>) -> Reply<admin::Device> {
        let keys = device_keys(&request);
        let rotate = devices::RotateKeys::try_from(request.into_inner()).map_err(status::of)?;
        let device = rotate_keys(&self.cluster, &rotate).await?;
        let device = shown_to(keys, devices::device(device));
        self.record_keys(&device.id, &device.authentication);
        Ok(Response::new(device))
    }

    async fn replace_device(
        &self,
        request: Request<admin::ReplaceDeviceRequest>,
    ) -> Reply<admin::ReplaceDeviceResponse> {
        let caller = caller(&request).clone();
        let replaced = replace(&self.cluster, &self.writer, &caller, request.into_inner());
        Ok(Response::new(Box::pin(replaced).await?))
    }

    async fn end_connection(
        &self,
        request: Request<EndConnectionRequest>,
    ) -> Reply<EndConnectionResponse> {
        let EndConnectionRequest { device_id, module_id } = request.into_inner();
        let id = convert::identity(&device_id, &module_id).map_err(status::of)?;
        self.cluster.ask(&id, EndConnection).await.map_err(status::of)?;
        Ok(Response::new(EndConnectionResponse {}))
    }

    async fn delete_device(
        &self,
        request: Request<DeleteDeviceRequest>,
    ) -> Reply<DeleteDeviceResponse> {
        let request = request.get_ref();
        let id = convert::device_id("id", &request.id).map_err(status::of)?;
        let if_match = convert::condition("if_match", &request.if_match).map_err(status::of)?;
        identities::delete(&self.cluster, &id, if_match).await.map_err(status::of)?;
        Ok(Response::new(DeleteDeviceResponse {}))
    }
}

impl Service {
    async fn create_one(&self, mut request: CreateDeviceRequest) -> Result<admin::Device, Status> {
        let generated = devices::secret(&mut request.authentication).and_then(|given| {
            given.generate = true;
            secrets::generate(given)
        });
        let _memory = self.lease_json(&[&request.tags, &request.desired]).await?;
        let create = devices::CreateDevice::try_from(request).map_err(status::of)?;
        let device = self.cluster.create_device(create.id, create.spec).await;
        device.map(|device| devices::with_secret(device, generated)).map_err(status::of)
    }

    async fn create_one_of_many(
        &self,
        keys: Keys,
        request: CreateDeviceRequest,
    ) -> admin::BulkResult {
        let id = request.id.clone();
        let result = match self.create_one(request).await {
            Ok(device) => admin::bulk_result::Result::Device(shown_to(keys, device)),
            Err(refused) => admin::bulk_result::Result::Error(status::bulk_error(&refused)),
        };
        admin::BulkResult { id, result: Some(result) }
    }
}

/// The answer to a change.
fn shown_to(keys: Keys, mut device: admin::Device) -> admin::Device {
    devices::hide_keys(keys, &mut device.authentication);
    device
}

/// Changes the identity of a device or of a module.
pub(super) async fn update_identity(
    cluster: &Cluster,
    update: &devices::UpdateDevice,
) -> Result<Device, Status> {
    if !update.is_complete() {
        let change = |current: &Device| update.over(Some(current));
        return Ok(identities::change(cluster, &update.id, update.if_match, change).await?);
    }
    let change = update.over(None).map_err(status::of)?;
    cluster.update_device(&update.id, change).await.map_err(status::of)
}

/// Replaces keys of a device or of a module.
pub(super) async fn rotate_keys(
    cluster: &Cluster,
    rotate: &devices::RotateKeys,
) -> Result<Device, Status> {
    let change = |current: &Device| rotate.over(current);
    Ok(identities::change(cluster, &rotate.id, rotate.if_match, change).await?)
}

/// The events of the devices that one caller watches.
struct Watch {
    wanted: Senders,
    live: LiveReader,
}

impl Watch {
    /// The next events. Checks every few seconds whether the caller is still authorized.
    async fn next(&mut self, guard: &Guard) -> Result<Option<WatchDevicesResponse>, Status> {
        loop {
            match guard.wait(self.live.next()).await? {
                Some(Live::Event(event)) => {
                    let event = devices::event(event);
                    if self.wanted.include(&event.device_id, &event.module_id) {
                        return Ok(Some(WatchDevicesResponse { events: vec![event], missed: 0 }));
                    }
                }
                Some(Live::Missed(missed)) if missed > 0 => {
                    return Ok(Some(WatchDevicesResponse { events: Vec::new(), missed }));
                }
                None => return Ok(None),
                Some(Live::Missed(_) | Live::Messages(_)) => {}
            }
        }
    }
}
