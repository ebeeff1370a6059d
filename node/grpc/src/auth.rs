//! Authenticates and authorizes gRPC calls before their request is parsed.
//!
//! There are six credentials:
//!
//! - the token of a user's session (`authorization: Session …`)
//! - a token signed with a key of an access policy (`authorization: SharedAccessSignature sr=…`)
//! - a client certificate whose common name is the name of a policy, verified by the listener against the CA for
//!   clients
//! - the bootstrap token of a node (`authorization: Bearer …`), a file in its data folder. It allows only to make a
//!   cluster, and nothing once the cluster exists.
//! - the password derived from the cluster's secret (`authorization: Cluster …`), only to create join tokens
//! - a join token, for the one call of a node that joins
//!
//! The permissions that each method needs are listed in [`permissions`](super::permissions).

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_base::credentials::cluster_secret::Secret;
use drover_base::credentials::console::Claims;
use drover_base::credentials::{OMIT_SECRETS, join_token, session};
use drover_base::device_json::Keys;
use drover_base::tls::{Proven, signer};
use drover_cluster::{Cluster, Error};
use drover_core::definitions::Trust;
use drover_core::membership::MembershipRefusal;
use drover_core::meta::{Meta, MetaRefusal};
use drover_edge::service::authorization::{Authorizer, Caller, Presented, denied, unauthenticated};
use futures::future::{BoxFuture, ready};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, Response};
use subtle::ConstantTimeEq;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::listener::GrpcPeer;
use super::permissions::{Rule, rule};
use super::{acting, status};

const HOW_TO_BOOTSTRAP: &str = "there is no cluster yet: run `drover cluster init` with the bootstrap token of this node (`authorization: \
     Bearer …`, the file admin.token in its data folder)";

/// The secret that allows the owner of a node to make a cluster. Its `Debug` output hides it.
#[derive(Clone)]
pub struct BootstrapToken(Arc<str>);

impl BootstrapToken {
    /// Shorter tokens could be guessed.
    pub const CHARACTERS_MIN: usize = 32;

    pub fn new(token: &str) -> Option<Self> {
        let token = token.trim();
        (token.len() >= Self::CHARACTERS_MIN).then(|| Self(token.into()))
    }

    fn is(&self, given: &str) -> bool {
        self.0.as_bytes().ct_eq(given.as_bytes()).into()
    }
}

impl fmt::Debug for BootstrapToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BootstrapToken(…)")
    }
}

/// Everything that credentials are checked against.
#[derive(Debug, Clone)]
pub(crate) struct Authority {
    pub(crate) cluster: Cluster,
    pub(crate) rules: Rules,
}

/// The configuration of this node for authentication.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    pub(crate) authorizer: Authorizer,
    pub(crate) bootstrap: Option<BootstrapToken>,
    pub(crate) secret: Option<Secret>,
}

/// The state of the cluster, as this node knows it.
#[derive(Clone, Copy)]
struct ClusterView<'a> {
    /// `None` before there is a cluster.
    meta: Option<&'a Meta>,
    trust: &'a Trust,
}

impl Authority {
    /// Decides whether the request's credential opens its method, and records a refusal.
    fn admit<B>(&self, request: &Request<B>) -> Result<Caller, Status> {
        let record = |caller: &Caller, status: &Status| {
            if acting::is_refusal(status) {
                let actor = acting::actor_of(request, caller);
                self.cluster.record(acting::refusal(actor, request.uri(), status));
            }
        };
        let path = request.uri().path();
        let caller = self
            .authenticate(request, path)
            .inspect_err(|status| record(&Caller::Anyone, status))?;
        authorize(&caller, path).inspect_err(|status| record(&caller, status))?;
        let peer = request.extensions().get::<GrpcPeer>();
        if let Some(peer) = peer.filter(|_| !matches!(caller, Caller::Anyone)) {
            peer.prove(&self.cluster, &caller)?;
        }
        Ok(caller)
    }

