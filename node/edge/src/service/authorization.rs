//! Authenticates back ends, and checks the permissions of access policies and users.

use std::sync::Arc;

use drover_base::credentials::console::Claims;
use drover_base::credentials::{self, Denied};
use drover_base::tls::Proven;
use drover_cluster::Cluster;
use drover_cluster::admission::Holder;
use drover_core::access::{self, Permission};
use drover_core::definitions::{Kind, Policy, Scope, Trust, UserRole};
use drover_core::refusal::Class;
use drover_proto::admin;
use tracing::debug;

use super::console_tokens::is_revoked;
use super::problem::Problem;
use crate::users::sessions::{ENDED, SignedIn};

const HOW_TO_AUTHENTICATE: &str = "send `authorization: SharedAccessSignature sr=…&sig=…&se=…&skn=…`, made with a key of an \
     access policy, or connect with a client certificate of a policy";

/// An authenticated caller.
#[derive(Debug, Clone)]
pub enum Caller {
    /// The holder of the node's bootstrap token, or of the cluster's secret.
    Bootstrap,
    /// The holder of a key, a certificate or a console session of this policy. `policy` is its state when the call began.
    Policy {
        name: String,
        policy: Policy,
        key: UsedKey,
        expires_s: u64,
        session: Option<Arc<Claims>>,
    },
    /// A person with a session, with the rights that they had when the call began. Only the gRPC API accepts them.
    User(Arc<SignedIn>),
    /// The holder of a known join token, used or not.
    Joining { token: String },
    /// A caller of a method that needs no credential.
    Anyone,
}

/// The key of a policy that a credential depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsedKey {
    Primary,
    Secondary,
    /// The credential counts as revoked if either key is replaced.
    Unknown,
    /// The credential is a certificate.
    Neither,
}

impl UsedKey {
    /// For a verified token.
    pub fn of_token(token: &str, policy: &Policy) -> Self {
        if credentials::is_signed_by(token, &policy.primary) {
            Self::Primary
        } else if credentials::is_signed_by(token, &policy.secondary) {
            Self::Secondary
        } else {
            Self::Unknown
        }
    }

    /// Whether the policy still has the key, in either place.
    fn remains(self, then: &Policy, now: &Policy) -> bool {
        let [primary, secondary] = [&then.primary, &then.secondary]
            .map(|key| *key == now.primary || *key == now.secondary);
        match self {
            Self::Primary => primary,
            Self::Secondary => secondary,
            Self::Unknown => primary && secondary,
            Self::Neither => true,
        }
    }
}

impl Caller {
    /// The user with this token of a session.
    pub fn of_session(cluster: &Cluster, token: &str) -> Result<Self, Problem> {
        let user = SignedIn::find(cluster, token).ok_or_else(|| unauthenticated(ENDED))?;
        Ok(Self::User(Arc::new(user)))
    }

    /// The name of the user or of the policy; empty for other callers.
    pub fn name(&self) -> &str {
        match self {
            Self::Policy { name, .. } => name,
            Self::User(user) => &user.name,
            Self::Bootstrap | Self::Joining { .. } | Self::Anyone => "",
        }
    }

    /// The identity whose shares the caller uses. A method that needs no credential must use the client's address instead.
    pub fn holder(&self) -> Holder {
        match self {
            Self::Policy { name, .. } => Holder::Policy(name.as_str().into()),
            Self::User(_) => Holder::User(self.name().into()),
            Self::Bootstrap | Self::Joining { .. } | Self::Anyone => Holder::Hub,
        }
    }

    /// `None`: the caller is not a person who has signed in.
    pub fn user(&self) -> Option<&SignedIn> {
        if let Self::User(user) = self { Some(user) } else { None }
    }

    /// The part of the fleet that the caller is limited to. `None`: no limit.
    pub fn scope(&self) -> Option<&Scope> {
        match self {
            Self::Policy { policy, .. } => policy.scope.as_ref(),
            Self::User(user) => user.rights.scope.as_ref(),
            Self::Bootstrap | Self::Joining { .. } | Self::Anyone => None,
        }
    }

