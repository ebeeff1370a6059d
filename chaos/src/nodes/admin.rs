//! A client of the cluster's admin API, as a back end uses it. If a node does not answer, it asks the next one.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use drover_core::message::Source;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::backups_client::BackupsClient;
use drover_proto::admin::bulk_result;
use drover_proto::admin::cluster_client::ClusterClient;
use drover_proto::admin::copy_group_response;
use drover_proto::admin::definitions_client::DefinitionsClient;
use drover_proto::admin::devices_client::DevicesClient;
use drover_proto::admin::messages_client::MessagesClient;
use drover_proto::admin::read_stream_request::From as ReadFrom;
use drover_proto::admin::twins_client::TwinsClient;
use drover_proto::admin::{
    Authentication, BulkCreateDevicesRequest, ClusterStatus, CopyGroupRequest, CreateDeviceRequest,
    GetProgressRequest, GetStatusRequest, GetTwinRequest, GroupRecords, InitializeRequest, Member,
    Message, Permission, PutDefinitionRequest, ReadStreamRequest, Secret, ShardProgress,
    SymmetricKeys, Twin,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request};

use super::backend::Backend;
use super::backup::connection_string;
use super::files::Layout;
use super::{DEVICE_KEY, HOST};
use crate::fleet::Fleet;
use crate::mqtt::broker::PASSWORD;
use crate::peers::until_ok;
use crate::sas;

/// The most devices that the API takes in one call.
const BULK: usize = 100;
/// Parallel calls while devices are registered.
const BULK_CALLS: usize = 8;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to read a whole stream in one call.
const STREAM_TIMEOUT: Duration = Duration::from_mins(2);

/// A client of all nodes. Cheap to clone.
#[derive(Clone)]
pub struct Admin {
    endpoints: Vec<Endpoint>,
    nodes: Vec<Channel>,
    credential: MetadataValue<Ascii>,
    connection_string: String,
}

impl Admin {
    /// Initializes a cluster with the nodes of `layout`.
    pub(super) async fn initialize(
        layout: &Layout,
        bootstrap_token: &str,
        shard_count: u32,
        groups: Option<u32>,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        let (endpoints, nodes) = channels(layout)?;
        let credential = format!("Bearer {bootstrap_token}").parse()?;
        let bootstrap = Self { endpoints, nodes, credential, connection_string: String::new() };
        let addresses = layout.admin_addresses().into_iter().zip(layout.peer_addresses());
        let member = |(index, (admin, peer)): (usize, (_, _))| Member {
            number: index as u32 + 1,
            generation: 0,
            peer_address: format!("{peer}"),
            admin_address: format!("{admin}"),
            zone: String::new(),
        };
        let request = InitializeRequest {
            members: addresses.enumerate().map(member).collect(),
            shard_count,
            replication_factor: 0,
            owner_key: String::new(),
            groups: groups.unwrap_or(0),
        };
        let answer = until_ok("the cluster is initialized", patience, async || {
            let request = bootstrap.request(request.clone());
            Ok(ClusterClient::new(bootstrap.nodes[0].clone())
                .initialize(request)
                .await?
                .into_inner())
        })
        .await?;
        let administers = Permission::ClusterAdmin as i32;
        let policy =
            answer.policies.iter().find(|policy| policy.permissions.contains(&administers));
        let policy = policy.context("no policy may administer the cluster")?;
        let token = sas::token(HOST, &policy.primary_key, Some(&policy.name))?;
        let connection_string = connection_string(&policy.name, &policy.primary_key);
        Ok(Self { credential: token.parse()?, connection_string, ..bootstrap })
    }

    /// A client of other nodes with the same credentials.
    pub(super) fn at(&self, layout: &Layout) -> anyhow::Result<Self> {
        let (endpoints, nodes) = channels(layout)?;
        Ok(Self { endpoints, nodes, ..self.clone() })
    }

    /// The connection string for the command line.
    pub(crate) fn connection_string(&self) -> &str {
        &self.connection_string
    }

