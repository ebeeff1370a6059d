//! The gRPC service `drover.admin.v1.Members`: nodes that join and leave, replicas, upgrades, splits, moves.

use drover_base::credentials::join_token;
use drover_base::tls::signer;
use drover_cluster::Error;
use drover_core::ids::NodeId;
use drover_core::membership::{MembershipRefusal, Signer};
use drover_core::meta::{Meta, MetaRefusal};
use drover_edge::service::authorization::Caller;
use drover_proto::admin::members_server::Members;
use drover_proto::admin::{
    AcceptGapRequest, AcceptGapResponse, CancelMovesRequest, CancelMovesResponse,
    CreateJoinTokenRequest, CreateJoinTokenResponse, DrainNodeRequest, DrainNodeResponse,
    FinishCaRotationRequest, FinishCaRotationResponse, FinishUpgradeRequest, FinishUpgradeResponse,
    HoldUpgradeRequest, HoldUpgradeResponse, JoinRequest, JoinResponse, JoinToken,
    PauseMovesRequest, PauseMovesResponse, RebuildReplicaRequest, RebuildReplicaResponse,
    RemoveNodeRequest, RemoveNodeResponse, RenameClusterRequest, RenameClusterResponse,
    ResumeMovesRequest, ResumeMovesResponse, RotateCaRequest, RotateCaResponse,
    ScrubHistoryRequest, ScrubHistoryResponse, SetReplicasRequest, SetReplicasResponse,
    SplitGroupRequest, SplitGroupResponse, UndrainNodeRequest, UndrainNodeResponse,
};
use rand::RngCore as _;
use tonic::{Request, Response, Status};

use super::convert::{self, members};
use super::service::{Reply, Service};
use super::status;

/// Long enough that it cannot be guessed.
const SECRET_BYTES: usize = 32;
const ID_BYTES: usize = 8;
/// Addresses of members in a join token. The joining node tries one after the other, so a few are enough.
const CONTACTS_MAX: usize = 16;

