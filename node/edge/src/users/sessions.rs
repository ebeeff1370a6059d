//! The sessions of users. Each is a definition, so every node knows it, and deleting it ends it in the whole cluster.
//!
//! A session is valid only for the version of the user, and of the identity provider, that opened it. So disabling a user, or
//! changing a role or a password, ends the user's sessions in the same log entry. Later sign-ins delete ended sessions.
//! A change of the user's preferences does not count as a new version.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use drover_base::credentials::console::LIFE_S_MAX;
use drover_base::credentials::session;
use drover_cluster::{Cluster, Error};
use drover_core::audit::{Actor, ActorKind, Protocol, Record};
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Definition, Kind, Rights, Session};
use drover_core::meta::MetaRefusal;
use futures::future::join_all;

use super::tally::{Tally, too_many};
use crate::service::problem::Problem;

/// A session lasts this long after its sign-in or its last renewal. An open console renews it every hour.
pub const IDLE_S: u64 = 12 * 60 * 60;
/// The error for a token without a valid session.
pub const ENDED: &str = "the session has ended: sign in again, or run drover login";

/// A renewal is a log entry, so it must extend the session by at least this much.
const RENEWAL_S_MIN: u64 = 30 * 60;
/// Sessions of one user. Another sign-in ends the oldest.
const SESSIONS_MAX: usize = 20;
/// Sessions that one user may open at one node in a minute.
const OPENINGS_MAX: u32 = 30;
/// Ended sessions that one sign-in deletes. It adds one, so they cannot accumulate.
const SWEPT_MAX: usize = 4;
/// People see this many digits of a session's digest.
const ID_DIGITS: usize = 12;

static OPENINGS: LazyLock<Tally> = LazyLock::new(Tally::default);

/// Where a sign-in comes from.
#[derive(Debug, Clone)]
pub struct Origin {
    pub address: IpAddr,
    pub protocol: Protocol,
    /// The program, for the list of sessions.
    pub client: String,
}

impl Origin {
    /// Records a failed sign-in in the audit log. `target` says what was tried.
    pub fn refuse(&self, cluster: &Cluster, target: &str, reason: &str) {
        cluster.record(Record::refusal(
            Actor::anonymous(self.address, self.protocol),
            target,
            reason,
        ));
    }

    /// The actor of an audit record.
    pub fn actor(&self, kind: ActorKind, name: &str) -> Actor {
        Actor::new(kind, name, self.address, self.protocol)
    }
}

/// A user with a valid session.
#[derive(Debug)]
pub struct SignedIn {
    pub name: String,
    /// Empty if it is not known.
    pub full_name: String,
    pub rights: Rights,
    /// The identity provider. `None` for a local user.
    pub provider: Option<String>,
    /// An IANA name. `None`: the zone of the hub.
    pub time_zone: Option<String>,
    pub start_dashboard: Option<String>,
    digest: String,
    session: Session,
}

impl SignedIn {
    /// The holder of a token, as this node knows the sessions. A change at another node is seen within moments.
    pub fn find(cluster: &Cluster, token: &str) -> Option<Self> {
        let digest = session::digest(token);
        let stored = cluster.definition(Kind::Session, &digest).ok()?;
        let (session, user) = (stored.session()?.clone(), holder(cluster, &stored)?);
        Self::new(&user, digest, session)
    }

    /// A user for whom the hub works, such as the recipient of a report. [`Self::is_current`] is false for it.
    pub fn without_session(user: &Definition) -> Option<Self> {
        Self::new(user, String::new(), Session { user: user.name.clone(), ..Session::default() })
    }

    fn new(user: &Definition, digest: String, session: Session) -> Option<Self> {
        let user = user.user()?;
        Some(Self {
            name: session.user.clone(),
            full_name: user.full_name.clone(),
            rights: user.rights.clone(),
            provider: user.provider.clone(),
            time_zone: user.time_zone.clone(),
            start_dashboard: user.start_dashboard.clone(),
            digest,
            session,
        })
    }

    /// The id of the session. It is no secret.
    pub fn id(&self) -> &str {
        id(&self.digest)
    }

    /// Whether the session is still valid.
    pub fn is_current(&self, cluster: &Cluster) -> bool {
        let stored = cluster.definition(Kind::Session, &self.digest);
        stored.is_ok_and(|stored| holder(cluster, &stored).is_some())
    }

    /// Postpones the expiry. It never creates the session again after a sign-out.
    pub async fn renew(&self, cluster: &Cluster) -> Result<(), Error> {
        let expires_s = self.session.ends_s.min(cluster.now_s() + IDLE_S);
        if expires_s < self.session.expires_s + RENEWAL_S_MIN {
            return Ok(());
        }
        let if_match = Condition::Match(cluster.definition(Kind::Session, &self.digest)?.etag);
        let document = Session { expires_s, ..self.session.clone() }.document();
        cluster.define(Kind::Session, &self.digest, if_match, document).await.map(drop)
    }

    /// Opens another session of this user, for the token with this digest. It ends no later than this one can.
    pub async fn approve(
        &self,
        cluster: &Cluster,
        digest: &str,
        origin: &Origin,
    ) -> Result<(), Problem> {
        let Session { stamp, ends_s, .. } = self.session.clone();
        let grant =
            Grant { user: self.name.clone(), stamp, ends_s, how: "approval in the console" };
        grant.store(cluster, digest, origin).await
    }

    pub async fn sign_out(&self, cluster: &Cluster, origin: &Origin) -> Result<(), Error> {
        end(cluster, &self.digest).await?;
        cluster.record(Record::sign_out(origin.actor(ActorKind::User, &self.name)));
        Ok(())
    }
}

