//! Opens the session of a client of the broker, and lets the single requests of devices in.

use std::sync::Arc;
use std::time::Duration;

use drover_base::credentials::{Denied, DeviceProof};
use drover_cluster::Error;
use drover_cluster::admission::Holder;
use drover_cluster::hub::session::{OpenSession, Session};
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_cluster::wire::publication::{Meaning, Publication};
use drover_core::access::AuthenticatedDevice;
use drover_core::audit::{Actor, Protocol, Record};
use drover_core::broker::{Terms, TopicRecord};
use drover_core::change::Refusal;
use drover_core::definitions::{Definition, Role};
use drover_core::delivery::Delivery;
use drover_core::ids::{DeviceId, Etag};
use drover_types::{Context, Type};
use futures::FutureExt as _;
use futures::future::select_all;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::fleets;
use super::identify::{Claimant, Login, Proved};
use super::quotas::Reservation;
use super::rights::{Rights, is_of_hub, type_in_effect};
use crate::auth::{ATTEMPTS_MAX, Authenticator, Failure, OpenError, Revocation, revocation};
use crate::logins;
use crate::peer::Peer;

/// The persistent sessions of one back end. Others end with their connections, which have their own limit.
const SESSIONS_MAX: u32 = 1_000;

/// The content of a CONNECT.
pub struct Hello<'a> {
    pub client_id: &'a str,
    pub user: Option<&'a str>,
    /// Empty: it has none.
    pub password: &'a [u8],
    pub clean_start: bool,
    /// Its sender is replaced by the identity that the client proves. Its expiry counts from 0.
    pub will: Option<Publication>,
    pub will_delay_s: u32,
    pub expiry_s: u32,
    /// Ends the login. The check of a password continues: a dropped check counts as a failure, and caches nothing for the
    /// client's next attempt. So does the creation of a device, which must count for its user's quota.
    pub given_up: &'a CancellationToken,
}

/// A session whose epoch is committed.
pub struct Admitted {
    pub session: Session,
    pub deliveries: mpsc::Receiver<Box<Delivery>>,
    /// Completes when the user or the authority of the login changes, or when its certificate expires. Drop the will then (S-8).
    pub revocation: Option<Revocation>,
    /// The client id, if the client has sent none.
    pub assigned_id: Option<String>,
    pub rights: Rights,
    /// `None` for a back end.
    pub device_type: Option<Arc<Type>>,
}

/// A failed login, and the name that it may be noted under.
type Rejection = (Option<DeviceId>, Failure);

