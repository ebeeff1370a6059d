//! The gRPC service `drover.admin.v1.FirmwareImages`: uploads, verifies, lists and downloads images.
//!
//! It is the only way to create a definition of the kind `firmware`. So each one names stored bytes and verified signatures.

use std::sync::Arc;

use drover_base::firmware::{device_update, signature};
use drover_cluster::{Cluster, Error};
use drover_core::change::Condition;
use drover_core::definitions::{
    Change, Definition, Delta, Firmware, Kind, SIGNING_KEYS_MAX, Signature,
};
use drover_core::firmware::Artifact;
use drover_core::meta::MetaRefusal;
use drover_proto::admin::firmware_images_server::FirmwareImages;
use drover_proto::admin::{
    self, AddFirmwareDeltaRequest, BeginUploadRequest, BeginUploadResponse, CreateFirmwareRequest,
    DeleteFirmwareRequest, DeleteFirmwareResponse, DownloadArtifactRequest,
    DownloadArtifactResponse, FinishUploadRequest, GetFirmwareRequest, ListFirmwareRequest,
    ListFirmwareResponse, UploadPartRequest, UploadPartResponse,
};
use futures::stream::{self, StreamExt as _};
use tonic::{Request, Response, Status};

use super::auth::caller;
use super::convert::firmware::{artifact, digest, firmware, manifest, parts};
use super::convert::page_size;
use super::service::{Reply, Responses, Service};
use super::status;

#[tonic::async_trait]
impl FirmwareImages for Service {
    type DownloadArtifactStream = Responses<DownloadArtifactResponse>;

    async fn begin_upload(
        &self,
        request: Request<BeginUploadRequest>,
    ) -> Reply<BeginUploadResponse> {
        let request = request.into_inner();
        let sha256 = digest(&request.sha256).map_err(status::of)?;
        let parts = parts(&request.parts).map_err(status::of)?;
        let missing_parts = self.cluster.missing_parts(sha256, &parts).await.map_err(status::of)?;
        Ok(Response::new(BeginUploadResponse { missing_parts }))
    }

    async fn upload_part(&self, request: Request<UploadPartRequest>) -> Reply<UploadPartResponse> {
        let UploadPartRequest { sha256, data } = request.into_inner();
        let sha256 = digest(&sha256).map_err(status::of)?;
        self.cluster.put_part(sha256, data.into()).await.map_err(status::of)?;
        Ok(Response::new(UploadPartResponse {}))
    }

    async fn finish_upload(&self, request: Request<FinishUploadRequest>) -> Reply<admin::Artifact> {
        let request = request.into_inner();
        let sha256 = digest(&request.sha256).map_err(status::of)?;
        let parts = parts(&request.parts).map_err(status::of)?;
        let stored = self.cluster.finish_upload(sha256, &parts).await.map_err(status::of)?;
        Ok(Response::new(artifact(stored)))
    }

    async fn create_firmware(
        &self,
        request: Request<CreateFirmwareRequest>,
    ) -> Reply<admin::Firmware> {
        let request = request.into_inner();
        let sha256 = digest(&request.sha256).map_err(status::of)?;
        let validate_only = request.validate_only;
        let draft = Draft::verify(&self.cluster, request).map_err(status::of)?;
        if validate_only {
            return Ok(Response::new(admin::Firmware::default()));
        }
        let stored = self.cluster.keep_artifact(sha256).await.map_err(status::of)?;
        if stored.size != draft.firmware.artifact.size {
            let problem = format!("the bytes with this SHA-256 have the size {}", stored.size);
            return Err(status::of(invalid("size", problem)));
        }
        let document = |known: Option<&Definition>| {
            Ok(Firmware { artifact: stored.clone(), ..draft.over(known)? }.document())
        };
        let defined = self.cluster.redefine(Kind::Firmware, &draft.id, document).await;
        Ok(Response::new(firmware(&*defined.map_err(status::of)?)))
    }