/// The right to a session.
pub(super) struct Grant {
    user: String,
    stamp: String,
    ends_s: u64,
    /// How the user was authenticated, for the audit log.
    how: &'static str,
}

impl Grant {
    /// `user` and `provider` are the versions that the person was checked against.
    pub(super) fn new(cluster: &Cluster, user: &Definition, provider: Option<&Definition>) -> Self {
        let life_s =
            provider.and_then(Definition::identity_provider).map(|it| it.session_lifetime_s);
        Self {
            user: user.name.clone(),
            stamp: stamp(cluster, user, provider),
            ends_s: cluster.now_s() + life_s.map_or(LIFE_S_MAX, u64::from),
            how: if provider.is_some() { "single sign-on" } else { "password" },
        }
    }

    /// Opens the session, and returns its token.
    pub(super) async fn open(self, cluster: &Cluster, origin: &Origin) -> Result<String, Problem> {
        let token = session::generate();
        self.store(cluster, &session::digest(&token), origin).await.map(|()| token)
    }

    async fn store(self, cluster: &Cluster, digest: &str, origin: &Origin) -> Result<(), Problem> {
        let Self { user, stamp, ends_s, how } = self;
        count_opening(&user, &stamp)?;
        let (client, address) = (origin.client.clone(), origin.address.to_string());
        let expires_s = ends_s.min(cluster.now_s() + IDLE_S);
        let session = Session { user, stamp, client, address, expires_s, ends_s };
        cluster.define(Kind::Session, digest, ABSENT, session.document()).await?;
        cluster.record(Record::sign_in(origin.actor(ActorKind::User, &session.user), how));
        // In a task of its own, the audit log does not take these deletions for the caller's.
        tokio::spawn(sweep(cluster.clone(), session.user));
        Ok(())
    }
}

/// Fails if this version of the user has opened too many sessions in a minute.
fn count_opening(user: &str, stamp: &str) -> Result<(), Problem> {
    if OPENINGS.add((user, stamp)) > OPENINGS_MAX { Err(too_many()) } else { Ok(()) }
}

/// The id that people see of the session with this digest.
pub fn id(digest: &str) -> &str {
    digest.get(..ID_DIGITS).unwrap_or(digest)
}

/// The valid sessions of one user or of all, the oldest first.
pub fn list(cluster: &Cluster, user: Option<&str>) -> Vec<Arc<Definition>> {
    let mut all = cluster.all_definitions(Kind::Session);
    all.retain(|stored| {
        stored.session().is_some_and(|session| user.is_none_or(|user| session.user == user))
            && holder(cluster, stored).is_some()
    });
    all.sort_by_key(|stored| stored.origin);
    all
}

/// Ends the session with this digest. It is no error if it has ended already.
pub async fn end(cluster: &Cluster, digest: &str) -> Result<(), Error> {
    match cluster.delete_definition(Kind::Session, digest, Condition::Any).await {
        Err(Error::RefusedByMeta(MetaRefusal::DefinitionNotFound { .. })) => Ok(()),
        outcome => outcome,
    }
}

/// Deletes some ended sessions, and the user's oldest beyond the limit. After a failure, the next sign-in does it.
async fn sweep(cluster: Cluster, user: String) {
    let cluster = &cluster;
    let surplus = list(cluster, Some(&user)).into_iter().rev().skip(SESSIONS_MAX);
    let all = cluster.all_definitions(Kind::Session).into_iter();
    let ended = all.filter(|stored| holder(cluster, stored).is_none()).take(SWEPT_MAX);
    let digests: Vec<_> = surplus.chain(ended).map(|stored| stored.name.clone()).collect();
    let deletions: Vec<_> = digests.iter().map(|digest| end(cluster, digest)).collect();
    join_all(deletions).await;
}

/// The user of a session. `None` if the session has ended.
fn holder(cluster: &Cluster, stored: &Definition) -> Option<Arc<Definition>> {
    let session = stored.session().filter(|session| cluster.now_s() < session.expires_s)?;
    let user = cluster.definition(Kind::User, &session.user).ok()?;
    let provider = user.user()?.provider.as_ref();
    let provider = provider.and_then(|name| cluster.definition(Kind::IdentityProvider, name).ok());
    (session.stamp == stamp(cluster, &user, provider.as_deref())).then_some(user)
}

/// It has the id of the cluster and the time of its last restore or recovery, so that neither brings an ended session back.
fn stamp(cluster: &Cluster, user: &Definition, provider: Option<&Definition>) -> String {
    let meta = cluster.meta();
    let id = meta.as_ref().map_or("", |meta| meta.cluster_id.as_str());
    let restore = meta.as_ref().and_then(|meta| meta.restore);
    let restore = restore.map(|restore| format!("@{}", restore.at)).unwrap_or_default();
    let provider = provider.map(|provider| format!("/{}", provider.etag)).unwrap_or_default();
    format!("{id}{restore}/{}{provider}", user.user_stamp())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_user_opens_thirty_sessions_a_minute_and_a_new_password_starts_a_new_count() {
        assert_eq!((0..100).filter(|_| count_opening("ada", "hub/1").is_ok()).count(), 30);
        assert_eq!(count_opening("ada", "hub/1"), Err(too_many()));
        assert_eq!(count_opening("bob", "hub/1"), Ok(()));
        assert_eq!(count_opening("ada", "hub/2"), Ok(()));
        advance(Duration::from_mins(1)).await;
        assert_eq!(count_opening("ada", "hub/1"), Ok(()));
    }
}
