//! The gRPC services `drover.admin.v1.SignIn` and `Sessions`: how people sign in, and their sessions.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use drover_core::access::Permission;
use drover_core::audit::Protocol;
use drover_core::definitions::Definition;
use drover_core::ids::LogTime;
use drover_core::refusal::Class;
use drover_edge::service::authorization::Caller;
use drover_edge::service::problem::Problem;
use drover_edge::users::sessions::{self, Origin, SignedIn};
use drover_edge::users::{local, preferences};
use drover_proto::admin::sessions_server::Sessions;
use drover_proto::admin::sign_in_server::SignIn;
use drover_proto::admin::{
    self, ApproveTokenRequest, ApproveTokenResponse, ChangePasswordRequest, ChangePasswordResponse,
    CheckApprovalRequest, CheckApprovalResponse, EndSessionsRequest, EndSessionsResponse,
    GetCallerRequest, GetSignInOptionsRequest, ListSessionsRequest, ListSessionsResponse,
    SetPreferencesRequest, SetPreferencesResponse, SignInOptions, SignInWithPasswordRequest,
    SignInWithPasswordResponse, UserSession,
};
use tonic::{Request, Response, Status};

use super::auth::caller;
use super::convert::timestamp;
use super::listener::GrpcPeer;
use super::service::{Reply, Service};
use super::status::{self, Invalid};

#[tonic::async_trait]
impl SignIn for Service {
    async fn get_sign_in_options(
        &self,
        _: Request<GetSignInOptionsRequest>,
    ) -> Reply<SignInOptions> {
        let https_port = self.ports.https.map_or(0, u32::from);
        Ok(Response::new(SignInOptions { https_port, public_url: self.public_url.clone() }))
    }

    async fn sign_in_with_password(
        &self,
        request: Request<SignInWithPasswordRequest>,
    ) -> Reply<SignInWithPasswordResponse> {
        let SignInWithPasswordRequest { user, password } = request.get_ref();
        let token = local::sign_in(&self.cluster, (user, password), &origin(&request)).await?;
        Ok(Response::new(SignInWithPasswordResponse { token }))
    }

    async fn check_approval(
        &self,
        request: Request<CheckApprovalRequest>,
    ) -> Reply<CheckApprovalResponse> {
        let approved = SignedIn::find(&self.cluster, &request.get_ref().token).is_some();
        Ok(Response::new(CheckApprovalResponse { approved }))
    }
}

/// Sessions and passwords belong to no part of the fleet, so these methods ignore the caller's scope.
#[tonic::async_trait]
impl Sessions for Service {
    async fn get_caller(&self, request: Request<GetCallerRequest>) -> Reply<admin::Caller> {
        Ok(Response::new(caller(&request).describe()))
    }

    async fn list_sessions(
        &self,
        request: Request<ListSessionsRequest>,
    ) -> Reply<ListSessionsResponse> {
        let found = self.sessions_of(caller(&request), &request.get_ref().user)?;
        let sessions = found.iter().filter_map(|stored| session(stored)).collect();
        Ok(Response::new(ListSessionsResponse { sessions }))
    }

    async fn end_sessions(
        &self,
        request: Request<EndSessionsRequest>,
    ) -> Reply<EndSessionsResponse> {
        let (caller, EndSessionsRequest { id, user }) = (caller(&request), request.get_ref());
        if id.is_empty() == user.is_empty() {
            return Err(status::of(Invalid::new("id", "give a session's id, or a user")));
        }
        let mut found = self.sessions_of(caller, user)?;
        found.retain(|stored| id.is_empty() || sessions::id(&stored.name) == id);
        if found.is_empty() && !id.is_empty() {
            let text = "there is no such session: drover sessions list shows them";
            return Err(Problem::new(Class::NotFound, "SESSION_NOT_FOUND", text).into());
        }
        let cluster = self.cluster.unscoped();
        for stored in &found {
            let ended = match caller.user().filter(|user| user.id() == sessions::id(&stored.name)) {
                Some(user) => user.sign_out(&cluster, &origin(&request)).await,
                None => sessions::end(&cluster, &stored.name).await,
            };
            ended.map_err(status::of)?;
        }
        Ok(Response::new(EndSessionsResponse { ended: found.len() as u32 }))
    }

    async fn change_password(
        &self,
        request: Request<ChangePasswordRequest>,
    ) -> Reply<ChangePasswordResponse> {
        let ChangePasswordRequest { current_password: current, new_password: new } =
            request.get_ref();
        let (cluster, user) = (self.cluster.unscoped(), person(caller(&request))?);
        local::change_password(&cluster, user, (current, new), &origin(&request)).await?;
        Ok(Response::new(ChangePasswordResponse {}))
    }

    async fn set_preferences(
        &self,
        request: Request<SetPreferencesRequest>,
    ) -> Reply<SetPreferencesResponse> {
        let SetPreferencesRequest { time_zone, start_dashboard } = request.get_ref();
        let (cluster, user) = (self.cluster.unscoped(), person(caller(&request))?);
        preferences::set(&cluster, user, time_zone.as_deref(), start_dashboard.as_deref()).await?;
        Ok(Response::new(SetPreferencesResponse {}))
    }

    async fn approve_token(
        &self,
        request: Request<ApproveTokenRequest>,
    ) -> Reply<ApproveTokenResponse> {
        let (user, digest) = (person(caller(&request))?, &request.get_ref().digest);
        if digest.len() != 64 || !digest.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(status::of(Invalid::new("digest", "use the whole link of drover login")));
        }
        user.approve(&self.cluster.unscoped(), digest, &origin(&request)).await?;
        Ok(Response::new(ApproveTokenResponse {}))
    }
}

impl Service {
    /// The sessions of a user. An empty name stands for all that the caller may see.
    fn sessions_of(&self, caller: &Caller, user: &str) -> Result<Vec<Arc<Definition>>, Status> {
        let user = Some(user).filter(|user| !user.is_empty());
        let own = caller.user().map(|own| own.name.as_str());
        let is_own = own.is_some() && (user.is_none() || user == own);
        if !is_own {
            caller.require(&[Permission::ClusterAdmin])?;
        }
        let user = if caller.may(Permission::ClusterAdmin) { user } else { own };
        Ok(sessions::list(&self.cluster.unscoped(), user))
    }
}

fn person(caller: &Caller) -> Result<&SignedIn, Problem> {
    let text = "this is for users, not for access policies: sign in as a user";
    caller.user().ok_or_else(|| Problem::new(Class::Precondition, "NOT_A_USER", text))
}

fn origin<T>(request: &Request<T>) -> Origin {
    let peer = request.extensions().get::<GrpcPeer>();
    let address = peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), GrpcPeer::address);
    let protocol = super::acting::protocol(request.extensions());
    let client = if protocol == Protocol::Https { "JSON API" } else { "command line" };
    Origin { address, protocol, client: client.to_owned() }
}

fn session(stored: &Definition) -> Option<UserSession> {
    let session = stored.session()?;
    Some(UserSession {
        id: sessions::id(&stored.name).to_owned(),
        user: session.user.clone(),
        client: session.client.clone(),
        address: session.address.clone(),
        created: Some(timestamp(stored.created)),
        expires: Some(timestamp(LogTime::new(session.expires_s.saturating_mul(1_000)))),
    })
}