    fn authenticate<B>(&self, request: &Request<B>, path: &str) -> Result<Caller, Status> {
        let authorization =
            request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let peer = request.extensions().get::<GrpcPeer>();
        // Like a client certificate, a console session was verified before, and proves the name of a policy.
        let session = request.extensions().get::<Arc<Claims>>();
        let authenticated = session.map(|session| Proven {
            common_name: session.policy.as_str().into(),
            until_s: session.ends_s,
        });
        // A browser presents its certificate for any web site's request, but must ask first before it sends this content type.
        let kind = request.headers().get(CONTENT_TYPE);
        let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let certificate =
            authenticated.as_ref().or_else(|| peer.filter(|_| is_grpc)?.certificate());
        let presented = Presented { authorization, certificate };
        let (meta, trust) = (self.cluster.meta(), self.cluster.trust());
        let known = ClusterView { meta: meta.as_deref(), trust: &trust };
        let token = authorization.and_then(|text| text.strip_prefix(session::SCHEME));
        let mut caller = if let (Some(token), Some(Rule::Policy(_))) = (token, rule(path)) {
            Caller::of_session(&self.cluster, token)?
        } else {
            self.rules.authenticate(path, presented, known, self.cluster.now_s())?
        };
        if let Caller::Policy { session: own, .. } = &mut caller {
            *own = session.cloned();
        }
        Ok(caller)
    }
}

impl Rules {
    /// The caller, by the kind of credential that the method takes.
    fn authenticate(
        &self,
        path: &str,
        presented: Presented<'_>,
        known: ClusterView<'_>,
        now_s: u64,
    ) -> Result<Caller, Status> {
        let ClusterView { meta, trust } = known;
        let Some(rule) = rule(path) else {
            return Err(Status::unimplemented(format!("there is no method {path}")));
        };
        let is_bootstrap = match rule {
            Rule::Open | Rule::SignIn => return Ok(Caller::Anyone),
            Rule::JoinToken => return joining(presented, meta),
            Rule::Bootstrap => true,
            Rule::Policy(_) => false,
        };
        if let Some(token) = presented.authorization.and_then(|text| text.strip_prefix("Bearer ")) {
            return self.bootstrap(token, is_bootstrap, meta);
        }
        if let Some(given) = presented.authorization.and_then(|text| text.strip_prefix("Cluster "))
        {
            return self.listed_node(given, path);
        }
        match (is_bootstrap, meta) {
            (false, Some(_)) => Ok(self.authorizer.authenticate(presented, trust, now_s)?),
            (false, None) => {
                Err(status::refused(Code::FailedPrecondition, "NOT_INITIALIZED", HOW_TO_BOOTSTRAP))
            }
            (true, _) => Err(unauthenticated(HOW_TO_BOOTSTRAP).into()),
        }
    }

    fn listed_node(&self, given: &str, path: &str) -> Result<Caller, Status> {
        let matches = |secret: &Secret| secret.password().as_bytes().ct_eq(given.as_bytes()).into();
        if path == "/drover.admin.v1.Members/CreateJoinToken"
            && self.secret.as_ref().is_some_and(matches)
        {
            return Ok(Caller::Bootstrap);
        }
        Err(unauthenticated("the cluster's secret is wrong, or does not open this method").into())
    }

    /// The token is valid until the cluster is made. A restore is complete only when all shards are filled, so the
    /// token stays valid until then.
    fn bootstrap(&self, token: &str, opens: bool, meta: Option<&Meta>) -> Result<Caller, Status> {
        if !self.bootstrap.as_ref().is_some_and(|bootstrap| bootstrap.is(token)) {
            return Err(unauthenticated("this is not the bootstrap token of this node").into());
        }
        if !opens {
            let text = "the bootstrap token does not open this method: use an access policy";
            return Err(denied(text).into());
        }
        match meta {
            Some(meta) if meta.restoring.is_none() => {
                let cluster_id = meta.cluster_id.clone();
                Err(status::of(Error::from(MetaRefusal::AlreadyInitialized { cluster_id })))
            }
            Some(_) | None => Ok(Caller::Bootstrap),
        }
    }
}