    /// The token of its policy, for other protocols.
    pub(crate) fn token(&self) -> anyhow::Result<String> {
        Ok(self.credential.to_str()?.to_owned())
    }

    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", self.credential.clone());
        request.set_timeout(CALL_TIMEOUT);
        request
    }

    /// Asks each node in turn until one answers.
    pub(super) async fn anywhere<T>(
        &self,
        mut call: impl AsyncFnMut(Channel) -> Result<T, tonic::Status>,
    ) -> anyhow::Result<T> {
        let mut last = None;
        for node in &self.nodes {
            match timeout(CALL_TIMEOUT, call(node.clone())).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(status)) => last = Some(anyhow::Error::from(status)),
                Err(elapsed) => last = Some(elapsed.into()),
            }
        }
        Err(last.context("the cluster has no node")?)
    }

    pub async fn status(&self) -> anyhow::Result<ClusterStatus> {
        self.anywhere(async |node| {
            let answer =
                ClusterClient::new(node).get_status(self.request(GetStatusRequest {})).await;
            Ok(answer?.into_inner())
        })
        .await
    }

    /// Passes the records of the group that begins with `shard` to `take`.
    pub async fn copy_group(
        &self,
        shard: u32,
        mut take: impl FnMut(GroupRecords),
    ) -> anyhow::Result<()> {
        let mut parts = self
            .anywhere(async |node| {
                let request = self.request(CopyGroupRequest { shard: Some(shard) });
                BackupsClient::new(node).copy_group(request).await
            })
            .await?
            .into_inner();
        while let Some(part) = timeout(STREAM_TIMEOUT, parts.try_next()).await?? {
            let Some(copy_group_response::Part::Records(records)) = part.part else { continue };
            take(records);
        }
        Ok(())
    }

    /// The same client with new connections.
    #[must_use]
    pub fn anew(&self) -> Self {
        let nodes = self.endpoints.iter().map(Endpoint::connect_lazy).collect();
        Self { nodes, ..self.clone() }
    }

    /// Asks one node for the cluster's status, without trying others.
    pub async fn status_at(&self, node: usize) -> anyhow::Result<ClusterStatus> {
        let mut client = ClusterClient::new(self.nodes[node].clone());
        let call = client.get_status(self.request(GetStatusRequest {}));
        Ok(timeout(CALL_TIMEOUT, call).await??.into_inner())
    }

    /// Creates or replaces a definition. `document` is JSON.
    pub async fn define(&self, kind: &str, name: &str, document: &str) -> anyhow::Result<()> {
        self.anywhere(async |node| {
            let (kind, name, document) = (kind.to_owned(), name.to_owned(), document.to_owned());
            let request = PutDefinitionRequest { kind, name, document, if_match: String::new() };
            DefinitionsClient::new(node).put_definition(self.request(request)).await.map(drop)
        })
        .await
    }

    /// How far a definition is in each shard.
    pub async fn progress(&self, kind: &str, name: &str) -> anyhow::Result<Vec<ShardProgress>> {
        self.anywhere(async |node| {
            let request = GetProgressRequest { kind: kind.to_owned(), name: name.to_owned() };
            let progress = DefinitionsClient::new(node).get_progress(self.request(request)).await?;
            Ok(progress.into_inner().shards)
        })
        .await
    }

    pub async fn twin(&self, device_id: &str) -> anyhow::Result<Twin> {
        self.anywhere(async |node| {
            let request = self.request(GetTwinRequest {
                device_id: device_id.to_owned(),
                ..GetTwinRequest::default()
            });
            Ok(TwinsClient::new(node).get_twin(request).await?.into_inner())
        })
        .await
    }

    /// Registers the devices `numbers` of `fleet`, all with the same key.
    pub async fn create_devices(&self, fleet: &Fleet, numbers: Range<usize>) -> anyhow::Result<()> {
        self.create_with_twins(fleet, numbers, |_| Default::default()).await
    }

    /// Registers devices with twins. `twin` returns the tags and the desired properties of a device, as JSON.
    pub async fn create_with_twins(
        &self,
        fleet: &Fleet,
        numbers: Range<usize>,
        twin: fn(usize) -> (String, String),
    ) -> anyhow::Result<()> {
        let end = numbers.end;
        let batches = numbers.step_by(BULK).map(|first| first..(first + BULK).min(end));
        let calls = batches.map(|batch| {
            let device = |number| {
                let (tags, desired) = twin(number);
                CreateDeviceRequest { tags, desired, ..with_key(&fleet.id(number)) }
            };
            self.create_batch(batch.map(device).collect())
        });
        stream::iter(calls).buffer_unordered(BULK_CALLS).try_collect().await
    }

    /// Registers devices of a type that log in to the broker with their ids and [`PASSWORD`].
    pub async fn create_with_password(
        &self,
        ids: impl IntoIterator<Item = String>,
        device_type: &str,
    ) -> anyhow::Result<()> {
        let kind = Kind::Password(Secret { secret: PASSWORD.to_owned(), ..Secret::default() });
        let device = |id| CreateDeviceRequest {
            id,
            authentication: Some(Authentication { kind: Some(kind.clone()) }),
            tags: json!({ "deviceType": device_type }).to_string(),
            ..CreateDeviceRequest::default()
        };
        let devices: Vec<_> = ids.into_iter().map(device).collect();
        let calls = devices.chunks(BULK).map(|batch| self.create_batch(batch.to_vec()));
        stream::iter(calls).buffer_unordered(BULK_CALLS).try_collect().await
    }

    /// Creates a user of the broker with these grants and [`PASSWORD`]. Other nodes learn of it a moment later.
    pub async fn create_user(&self, name: &str, mut grants: Value) -> anyhow::Result<()> {
        grants["password"] = PASSWORD.into();
        let document = grants.to_string();
        let define = async || self.define("mqtt-user", name, &document).await;
        until_ok("a user is created", CALL_TIMEOUT * 3, define).await
    }

    /// An existing device counts as created, because a batch is retried, for example after a leader change.
    async fn create_batch(&self, devices: Vec<CreateDeviceRequest>) -> anyhow::Result<()> {
        let count = devices.len();
        let request = BulkCreateDevicesRequest { devices };
        until_ok("devices are created", CALL_TIMEOUT * 3, async || {
            let results = self
                .anywhere(async |node| {
                    let request = self.request(request.clone());
                    Ok(DevicesClient::new(node)
                        .bulk_create_devices(request)
                        .await?
                        .into_inner()
                        .results)
                })
                .await?;
            ensure!(results.len() == count, "{} results for {count} devices", results.len());
            for result in results {
                match result.result {
                    Some(bulk_result::Result::Device(_)) => {}
                    Some(bulk_result::Result::Error(error))
                        if error.code == Code::AlreadyExists as i32 => {}
                    Some(bulk_result::Result::Error(error)) => {
                        bail!("{}: {}", result.id, error.message)
                    }
                    None => bail!("{}: no result", result.id),
                }
            }
            Ok(())
        })
        .await
    }

    /// The whole stream of a shard, read at `node`, from its first message to `until`.
    pub async fn stream(
        &self,
        node: usize,
        shard: u32,
        until: u64,
    ) -> anyhow::Result<Vec<Message>> {
        let mut messages = Vec::new();
        self.each_message(node, shard, until, |message| messages.push(message)).await?;
        Ok(messages)
    }

    /// Passes each message of the stream before the offset `until` to `take`, including those that arrive before the node breaks off.
    pub async fn each_message(
        &self,
        node: usize,
        shard: u32,
        until: u64,
        mut take: impl FnMut(Message),
    ) -> anyhow::Result<()> {
        let mut client =
            MessagesClient::new(self.nodes[node].clone()).max_decoding_message_size(64 << 20);
        let mut request = self.request(ReadStreamRequest {
            shard,
            from: Some(ReadFrom::Offset(0)),
            follow: false,
            limit: 0,
            sources: Source::ALL.map(|source| source.name().to_owned()).to_vec(),
        });
        request.set_timeout(STREAM_TIMEOUT);
        let mut stream = client.read_stream(request).await?.into_inner();
        while let Some(part) = stream.message().await? {
            // A page can hold messages that arrived after the caller learned `until`.
            part.messages.into_iter().filter(|message| message.offset < until).for_each(&mut take);
            if part.next_offset >= until {
                break;
            }
        }
        Ok(())
    }

    /// A back end at each node.
    pub fn backends(&self) -> Vec<Backend> {
        let nodes = self.nodes.iter().cloned();
        nodes.map(|node| Backend::new(node, self.credential.clone())).collect()
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn node(&self, node: usize) -> Channel {
        self.nodes[node].clone()
    }
}