    /// The name for a history: the proven name, then a second one in parentheses. That is a user's full name, or the name
    /// that the holder of a policy claims.
    pub fn author(&self, claimed: &str) -> String {
        let (proven, second) = (self.name(), self.user().map_or(claimed, |user| &user.full_name));
        if second.is_empty() || second == proven {
            proven.to_owned()
        } else {
            // The claim must not look like the end of this author and the start of another.
            let is_plain = |letter: &char| !letter.is_control() && !"()".contains(*letter);
            format!("{proven} ({})", second.chars().filter(is_plain).collect::<String>())
        }
    }

    /// Who the caller is and what it may do, for itself.
    pub fn describe(&self) -> admin::Caller {
        let of_user =
            |text: fn(&SignedIn) -> &str| self.user().map(text).unwrap_or_default().to_owned();
        let permissions = Permission::ALL.into_iter().filter(|permission| self.may(*permission));
        admin::Caller {
            name: self.name().to_owned(),
            full_name: of_user(|user| &user.full_name),
            role: of_user(|user| user.rights.role.name()),
            permissions: permissions.map(|permission| permission.name().to_owned()).collect(),
            device_keys: self.may_see_keys(),
            scope: self.scope().map(Scope::text).unwrap_or_default().to_owned(),
            provider: of_user(|user| user.provider.as_deref().unwrap_or_default()),
            session: of_user(SignedIn::id),
            time_zone: of_user(|user| user.time_zone.as_deref().unwrap_or_default()),
            start_dashboard: of_user(|user| user.start_dashboard.as_deref().unwrap_or_default()),
        }
    }

    /// Fails unless the caller may see the progress of definitions of this kind, which reveals their names. Monitoring needs it
    /// for the kinds that work through streams and devices, even without the right to read their documents.
    pub fn require_progress(&self, kind: Kind) -> Result<(), Problem> {
        let is_open = matches!(kind, Kind::Route | Kind::Rule | Kind::Job | Kind::Configuration);
        if is_open { Ok(()) } else { self.require(kind.properties().read) }
    }

    /// The error text of a route or a rule, as this caller may see it. A receiver's text can repeat a URL with its secret.
    pub fn redact(&self, kind: Kind, problem: String) -> String {
        // The text of a rule can name any device of the shard.
        let is_open = matches!(kind, Kind::Rule | Kind::Job | Kind::Configuration)
            && self.scope().is_none()
            && self.may(Permission::ServiceRead);
        if problem.is_empty() || is_open || self.may(Permission::ClusterAdmin) {
            return problem;
        }
        "failing: use a policy with cluster-admin to see the error".to_owned()
    }

    /// Whether answers to this caller may contain keys of devices. For a policy, Azure IoT Hub ties that to `RegistryRead`.
    pub fn may_see_keys(&self) -> bool {
        self.user().map_or_else(|| self.may(Permission::RegistryRead), |it| it.rights.sees_keys)
    }

    pub fn may(&self, permission: Permission) -> bool {
        match self {
            Self::Policy { policy, .. } => access::allows(&policy.permissions, permission),
            Self::User(user) => access::allows(&user.rights.role.permissions(), permission),
            Self::Bootstrap | Self::Joining { .. } | Self::Anyone => false,
        }
    }

    /// Fails unless the caller has one of these permissions. The error says what to ask for.
    pub fn require(&self, permissions: &[Permission]) -> Result<(), Problem> {
        if permissions.iter().any(|needed| self.may(*needed)) {
            return Ok(());
        }
        let name = self.name();
        let Some(user) = self.user() else {
            let wanted: Vec<_> = permissions.iter().map(|wanted| format!("{wanted:?}")).collect();
            let wanted = wanted.join(" or ");
            return Err(denied(format!(
                "policy {name} lacks a permission: use one that has {wanted}"
            )));
        };
        let suffices = |role: &UserRole| {
            permissions.iter().any(|needed| access::allows(&role.permissions(), *needed))
        };
        let least = UserRole::ALL.into_iter().find(suffices).unwrap_or(UserRole::Administrator);
        let (role, least) = (user.rights.role.name(), least.name());
        Err(denied(format!(
            "{name} has the role {role}, and this needs {least}: ask an administrator"
        )))
    }

    /// Whether a stream of this caller may continue: its credential has not expired, and was not changed or signed out.
    pub fn is_current(&self, cluster: &Cluster) -> bool {
        match self {
            Self::User(user) => user.is_current(cluster),
            Self::Policy { session: Some(session), .. } if is_revoked(session, cluster) => false,
            Self::Joining { token } => cluster
                .meta()
                .is_some_and(|meta| meta.membership.tokens.contains_key(token.as_str())),
            Self::Policy { .. } | Self::Bootstrap | Self::Anyone => {
                self.still_stands(&cluster.trust(), cluster.now_s())
            }
        }
    }