#[tonic::async_trait]
impl Members for Service {
    async fn create_join_token(
        &self,
        request: Request<CreateJoinTokenRequest>,
    ) -> Reply<CreateJoinTokenResponse> {
        let ttl_ms = members::ttl_ms(request.into_inner()).map_err(status::of)?;
        self.signer().await?;
        let (id, secret) = (random(ID_BYTES), random(SECRET_BYTES));
        let expires = self.cluster.now().plus_ms(ttl_ms);
        let (id, digest) = (hex::encode(id), signer::digest(&secret));
        let added = self.cluster.add_join_token(id.clone(), digest, expires).await;
        added.map_err(status::of)?;
        let meta = self.cluster.meta().ok_or_else(|| status::of(Error::NotInitialized))?;
        let contacts = meta.members.iter().take(CONTACTS_MAX).map(members::contact).collect();
        let token = JoinToken { id, secret, authorities: self.trusted(&meta)?, contacts };
        let (token, expires) = (join_token::encode(&token), Some(convert::timestamp(expires)));
        Ok(Response::new(CreateJoinTokenResponse { token, expires }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Reply<JoinResponse> {
        let Some(Caller::Joining { token }) = request.extensions().get::<Caller>().cloned() else {
            return Err(Status::unauthenticated("this call needs a join token"));
        };
        let request = request.into_inner();
        members::check_fit(&request, self.cluster.now().get())?;
        let joining = members::joining(token, &request).map_err(status::of)?;
        let signer = self.signer().await?;
        // Signs once before the node becomes a member, so that a key that cannot be signed does not use up the token.
        let sign = |signer: &Signer, node| {
            let signed = signer::sign(signer, node, &request.public_key, self.cluster.now_s());
            let problem =
                |error: drover_base::tls::Error| status::Invalid::new("public_key", error);
            signed.map_err(|error| status::of(problem(error)))
        };
        sign(&signer, NodeId::new(1, 0))?;
        let node = self.cluster.join(joining).await.map_err(status::of)?;
        let meta = self.cluster.meta().ok_or_else(|| status::of(Error::NotInitialized))?;
        Ok(Response::new(JoinResponse {
            cluster_id: meta.cluster_id.clone(),
            number: node.number(),
            generation: node.generation().into(),
            // The CA may have been rotated meanwhile.
            certificate: sign(meta.membership.signer.as_ref().unwrap_or(&signer), node)?.to_vec(),
            authorities: self.trusted(&meta)?,
        }))
    }

    async fn drain_node(&self, request: Request<DrainNodeRequest>) -> Reply<DrainNodeResponse> {
        let DrainNodeRequest { number, keep_replicas } = request.into_inner();
        let node = self.cluster.member(number).map_err(status::of)?;
        let drained = if keep_replicas {
            self.cluster.drain_for_restart(node).await
        } else {
            self.cluster.drain(node).await
        };
        drained.map_err(status::of)?;
        Ok(Response::new(DrainNodeResponse {}))
    }

    async fn undrain_node(
        &self,
        request: Request<UndrainNodeRequest>,
    ) -> Reply<UndrainNodeResponse> {
        let node = self.cluster.member(request.into_inner().number).map_err(status::of)?;
        self.cluster.undrain(node).await.map_err(status::of)?;
        Ok(Response::new(UndrainNodeResponse {}))
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Reply<RemoveNodeResponse> {
        let node = self.cluster.member(request.into_inner().number).map_err(status::of)?;
        self.cluster.remove(node).await.map_err(status::of)?;
        Ok(Response::new(RemoveNodeResponse {}))
    }

    async fn rebuild_replica(
        &self,
        request: Request<RebuildReplicaRequest>,
    ) -> Reply<RebuildReplicaResponse> {
        let RebuildReplicaRequest { number, shard } = request.into_inner();
        let node = self.cluster.member(number).map_err(status::of)?;
        self.cluster.rebuild(node, self.shard_id(shard)?).await.map_err(status::of)?;
        Ok(Response::new(RebuildReplicaResponse {}))
    }

    async fn scrub_history(&self, _: Request<ScrubHistoryRequest>) -> Reply<ScrubHistoryResponse> {
        let unreachable_nodes =
            self.cluster.scrub_history().await.iter().map(|node| node.number()).collect();
        Ok(Response::new(ScrubHistoryResponse { unreachable_nodes }))
    }

    async fn accept_gap(&self, request: Request<AcceptGapRequest>) -> Reply<AcceptGapResponse> {
        let file = self.cluster.accept_gap(&request.get_ref().file).await.map_err(status::of)?;
        Ok(Response::new(AcceptGapResponse { content: file.to_string() }))
    }

    async fn set_replicas(
        &self,
        request: Request<SetReplicasRequest>,
    ) -> Reply<SetReplicasResponse> {
        let replicas = convert::cluster::replication_factor(request.into_inner().replicas);
        self.cluster.set_replicas(replicas.map_err(status::of)?).await.map_err(status::of)?;
        Ok(Response::new(SetReplicasResponse {}))
    }

    async fn split_group(&self, request: Request<SplitGroupRequest>) -> Reply<SplitGroupResponse> {
        let at = self.shard_id(request.into_inner().shard)?;
        self.cluster.split_group(at).await.map_err(status::of)?;
        Ok(Response::new(SplitGroupResponse {}))
    }

    async fn rotate_ca(&self, _: Request<RotateCaRequest>) -> Reply<RotateCaResponse> {
        let meta = self.cluster.meta().ok_or_else(|| status::of(Error::NotInitialized))?;
        let missing = || status::of(Error::from(MetaRefusal::from(MembershipRefusal::NoCa)));
        let previous = meta.membership.signer.as_ref().ok_or_else(missing)?;
        let made = signer::rotate(previous, self.cluster.now_s());
        let (next, rotation) = made.map_err(|error| Status::internal(error.to_string()))?;
        self.cluster.rotate_ca(next, rotation).await.map_err(status::of)?;
        Ok(Response::new(RotateCaResponse {}))
    }

    async fn finish_ca_rotation(
        &self,
        _: Request<FinishCaRotationRequest>,
    ) -> Reply<FinishCaRotationResponse> {
        self.cluster.finish_ca_rotation().await.map_err(status::of)?;
        Ok(Response::new(FinishCaRotationResponse {}))
    }

    async fn hold_upgrade(&self, _: Request<HoldUpgradeRequest>) -> Reply<HoldUpgradeResponse> {
        self.cluster.hold_upgrade().await.map_err(status::of)?;
        Ok(Response::new(HoldUpgradeResponse {}))
    }

    async fn finish_upgrade(
        &self,
        _: Request<FinishUpgradeRequest>,
    ) -> Reply<FinishUpgradeResponse> {
        let progress = self.cluster.finish_upgrade().await.map_err(status::of)?;
        Ok(Response::new(members::progress(&progress)))
    }

    async fn rename_cluster(
        &self,
        request: Request<RenameClusterRequest>,
    ) -> Reply<RenameClusterResponse> {
        self.cluster.rename(request.into_inner().name).await.map_err(status::of)?;
        Ok(Response::new(RenameClusterResponse {}))
    }

    async fn pause_moves(&self, _: Request<PauseMovesRequest>) -> Reply<PauseMovesResponse> {
        self.cluster.pause_moves().await.map_err(status::of)?;
        Ok(Response::new(PauseMovesResponse {}))
    }

    async fn resume_moves(&self, _: Request<ResumeMovesRequest>) -> Reply<ResumeMovesResponse> {
        self.cluster.resume_moves().await.map_err(status::of)?;
        Ok(Response::new(ResumeMovesResponse {}))
    }

    async fn cancel_moves(&self, _: Request<CancelMovesRequest>) -> Reply<CancelMovesResponse> {
        self.cluster.cancel_moves().await.map_err(status::of)?;
        Ok(Response::new(CancelMovesResponse {}))
    }
}

impl Service {
    /// The cluster's signer. It is made now if there is none yet.
    async fn signer(&self) -> Result<Signer, Status> {
        let meta = self.cluster.meta().ok_or_else(|| status::of(Error::NotInitialized))?;
        if let Some(signer) = &meta.membership.signer {
            return Ok(signer.clone());
        }
        let made = signer::make_for_hub(self.cluster.now_s());
        let made = made.map_err(|error| Status::internal(error.to_string()))?;
        self.cluster.signer_or(made).await.map_err(status::of)
    }

    fn trusted(&self, meta: &Meta) -> Result<Vec<Vec<u8>>, Status> {
        let of_hub: Vec<_> = meta.membership.authorities().cloned().collect();
        let all = signer::peer_authorities(&self.peer_authorities, &of_hub);
        let all = all.map_err(|error| Status::internal(error.to_string()))?;
        Ok(all.iter().map(|der| der.to_vec()).collect())
    }
}

fn random(bytes: usize) -> Vec<u8> {
    let mut random = vec![0; bytes];
    rand::rng().fill_bytes(&mut random);
    random
}