    async fn add_firmware_delta(
        &self,
        request: Request<AddFirmwareDeltaRequest>,
    ) -> Reply<admin::Firmware> {
        let AddFirmwareDeltaRequest { id, from_version, sha256, signature: given } =
            request.into_inner();
        let sha256 = digest(&sha256).map_err(status::of)?;
        if id.split_once(':').is_some_and(|(_, version)| version == from_version) {
            return Err(status::of(invalid(
                "from_version",
                "use another version than the image's",
            )));
        }
        let artifact = self.cluster.keep_artifact(sha256).await.map_err(status::of)?;
        let keys = self.cluster.definitions(Kind::SigningKey, None, SIGNING_KEYS_MAX);
        let keys = keys.map_err(status::of)?;
        let document = |known: Option<&Definition>| {
            let (kind, name) = (Kind::Firmware.name().to_owned(), id.clone());
            let known = known.and_then(Definition::firmware).cloned();
            let mut firmware = known.ok_or(MetaRefusal::DefinitionNotFound { kind, name })?;
            let (image, from) = (&firmware.artifact.sha256, from_version.clone());
            let statement = signature::delta_statement(&id, image, &from, &artifact.sha256);
            let signature = verified(&keys, &statement, &given)?;
            if signature.is_none() && (firmware.signature.is_some() || !keys.is_empty()) {
                return Err(invalid("signature", "the delta must be signed: add it with --key"));
            }
            firmware.deltas.retain(|other| other.from != from);
            firmware.deltas.push(Delta { from, artifact: artifact.clone(), signature });
            Ok(firmware.document())
        };
        let defined = self.cluster.redefine(Kind::Firmware, &id, document).await;
        Ok(Response::new(firmware(&*defined.map_err(status::of)?)))
    }

    async fn get_firmware(&self, request: Request<GetFirmwareRequest>) -> Reply<admin::Firmware> {
        let found = self.cluster.definition(Kind::Firmware, &request.get_ref().id);
        Ok(Response::new(firmware(&*found.map_err(status::of)?)))
    }

    async fn list_firmware(
        &self,
        request: Request<ListFirmwareRequest>,
    ) -> Reply<ListFirmwareResponse> {
        let ListFirmwareRequest { name, page_size: limit, page_token } = request.into_inner();
        let limit = page_size(limit).map_err(status::of)?;
        let prefix = if name.is_empty() { name } else { format!("{name}:") };
        let after = Some(page_token.as_str().max(&prefix));
        let mut found =
            self.cluster.definitions(Kind::Firmware, after, limit).map_err(status::of)?;
        found.retain(|definition| definition.name.starts_with(&prefix));
        let last = found.last().filter(|_| found.len() == limit as usize);
        Ok(Response::new(ListFirmwareResponse {
            next_page_token: last.map(|last| last.name.clone()).unwrap_or_default(),
            firmware: found.iter().map(|definition| firmware(definition)).collect(),
        }))
    }

    async fn delete_firmware(
        &self,
        request: Request<DeleteFirmwareRequest>,
    ) -> Reply<DeleteFirmwareResponse> {
        let id = &request.get_ref().id;
        self.writer.delete(caller(&request), Kind::Firmware, id, Condition::Any).await?;
        Ok(Response::new(DeleteFirmwareResponse {}))
    }