impl Authenticator {
    /// On success the epoch is durable on a majority, and the previous connection can change nothing any more. A refusal is
    /// logged and noted, and delayed after too many failures.
    pub async fn admit(&self, peer: &Peer, hello: Hello<'_>) -> Result<Admitted, OpenError> {
        let Hello { user, password, client_id, .. } = hello;
        let will_topic = hello.will.as_ref().map(|will| will.topic.as_str());
        let login = Login { user: user.unwrap_or_default(), password, client_id, will_topic };
        let mut attempts = 1;
        loop {
            match self.try_to_admit(peer, login, &hello).await {
                Ok(admitted) => {
                    // Without a password the name was not checked, and may be another client's.
                    if !login.user.is_empty() && !login.password.is_empty() {
                        self.attempts.succeeded(peer.address, &login.name());
                    }
                    return Ok(admitted);
                }
                Err((_, Failure::Refused(Error::Refused(Refusal::CredentialsChanged))))
                    if attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                }
                Err((name, failure)) => {
                    return Err(self.refuse_login(peer, login, name, failure).await);
                }
            }
        }
    }

    /// Checks the password or the token of a device for one request. With an empty password, `user` is a token.
    pub async fn admit_request(
        &self,
        peer: &Peer,
        user: &str,
        password: &[u8],
    ) -> Result<(AuthenticatedDevice, Arc<Type>, Rights), OpenError> {
        let login = Login { user, password, ..Login::default() };
        let (name, admitted) = match self.claimed_device(login).await {
            Ok(claimant) => (claimant.known_name(), self.requester(peer, login, &claimant).await),
            Err(error) => (None, Err(Failure::Unchecked(error))),
        };
        match admitted {
            Ok(admitted) => {
                self.attempts.succeeded(peer.address, &login.name());
                Ok(admitted)
            }
            Err(failure) => Err(self.refuse_login(peer, login, name, failure).await),
        }
    }

    async fn requester(
        &self,
        peer: &Peer,
        login: Login<'_>,
        claimant: &Claimant,
    ) -> Result<(AuthenticatedDevice, Arc<Type>, Rights), Failure> {
        let Proved::Device(proof) = self.prove_claim(peer, login, claimant).await? else {
            return Err(Failure::Denied(Denied::OtherAuthentication));
        };
        logins::watch(&self.cluster, &peer.permit, logins::Login::of_proof(&proof));
        let (device_type, rights) = self.device_rights(peer, &proof.authenticated.device).await?;
        Ok((proof.authenticated, device_type, rights))
    }

    async fn try_to_admit(
        &self,
        peer: &Peer,
        login: Login<'_>,
        hello: &Hello<'_>,
    ) -> Result<Admitted, Rejection> {
        let claimant = hello.given_up.run_until_cancelled(self.claimant(peer, login)).await;
        let claimant = claimant.ok_or((None, Failure::GivenUp))?;
        let claimant = claimant.map_err(|error| (None, Failure::Unchecked(error)))?;
        let rejected = |failure| (claimant.known_name(), failure);
        let proved = self.prove_claim(peer, login, &claimant).await;
        if let (Claimant::User(user), Err(Failure::Denied(denied))) = (&claimant, &proved)
            && !matches!(user.mqtt_user().map(|user| &user.role), Some(Role::Fleet(_)))
        {
            let stranger = Actor::anonymous(peer.address, Protocol::Mqtt);
            let asked = format!("sign-in as {}", user.name);
            self.cluster.record(Record::refusal(stranger, &asked, &denied.to_string()));
        }
        let user = match proved.map_err(rejected)? {
            Proved::Device(proof) => {
                return self.open_device(peer, hello, proof, None).await.map_err(rejected);
            }
            Proved::User(user) => user,
        };
        let Some(Role::Fleet(fleet)) = user.mqtt_user().map(|user| &user.role) else {
            return self.open_back_end(peer, hello, &user).await.map_err(rejected);
        };
        let member = fleets::member(
            &self.catalogs.current(&self.cluster),
            fleet,
            login.will_topic,
            login.client_id,
        );
        let (device_type, id) = member.map_err(|denied| rejected(Failure::Denied(denied)))?;
        peer.permit.prove(&Holder::device(&id)).map_err(|it| rejected(Failure::NoPermit(it)))?;
        let opened = match self.prove_member((&user.name, fleet), device_type, &id).await {
            Ok(proof) => self.open_device(peer, hello, proof, Some(&user)).await,
            Err(failure) => Err(failure),
        };
        opened.map_err(|failure| (Some(id), failure))
    }

    async fn open_device(
        &self,
        peer: &Peer,
        hello: &Hello<'_>,
        DeviceProof { authenticated, expires_s, grant }: DeviceProof,
        fleet: Option<&Arc<Definition>>,
    ) -> Result<Admitted, Failure> {
        let reading =
            hello.given_up.run_until_cancelled(self.device_rights(peer, &authenticated.device));
        let (device_type, rights) = reading.await.ok_or(Failure::GivenUp)??;
        let assigned_id = hello.client_id.is_empty().then(|| authenticated.device.to_string());
        let (session, deliveries) =
            self.join(hello, authenticated, &rights, Some(&device_type), fleet).await?;
        let left = || Duration::from_secs(expires_s.saturating_sub(self.cluster.now_s()));
        let ends = [
            grant.map(|grant| revocation::of(grant, self.cluster.watch_trust())),
            fleet.map(|user| revocation::of_user(user, self.cluster.watch_trust())),
            (expires_s < u64::MAX).then(|| sleep(left()).boxed()),
        ];
        let ends: Vec<Revocation> = ends.into_iter().flatten().collect();
        let revocation = (!ends.is_empty()).then(|| select_all(ends).map(drop).boxed());
        let device_type = Some(device_type);
        Ok(Admitted { session, deliveries, revocation, assigned_id, rights, device_type })
    }

    async fn device_rights(
        &self,
        peer: &Peer,
        device: &DeviceId,
    ) -> Result<(Arc<Type>, Rights), Failure> {
        let (named, is_isolated) =
            self.cluster.topic_tags(device).await.map_err(Failure::Refused)?;
        let device_type = type_in_effect(&self.catalogs.current(&self.cluster), named.as_deref());
        let device_type = device_type
            .ok_or(Failure::Denied(Denied::Barred("the type generic is not in effect")))?;
        let (cluster, catalogs) = (self.cluster.clone(), Arc::clone(&self.catalogs));
        let rights =
            Rights::of_device(cluster, catalogs, peer.address, device.clone(), named, is_isolated);
        Ok((device_type, rights))
    }

    async fn open_back_end(
        &self,
        peer: &Peer,
        hello: &Hello<'_>,
        user: &Arc<Definition>,
    ) -> Result<Admitted, Failure> {
        let random_id = || format!("auto-{:032x}", rand::random::<u128>());
        let assigned_id = hello.client_id.is_empty().then(random_id);
        let client_id = assigned_id.as_deref().unwrap_or(hello.client_id);
        let id = DeviceId::client(&user.name, client_id);
        peer.permit.prove(&Holder::device(&id)).map_err(Failure::NoPermit)?;
        let _place = if hello.expiry_s > 0 {
            self.place_for_session(&user.name, &id).await.map_err(Failure::Refused)?
        } else {
            None
        };
        let (cluster, catalogs) = (self.cluster.clone(), Arc::clone(&self.catalogs));
        let rights = Rights::of_back_end(cluster, catalogs, peer.address, &user.name, client_id);
        let authenticated = AuthenticatedDevice { device: id, credentials: Etag::new(0) };
        let (session, deliveries) =
            self.join(hello, authenticated, &rights, None, Some(user)).await?;
        let revocation = Some(revocation::of_user(user, self.cluster.watch_trust()));
        if let Some(actor) = rights.actor() {
            let method = if hello.password.is_empty() { "no password" } else { "password" };
            self.cluster.record(Record::sign_in(actor, method));
        }
        Ok(Admitted { session, deliveries, revocation, assigned_id, rights, device_type: None })
    }

    /// Room for a persistent session. `None`: it is stored already.
    async fn place_for_session(
        &self,
        user: &str,
        id: &DeviceId,
    ) -> Result<Option<Reservation>, Error> {
        let known = self.cluster.credentials(id).await?;
        let known = known.and_then(|it| it.presence.session);
        if known.is_some_and(|session| session.expiry_s > 0) {
            return Ok(None);
        }
        let count = self.count_persistent(user);
        let taking = self.session_counts.take(user, SESSIONS_MAX as usize, count);
        let place = self.cluster.excusing(id, taking.boxed()).await?;
        let full = || Error::Busy { what: format!("the user's list of {SESSIONS_MAX} sessions") };
        place.map(Some).ok_or_else(full)
    }

    async fn count_persistent(&self, user: &str) -> Result<usize, Error> {
        let (mut from, mut count) = (None, 0);
        loop {
            let (sessions, next) = self.cluster.clients(Some(user), from, SESSIONS_MAX).await?;
            count += sessions.iter().filter(|session| session.expiry_s > 0).count();
            if next.is_none() {
                return Ok(count);
            }
            from = next;
        }
    }

    async fn join(
        &self,
        hello: &Hello<'_>,
        authenticated: AuthenticatedDevice,
        rights: &Rights,
        device_type: Option<&Type>,
        user: Option<&Arc<Definition>>,
    ) -> Result<(Session, mpsc::Receiver<Box<Delivery>>), Failure> {
        let will = match &hello.will {
            Some(will) => self.posts_of_will(will, rights, device_type).await,
            None => Vec::new(),
        };
        let terms = Terms {
            will,
            will_delay_s: hello.will_delay_s,
            expiry_s: hello.expiry_s,
            is_gateway: device_type.is_some_and(|it| it.children.is_some()),
            login: user.map(|user| user.login()),
            device_type: rights.type_tag(),
            is_isolated: rights.is_isolated(),
            topics: device_type
                .filter(|_| !rights.is_isolated())
                .map(|it| it.own_topics(rights.sender().as_str())),
        };
        let (sender, deliveries) = mpsc::channel(DELIVERIES_MAX);
        let request = OpenSession {
            authenticated,
            clean_session: hello.clean_start,
            model_id: None,
            will: None,
            terms: Some(terms),
            deliveries: sender,
        };
        let opening = self.cluster.open_session(request).boxed();
        let session = hello.given_up.run_until_cancelled(opening).await.ok_or(Failure::GivenUp)?;
        Ok((session.map_err(Failure::Refused)?, deliveries))
    }

    /// A will is checked and decoded at login, because apply publishes it. A denied one is dropped.
    async fn posts_of_will(
        &self,
        will: &Publication,
        rights: &Rights,
        device_type: Option<&Type>,
    ) -> Vec<TopicRecord> {
        // Only a connection can carry out what is published on the hub's own topics.
        if is_of_hub(&will.topic) || !rights.may_leave_will(&will.topic) {
            return Vec::new();
        }
        let device = rights.sender();
        let will = Publication { sender: device.clone(), ..will.clone() };
        let mut meaning = Meaning::default();
        if let Some(device_type) = device_type {
            let context = Context { device, now: self.cluster.now(), variables: None };
            let up = self.decoders.up(device_type, context, &will).await;
            if up.child.is_none() {
                meaning = up.meaning;
            }
        }
        rights.catalog().posts(device, rights.is_device(), &will, &meaning)
    }
}