/// The endpoint of each node, and a channel that connects when it is first used.
fn channels(layout: &Layout) -> anyhow::Result<(Vec<Endpoint>, Vec<Channel>)> {
    let ca = Certificate::from_pem(&layout.ca_pem);
    let tls = ClientTlsConfig::new().ca_certificate(ca).domain_name(HOST);
    let endpoint = |address| {
        let endpoint = Endpoint::from_shared(format!("https://{address}"))?
            .tls_config(tls.clone())?
            .connect_timeout(CALL_TIMEOUT);
        Ok(endpoint)
    };
    let endpoints = layout.admin_addresses().into_iter().map(endpoint);
    let endpoints: Vec<Endpoint> = endpoints.collect::<anyhow::Result<_>>()?;
    let nodes = endpoints.iter().map(Endpoint::connect_lazy).collect();
    Ok((endpoints, nodes))
}

fn with_key(id: &str) -> CreateDeviceRequest {
    let keys =
        SymmetricKeys { primary_key: DEVICE_KEY.to_owned(), secondary_key: DEVICE_KEY.to_owned() };
    CreateDeviceRequest {
        id: id.to_owned(),
        authentication: Some(Authentication { kind: Some(Kind::Sas(keys)) }),
        ..CreateDeviceRequest::default()
    }
}