/// Checks the permissions of a policy or a user. Each other credential is accepted only for the methods that it opens.
fn authorize(caller: &Caller, path: &str) -> Result<(), Status> {
    if let (Caller::Policy { .. } | Caller::User(_), Some(Rule::Policy(needed))) =
        (caller, rule(path))
    {
        caller.require(needed)?;
    }
    Ok(())
}

/// Checks only whether the token is known. Whether it is still valid is decided when the join is committed.
fn joining(presented: Presented<'_>, meta: Option<&Meta>) -> Result<Caller, Status> {
    let known = || {
        let credential = presented.authorization?.strip_prefix("Join ")?;
        let (id, secret) = join_token::parse_credential(credential)?;
        let token = meta?.membership.tokens.get(id)?;
        let digest = signer::digest(&secret);
        bool::from(token.digest.ct_eq(&digest)).then(|| Caller::Joining { token: id.to_owned() })
    };
    known().ok_or_else(|| {
        let unknown = MembershipRefusal::TokenUnknown.to_string();
        status::refused(Code::Unauthenticated, "JOIN_TOKEN_UNKNOWN", &unknown)
    })
}

/// The caller of a request, as [`AuthorizeLayer`] has set it.
pub(super) fn caller<T>(request: &tonic::Request<T>) -> &Caller {
    request.extensions().get::<Caller>().expect("every call passes the authorization layer")
}

/// Whether the caller wants the secrets that it may see.
pub(super) fn wanted_secrets<T>(request: &tonic::Request<T>) -> Keys {
    if request.metadata().contains_key(OMIT_SECRETS) { Keys::Hidden } else { Keys::Shown }
}

/// Whether the answer has the keys of devices. The right to change a device does not include the right to see them.
pub(super) fn device_keys<T>(request: &tonic::Request<T>) -> Keys {
    if caller(request).may_see_keys() { wanted_secrets(request) } else { Keys::Hidden }
}

/// Passes authorized calls on, and answers all others with an error.
#[derive(Debug, Clone)]
pub(crate) struct AuthorizeLayer(pub(crate) Arc<Authority>);

impl<S> Layer<S> for AuthorizeLayer {
    type Service = Authorize<S>;