    /// The same for protocols without sessions. It is false for a user, whose session is not part of `trust`.
    pub fn still_stands(&self, trust: &Trust, now_s: u64) -> bool {
        match self {
            Self::Bootstrap | Self::Joining { .. } | Self::Anyone => true,
            Self::User(_) => false,
            Self::Policy { name, policy, expires_s, .. } => {
                now_s < *expires_s && trust.policies.get(name) == Some(policy)
            }
        }
    }

    /// Whether the credential would still be accepted, so that its connection and its pending calls may continue.
    pub(crate) fn is_authentic(&self, cluster: &Cluster, now_s: u64) -> bool {
        let Self::Policy { expires_s, session, .. } = self else { return self.is_current(cluster) };
        let is_signed_out = session.as_ref().is_some_and(|session| is_revoked(session, cluster));
        now_s < *expires_s && !is_signed_out && self.has_valid_key(&cluster.trust())
    }

    /// Whether the caller's policy still exists, and has the key that the caller has used.
    pub fn has_valid_key(&self, trust: &Trust) -> bool {
        let Self::Policy { name, policy, key, session, .. } = self else { return false };
        let key = if session.is_some() { UsedKey::Unknown } else { *key };
        trust.policies.get(name).is_some_and(|now| key.remains(policy, now))
    }
}

/// The credentials of a call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Presented<'a> {
    pub authorization: Option<&'a str>,
    /// The client certificate that the listener has verified.
    pub certificate: Option<&'a Proven>,
}

/// What authentication needs in addition to the policies.
#[derive(Debug, Clone)]
pub struct Authorizer {
    /// The host names that tokens may be made for.
    pub host_names: Arc<[String]>,
}

impl Authorizer {
    /// The policy that the credentials prove. It checks no permission: see [`Caller::require`].
    pub fn authenticate(
        &self,
        presented: Presented<'_>,
        trust: &Trust,
        now_s: u64,
    ) -> Result<Caller, Problem> {
        let (name, expires_s) = match (presented.authorization, presented.certificate) {
            (Some(token), _) => {
                let proved = credentials::verify_policy(trust, token, &self.host_names, now_s)
                    .map_err(|reason| {
                        debug!(%reason, "refused a token of a policy");
                        self.refused_token(reason)
                    })?;
                (proved.name, proved.expires_s)
            }
            // A connection can outlive its certificate, so the expiry is checked for each call.
            (None, Some(proved)) if now_s < proved.until_s => {
                (proved.common_name.to_string(), proved.until_s)
            }
            (None, _) => return Err(unauthenticated(HOW_TO_AUTHENTICATE)),
        };
        let policy =
            trust.policies.get(&name).ok_or_else(|| unauthenticated(HOW_TO_AUTHENTICATE))?;
        let key =
            presented.authorization.map_or(UsedKey::Neither, |it| UsedKey::of_token(it, policy));
        Ok(Caller::Policy { name, policy: policy.clone(), key, expires_s, session: None })
    }

    /// The error lists the hub's names. They are no secret: clients write them into every token.
    fn refused_token(&self, reason: Denied) -> Problem {
        if reason != Denied::OtherHub {
            return unauthenticated(format!("the token is not valid here: {HOW_TO_AUTHENTICATE}"));
        }
        let names = self.host_names.join(", ");
        unauthenticated(format!(
            "the token is for a hub of another name: write one of these as HostName in the connection string, or add yours to \
             node.host_names: {names}"
        ))
    }
}

/// Accepts a caller who has proved that he holds a key of this policy, if it has one of these permissions.
pub fn permitted(
    name: String,
    policy: Policy,
    expires_s: u64,
    permissions: &[Permission],
) -> Result<Caller, Problem> {
    let caller = Caller::Policy { name, policy, key: UsedKey::Unknown, expires_s, session: None };
    caller.require(permissions).map(|()| caller)
}

pub fn unauthenticated(text: impl Into<String>) -> Problem {
    Problem::new(Class::Unauthenticated, "UNAUTHENTICATED", text)
}

pub fn denied(text: impl Into<String>) -> Problem {
    Problem::new(Class::Forbidden, "PERMISSION_DENIED", text)
}