    async fn download_artifact(
        &self,
        request: Request<DownloadArtifactRequest>,
    ) -> Reply<Self::DownloadArtifactStream> {
        let guard = self.readers.guard(caller(&request))?;
        let DownloadArtifactRequest { sha256, offset } = request.into_inner();
        let sha256 = digest(&sha256).map_err(status::of)?;
        let reader = self.cluster.open_artifact(sha256).await.map_err(status::of)?;
        let size = reader.artifact().size;
        let chunks = reader.read(offset.min(size)..size);
        let responses = stream::try_unfold((chunks, guard), |(mut chunks, guard)| async move {
            guard.check()?;
            let next = async { chunks.next().await.transpose().map_err(status::of) };
            let data = guard.unless_stopped::<_, Status>(next).await?;
            Ok(data.map(|data| (DownloadArtifactResponse { data: data.into() }, (chunks, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }
}

/// A request that has passed all checks that need no bytes.
struct Draft {
    id: String,
    /// Its artifact has only the size and the SHA-256 that the caller claims.
    firmware: Firmware,
    needs_signature: bool,
}

impl Draft {
    fn verify(cluster: &Cluster, request: CreateFirmwareRequest) -> Result<Self, Error> {
        let sha256 = hex::decode(&request.sha256).map_err(|error| invalid("sha256", error))?;
        let keys = cluster.definitions(Kind::SigningKey, None, SIGNING_KEYS_MAX)?;
        let id = format!("{}:{}", request.name, request.version);
        let (hardware, from) = (&request.hardware, &request.from_versions);
        let statement = signature::image_statement(&id, &hex::encode(&sha256), hardware, from);
        let signature = verified(&keys, &statement, &request.signature)?;
        if let Some(update) = &request.device_update {
            let file = device_update::File {
                name: &request.file_name,
                size: request.size,
                sha256: &sha256,
            };
            let (manifest, package) = (&update.manifest, &update.root_key_package);
            device_update::check_manifest(manifest, &request.version, file)
                .and_then(|()| device_update::check_signature(manifest, &update.signature, package))
                .map_err(|problem| invalid("device_update", problem))?;
        }
        let (size, sha256) = (request.size, hex::encode(sha256));
        let firmware = Firmware {
            file: request.file_name,
            artifact: Artifact { size, sha256, sha1: "0".repeat(40), md5: "0".repeat(32) },
            hardware: request.hardware,
            from: request.from_versions,
            signature,
            deltas: Vec::new(),
            device_update: request.device_update.map(manifest),
        };
        let (name, document) = (id.clone(), Some(firmware.document()));
        Change { kind: Kind::Firmware, name, if_match: Condition::Any, document }.validate()?;
        let draft = Self { id, firmware, needs_signature: !keys.is_empty() };
        draft.over(cluster.definition(Kind::Firmware, &draft.id).ok().as_deref())?;
        Ok(draft)
    }

    /// The firmware to store, if `known` has the same id.
    fn over(&self, known: Option<&Definition>) -> Result<Firmware, Error> {
        let mut new = self.firmware.clone();
        if let Some(known) = known.and_then(Definition::firmware).cloned() {
            if known.artifact.sha256 != new.artifact.sha256 {
                return Err(MetaRefusal::FirmwareIsFixed { name: self.id.clone() }.into());
            }
            let signed = if new.signature.is_some() { &new } else { &known };
            let covered = Firmware::compatibility(&signed.hardware, &signed.from);
            // The URLs of open offers contain the file name, so it stays.
            new = Firmware {
                hardware: if new.hardware.is_empty() { known.hardware } else { new.hardware },
                from: if new.from.is_empty() { known.from } else { new.from },
                signature: new.signature.or(known.signature),
                device_update: new.device_update.or(known.device_update),
                ..known
            };
            if new.signature.is_some()
                && covered != Firmware::compatibility(&new.hardware, &new.from)
            {
                let problem = "it must cover the image's hardware and versions: give every --hardware and --from, and sign again";
                return Err(invalid("signature", problem));
            }
        }
        if self.needs_signature && new.signature.is_none() {
            return Err(MetaRefusal::FirmwareIsUnsigned.into());
        }
        if new.signature.is_some() {
            new.deltas.retain(|delta| delta.signature.is_some());
        }
        Ok(new)
    }
}

const NO_KEY: &str = "the hub has no signing key to check it with: add the public key with drover firmware keys create";

/// Finds the key that has signed `statement`. `None`: the signature is empty.
fn verified(
    keys: &[Arc<Definition>],
    statement: &str,
    value: &str,
) -> Result<Option<Signature>, Error> {
    if value.is_empty() {
        return Ok(None);
    }
    if keys.is_empty() {
        return Err(invalid("signature", NO_KEY));
    }
    let signer = keys.iter().find(|key| {
        key.signing_key().is_some_and(|key| signature::verifies(&key.public, statement, value))
    });
    let problem = "none of the hub's keys has signed this file with this name, version, --hardware and --from: use a key in drover firmware keys list";
    let key = signer.ok_or_else(|| invalid("signature", problem))?.name.clone();
    Ok(Some(Signature { key, value: value.to_owned() }))
}

fn invalid(field: &str, problem: impl ToString) -> Error {
    Error::Invalid { field: field.to_owned(), problem: problem.to_string() }
}