    fn layer(&self, inner: S) -> Authorize<S> {
        Authorize { inner, authority: Arc::clone(&self.0) }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Authorize<S> {
    inner: S,
    authority: Arc<Authority>,
}

impl<S, B> Service<Request<B>> for Authorize<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let caller = match self.authority.admit(&request) {
            Ok(caller) => caller,
            Err(status) => return Box::pin(ready(Ok(status.into_http()))),
        };
        // A sign-in has no actor yet, and records its own outcome.
        let actor =
            (!matches!(caller, Caller::Anyone)).then(|| acting::actor_of(&request, &caller));
        request.extensions_mut().insert(caller);
        let (cluster, method) = (self.authority.cluster.clone(), request.uri().clone());
        let call = self.inner.call(request);
        match actor {
            Some(actor) => Box::pin(acting::run(cluster, actor, method, call)),
            None => Box::pin(call),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use drover_core::access::Permission::{
        self, ClusterAdmin, RegistryRead, RegistryWrite, ServiceConnect, ServiceRead,
    };
    use drover_core::definitions::Policy;
    use drover_core::device::Key;
    use drover_core::ids::ShardCount;
    use drover_core::level::Levels;
    use drover_core::membership::Membership;

    use super::*;
    use drover_base::credentials::{self, device_token, policy_token};

    const NOW_S: u64 = 1_700_000_000;
    const BOOTSTRAP: &str = "0123456789abcdef0123456789abcdef";
    const GET: &str = "/drover.admin.v1.Devices/GetDevice";
    const CREATE: &str = "/drover.admin.v1.Devices/CreateDevice";
    const TAIL: &str = "/drover.admin.v1.Messages/Tail";
    const COMMAND: &str = "/drover.admin.v1.Commands/SendCommand";
    const PATCH: &str = "/drover.admin.v1.Twins/PatchTwin";
    const COMMIT: &str = "/drover.admin.v1.Messages/CommitCursor";
    const LIST_POLICIES: &str = "/drover.admin.v1.Cluster/ListPolicies";
    const STATUS: &str = "/drover.admin.v1.Cluster/GetStatus";
    const INITIALIZE: &str = "/drover.admin.v1.Cluster/Initialize";
    const PUT_POLICY: &str = "/drover.admin.v1.Cluster/PutPolicy";

    fn key(letter: u8) -> Key {
        Key::new(vec![letter; 32]).expect("32 bytes")
    }

    fn trust() -> Trust {
        let policy = |letter, permissions: &[Permission]| Policy {
            primary: key(letter),
            secondary: key(letter + 1),
            permissions: permissions.iter().copied().collect(),
            scope: None,
        };
        let policies = [
            ("owner", policy(b'a', &[RegistryRead, RegistryWrite, ServiceConnect, ClusterAdmin])),
            ("reader", policy(b'c', &[RegistryRead])),
            ("writer", policy(b'e', &[RegistryWrite])),
            ("service", policy(b'g', &[ServiceConnect])),
            ("dashboard", policy(b'i', &[ServiceRead])),
        ];
        let policies = policies.into_iter().map(|(name, policy)| (name.to_owned(), policy));
        Trust { policies: policies.collect(), ..Trust::default() }
    }

    fn meta() -> Meta {
        Meta {
            cluster_id: "test".to_owned(),
            name: String::new(),
            shard_count: ShardCount::new(1).expect("1 is a legal count"),
            replication_factor: 1,
            members: BTreeMap::new(),
            placement: BTreeMap::new(),
            membership: Membership::default(),
            levels: Levels::default(),
            restoring: None,
            restore: None,
            etag_base: None,
            copy_of: None,
            ancestor: None,
            version: 1,
        }
    }

    fn rules() -> Rules {
        let bootstrap = BootstrapToken::new(BOOTSTRAP);
        let authorizer = Authorizer { host_names: ["hub".to_owned()].into() };
        Rules { authorizer, bootstrap, secret: None }
    }

    fn decide(
        path: &str,
        presented: Presented<'_>,
        meta: Option<&Meta>,
        now_s: u64,
    ) -> Result<Caller, Status> {
        let caller =
            rules().authenticate(path, presented, ClusterView { meta, trust: &trust() }, now_s)?;
        authorize(&caller, path).map(|()| caller)
    }

    fn token(policy: &str, letter: u8) -> String {
        policy_token("hub", policy, &key(letter), NOW_S + 1)
    }

    fn call(path: &str, authorization: &str) -> Result<Caller, Code> {
        let authorization = Some(authorization).filter(|text| !text.is_empty());
        let presented = Presented { authorization, certificate: None };
        decide(path, presented, Some(&meta()), NOW_S).map_err(|status| status.code())
    }

    #[test]
    fn without_credentials_a_call_is_told_how_to_authenticate() {
        let refused = decide(GET, Presented::default(), Some(&meta()), NOW_S);
        let refused = refused.expect_err("nobody");
        assert_eq!(refused.code(), Code::Unauthenticated);
        assert!(refused.message().contains("SharedAccessSignature"), "{}", refused.message());
    }

    #[test]
    fn a_policy_opens_what_its_permissions_say_and_nothing_else() {
        for (policy, letter, opened) in [
            ("owner", b'a', &[GET, CREATE, TAIL, STATUS, PUT_POLICY, COMMAND, PATCH, COMMIT][..]),
            ("reader", b'c', &[GET, STATUS]),
            ("writer", b'e', &[GET, CREATE, STATUS]),
            ("service", b'g', &[GET, TAIL, STATUS, COMMAND, PATCH, COMMIT]),
            ("dashboard", b'i', &[GET, TAIL, STATUS]),
        ] {
            for path in [GET, CREATE, TAIL, STATUS, PUT_POLICY, COMMAND, PATCH, COMMIT] {
                let answer = call(path, &token(policy, letter));
                if opened.contains(&path) {
                    assert!(answer.is_ok(), "{policy} {path}");
                } else {
                    let refused = answer.expect_err("not allowed");
                    assert_eq!(refused, Code::PermissionDenied, "{policy} {path}");
                }
            }
        }
    }

    #[test]
    fn keys_of_devices_are_for_policies_that_may_read_the_registry() {
        for (policy, letter, expected) in [
            ("owner", b'a', true),
            ("reader", b'c', true),
            ("writer", b'e', true),
            ("service", b'g', false),
            ("dashboard", b'i', false),
        ] {
            let caller = call(GET, &token(policy, letter)).expect("it may read devices");
            assert_eq!(caller.may_see_keys(), expected, "{policy}");
        }
    }

    #[test]
    fn a_token_for_another_host_name_is_told_the_names_of_the_hub() {
        let token = policy_token("10.0.0.1:7443", "owner", &key(b'a'), NOW_S + 1);
        let presented = Presented { authorization: Some(&token), certificate: None };
        let refused = decide(GET, presented, Some(&meta()), NOW_S).expect_err("refused");
        assert_eq!(refused.code(), Code::Unauthenticated);
        assert!(refused.message().ends_with("node.host_names: hub"), "{}", refused.message());
    }

    #[test]
    fn a_token_that_proves_nothing_opens_nothing() {
        let device = "pump".parse().expect("a legal id");
        for bad in [
            token("owner", b'?'),
            token("nobody", b'a'),
            policy_token("elsewhere", "owner", &key(b'a'), NOW_S + 1),
            policy_token("hub", "owner", &key(b'a'), NOW_S - 10_000),
            device_token("hub", &device, &key(b'a'), NOW_S + 1),
            "SharedAccessSignature".to_owned(),
            "Basic b3duZXI6".to_owned(),
        ] {
            assert_eq!(call(GET, &bad).err(), Some(Code::Unauthenticated), "{bad}");
        }
    }

    #[test]
    fn the_bootstrap_token_makes_a_cluster_and_opens_nothing_once_it_is_made() {
        let bearer = format!("Bearer {BOOTSTRAP}");
        let with = |path, meta: Option<&Meta>| {
            let presented = Presented { authorization: Some(&bearer), certificate: None };
            decide(path, presented, meta, NOW_S).map_err(|status| status.code())
        };
        let restoring = Meta { restoring: Some("b1".to_owned()), ..meta() };
        for meta in [None, Some(&restoring)] {
            assert!(matches!(with(INITIALIZE, meta), Ok(Caller::Bootstrap)));
        }
        assert_eq!(with(INITIALIZE, Some(&meta())).err(), Some(Code::FailedPrecondition));
        for meta in [None, Some(&restoring), Some(&meta())] {
            for path in [GET, CREATE, TAIL, STATUS, PUT_POLICY, LIST_POLICIES] {
                assert_eq!(with(path, meta).err(), Some(Code::PermissionDenied), "{path}");
            }
        }
        let wrong = format!("Bearer {}", BOOTSTRAP.replace('0', "1"));
        for path in [INITIALIZE, GET] {
            assert_eq!(call(path, &wrong).err(), Some(Code::Unauthenticated), "{path}");
        }
        assert_eq!(call(INITIALIZE, "").err(), Some(Code::Unauthenticated));
        assert_eq!(call(INITIALIZE, &token("owner", b'a')).err(), Some(Code::Unauthenticated));
    }

    #[test]
    fn a_node_without_a_bootstrap_token_takes_none() {
        assert!(BootstrapToken::new("short").is_none());
        let rules = Rules { bootstrap: None, ..rules() };
        let presented = Presented { authorization: Some("Bearer "), certificate: None };
        let known = ClusterView { meta: None, trust: &Trust::default() };
        let refused =
            rules.authenticate(INITIALIZE, presented, known, NOW_S).expect_err("no token");
        assert_eq!(refused.code(), Code::Unauthenticated);
    }

    #[test]
    fn before_there_is_a_cluster_calls_are_told_how_to_make_one() {
        let owner = token("owner", b'a');
        let presented = Presented { authorization: Some(&owner), certificate: None };
        let refused = decide(GET, presented, None, NOW_S).expect_err("no cluster");
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains("drover cluster init"), "{}", refused.message());
    }

    #[test]
    fn a_verified_certificate_stands_for_the_policy_of_its_name() {
        let by = |path, name: &str| {
            let authenticated = Proven { common_name: name.into(), until_s: NOW_S + 1 };
            let presented = Presented { authorization: None, certificate: Some(&authenticated) };
            decide(path, presented, Some(&meta()), NOW_S)
        };
        assert!(by(GET, "reader").is_ok());
        assert_eq!(by(CREATE, "reader").expect_err("reads").code(), Code::PermissionDenied);
        assert_eq!(by(GET, "nobody").expect_err("unknown").code(), Code::Unauthenticated);
    }

    #[test]
    fn a_certificate_that_has_ended_opens_nothing_on_a_connection_that_goes_on() {
        let authenticated = Proven { common_name: "reader".into(), until_s: NOW_S };
        let presented = Presented { authorization: None, certificate: Some(&authenticated) };
        let before = decide(GET, presented, Some(&meta()), NOW_S - 1).expect("valid");
        assert!(before.still_stands(&trust(), NOW_S - 1));
        assert!(!before.still_stands(&trust(), NOW_S));
        let after = decide(GET, presented, Some(&meta()), NOW_S);
        assert_eq!(after.expect_err("ended").code(), Code::Unauthenticated);
    }

    #[test]
    fn health_asks_for_nothing_and_unknown_methods_do_not_exist() {
        assert!(matches!(call("/grpc.health.v1.Health/Check", ""), Ok(Caller::Anyone)));
        assert_eq!(call("/drover.admin.v1.Devices/Nothing", "").err(), Some(Code::Unimplemented));
    }

    #[test]
    fn a_stream_ends_with_its_token_and_with_a_change_of_its_policy() {
        let caller = call(TAIL, &token("service", b'g')).expect("allowed");
        let later = NOW_S + 1 + credentials::SKEW_S;
        assert!(caller.still_stands(&trust(), later - 1));
        assert!(!caller.still_stands(&trust(), later));
        let mut changed = trust();
        changed.policies.remove("service");
        assert!(!caller.still_stands(&changed, NOW_S));
    }

    #[test]
    fn a_connection_outlasts_each_change_of_its_policy_that_keeps_its_key() {
        let callers = (*b"gh").map(|it| call(TAIL, &token("service", it)).expect("allowed"));
        for (primary, secondary, expected) in [
            (b'g', b'h', [true, true]),
            (b'h', b'g', [true, true]),
            (b'g', b'x', [true, false]),
            (b'x', b'h', [false, true]),
        ] {
            let mut changed = trust();
            let policy = changed.policies.get_mut("service").expect("it exists");
            (policy.primary, policy.secondary) = (key(primary), key(secondary));
            policy.permissions.insert(RegistryRead);
            assert_eq!(callers.each_ref().map(|it| it.has_valid_key(&changed)), expected);
        }
        assert!(!callers[0].has_valid_key(&Trust::default()));
    }
}
