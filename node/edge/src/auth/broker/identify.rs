//! Finds out who a client claims to be, and checks its proof. The first kind of credential that it has decides:
//! the password of a user, the password of a device, a certificate, a token, or nothing.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use drover_base::client_log;
use drover_base::credentials::{Denied, DeviceProof, connectable, secret};
use drover_cluster::Error;
use drover_cluster::admission::Holder;
use drover_core::access::ProvenDevice;
use drover_core::definitions::{Definition, Role};
use drover_core::device::{Authentication, Device};
use drover_core::ids::DeviceId;
use drover_core::secret::{SecretHash, Secrets};
use drover_types::Catalog;
use tokio::time::{Instant, timeout};

use super::fleets;
use super::passwords::Passwords;
use crate::auth::attempts::Attempts;
use crate::auth::{Authenticator, Failure, OpenError, Refused};
use crate::peer::Peer;

/// A device is held back each time that the check of its password has waited this long, as in flow control.
const HOLD_AFTER: Duration = Duration::from_secs(2);
/// The wait for the session of a user whose topics name devices. The report of a hold must fit into the rest of ten seconds.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

const UNKNOWN_NAME: &str = "no device or MQTT user has this user name: give the client a name from drover devices list or \
    drover mqtt users list";
const NO_NAME: &str =
    "the client sent no user name: give it a user name and a password, or set mqtt.anonymous_user";

/// The credentials of a client. Those that it has not sent are empty.
#[derive(Clone, Copy, Default)]
pub(super) struct Login<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a [u8],
    pub(super) client_id: &'a str,
    pub(super) will_topic: Option<&'a str>,
}

/// The identity that a client claims. It is not proved yet.
pub(super) enum Claimant {
    User(Arc<Definition>),
    Anonymous(Arc<Definition>),
    /// The device that the user name names, if it exists.
    Password(Option<Box<Device>>),
    Certificate(DeviceId),
    Token(Box<Device>),
    Unknown(Denied),
}

/// The identity that a client has proved.
pub(super) enum Proved {
    Device(DeviceProof),
    User(Arc<Definition>),
}

impl Login<'_> {
    /// The name under which failures are counted. A login forgives them, so no device may share the name of another text.
    pub(super) fn name(&self) -> DeviceId {
        let name = if self.user.is_empty() { self.client_id } else { self.user };
        name.parse().unwrap_or_else(|_| DeviceId::unowned(name))
    }
}

impl Claimant {
    /// The name for logs and traces. An unknown user name has none, because it may be a token.
    pub(super) fn known_name(&self) -> Option<DeviceId> {
        match self {
            Self::User(user) | Self::Anonymous(user) => Some(DeviceId::client(&user.name, "")),
            Self::Password(Some(device)) | Self::Token(device) => Some(device.id.clone()),
            Self::Certificate(device) => Some(device.clone()),
            Self::Password(None) | Self::Unknown(_) => None,
        }
    }
}

impl Authenticator {
    pub(super) async fn claimant(&self, peer: &Peer, login: Login<'_>) -> Result<Claimant, Error> {
        // A node without a cluster knows no users yet, so it must not call a password wrong.
        self.cluster.meta().ok_or(Error::NotInitialized)?;
        let user = |name: &str| self.cluster.trust().mqtt_users.get(name).cloned();
        let has_certificate = peer.certificates.as_deref().is_some_and(|chain| !chain.is_empty());
        if !login.user.is_empty() && !login.password.is_empty() {
            if let Some(user) = user(login.user) {
                return Ok(Claimant::User(user));
            }
            let claimant = self.claimed_device(peer, login).await?;
            let fits = matches!(&claimant, Claimant::Password(Some(it)) if passwords(it).is_some());
            if fits || !has_certificate {
                return Ok(claimant);
            }
        }
        if has_certificate {
            let nameless =
                Denied::Barred("with a certificate, the client id must be the device id");
            let device = login.client_id.parse();
            return Ok(device.map_or(Claimant::Unknown(nameless), Claimant::Certificate));
        }
        if !login.user.is_empty() {
            return self.claimed_device(peer, login).await;
        }
        let nothing = Denied::Barred(NO_NAME);
        let anonymous = self.anonymous_user.as_deref().and_then(user);
        Ok(anonymous.map_or(Claimant::Unknown(nothing), Claimant::Anonymous))
    }

    /// With a password the user name is an id, and without one it is a token.
    pub(super) async fn claimed_device(
        &self,
        peer: &Peer,
        login: Login<'_>,
    ) -> Result<Claimant, Error> {
        if login.password.is_empty() {
            let token = secret::token_hash(login.user.as_bytes()).digest;
            let device = self.cluster.device_with_token(token).await?.map(Box::new);
            return Ok(device.map_or(Claimant::Unknown(Denied::UnknownToken), Claimant::Token));
        }
        let Ok(id) = login.user.parse::<DeviceId>() else { return Ok(Claimant::Password(None)) };
        let guess = Guess::new(&self.attempts, peer.address, login);
        let fits = |device: &Device| passwords(device).is_some_and(|known| guess.may_fit(known));
        let found = self.cluster.claimed_credentials(&id, &fits).await?;
        Ok(Claimant::Password(found.map(Box::new)))
    }

    /// The existing session of this user that the login would resume. A wait for the check of a chosen password holds it back (P12).
    ///
    /// An id that is not the user's must not count, or a stranger who knows the user's name could excuse the silence of any device.
    async fn claimed_session(
        &self,
        peer: &Peer,
        login: Login<'_>,
        user: &Definition,
    ) -> Result<Option<DeviceId>, Error> {
        let Some(spec) = user.mqtt_user() else { return Ok(None) };
        // A generated password does not wait if it is right.
        let is_chosen = |known: &&Secrets| known.all().any(SecretHash::is_chosen);
        let Some(known) = spec.passwords.as_ref().filter(is_chosen) else { return Ok(None) };
        let catalog = self.catalogs.current(&self.cluster);
        let Some(id) = session_id(&catalog, &user.name, &spec.role, login) else { return Ok(None) };
        let guess = Guess::new(&self.attempts, peer.address, login);
        let is_own = |it: &Device| is_of_user(&it.id, &it.authentication, &user.name);
        let fits = |it: &Device| is_own(it) && guess.may_fit(known);
        let found = self.cluster.claimed_credentials(&id, &fits).await?;
        Ok(found.filter(is_own).map(|it| it.id))
    }

    pub(super) async fn prove_claim(
        &self,
        peer: &Peer,
        login: Login<'_>,
        claimant: &Claimant,
    ) -> Result<Proved, Failure> {
        let proved = match claimant {
            Claimant::User(user) => {
                let known = user.mqtt_user().and_then(|user| user.passwords.as_ref());
                let session = Box::pin(self.claimed_session(peer, login, user));
                let id = if user.devices_in_topics().is_some() {
                    // A failed lookup excuses none of these devices, so the check must not depend on the session's shard (P12).
                    timeout(LOOKUP_MAX, session).await.ok().and_then(Result::ok).flatten()
                } else {
                    session.await.map_err(Failure::Unchecked)?
                };
                let on_held = || {
                    self.note_held_back(id.as_ref());
                    self.cluster.note_unproved_user(user);
                };
                self.check_password(peer, login, known, on_held, Denied::WrongPassword).await?;
                Proved::User(Arc::clone(user))
            }
            Claimant::Anonymous(user) => Proved::User(Arc::clone(user)),
            Claimant::Password(device) => {
                let known = device.as_deref().and_then(passwords);
                let otherwise = match (device, known) {
                    (None, _) => Denied::Barred(UNKNOWN_NAME),
                    (Some(_), None) => Denied::OtherAuthentication,
                    (Some(_), Some(_)) => Denied::WrongPassword,
                };
                let on_held = || self.note_held_back(device.as_ref().map(|it| &it.id));
                self.check_password(peer, login, known, on_held, otherwise).await?;
                Proved::Device(proof_of(device.as_deref().ok_or(Failure::Denied(otherwise))?)?)
            }
            Claimant::Certificate(device) => {
                return self.prove(peer, device, &[]).await.map(Proved::Device);
            }
            Claimant::Token(device) => Proved::Device(proof_of(device)?),
            Claimant::Unknown(denied) => return Err(Failure::Denied(*denied)),
        };
        // From here on, an unauthenticated connection cannot evict this one. The client of a user follows when its id is known.
        if let Proved::Device(proof) = &proved {
            peer.permit.prove(&Holder::device(&proof.proven.device)).map_err(Failure::NoPermit)?;
        }
        Ok(proved)
    }

    fn note_held_back(&self, device: Option<&DeviceId>) {
        if let Some(device) = device {
            self.cluster.note_held_back(device);
        }
    }

    async fn check_password(
        &self,
        peer: &Peer,
        login: Login<'_>,
        known: Option<&Secrets>,
        on_held: impl Fn(),
        otherwise: Denied,
    ) -> Result<(), Failure> {
        match attempt(&self.attempts, &self.passwords, peer.address, login, known, on_held).await {
            Some(true) => Ok(()),
            Some(false) => Err(Failure::Denied(otherwise)),
            None => Err(Failure::Unchecked(Error::Busy { what: "the queue of passwords".into() })),
        }
    }

    /// Logs and notes a refusal, and delays it after too many failures.
    pub(super) async fn refuse_login(
        &self,
        peer: &Peer,
        login: Login<'_>,
        known_name: Option<DeviceId>,
        failure: Failure,
    ) -> OpenError {
        let refused = Refused::from(failure);
        let who = known_name.as_ref().map_or(client_log::Who::Unknown, |name| refused.who(name));
        client_log::refused(peer.address, who, None, &refused.reason);
        if let Some(name) = &known_name {
            self.note_refusal(name, peer.address, &refused);
        } else if refused.error == OpenError::Denied {
            // The text of another error may repeat the user name.
            self.note_stranger(None, peer.address, &refused.reason);
        }
        if refused.error == OpenError::Denied {
            self.hold_back(peer.address, &login.name()).await;
        }
        refused.error
    }
}

/// The proof for a device whose secret was right. It does not expire.
pub(super) fn proof_of(device: &Device) -> Result<DeviceProof, Failure> {
    let credentials = connectable(Some(device)).map_err(Failure::Denied)?;
    let proven = ProvenDevice { device: device.id.clone(), credentials };
    Ok(DeviceProof { proven, expires_s: u64::MAX, grant: None })
}

/// The id of the session that a login of this user asks for. `None`: it cannot resume one.
fn session_id(catalog: &Catalog, user: &str, role: &Role, login: Login<'_>) -> Option<DeviceId> {
    match role {
        Role::BackEnd(_) if login.client_id.is_empty() => None,
        Role::BackEnd(_) => Some(DeviceId::client(user, login.client_id)),
        Role::Fleet(fleet) => {
            let (_, id) = fleets::member(catalog, fleet, login.will_topic, login.client_id).ok()?;
            fleet.admits(id.as_str()).then_some(id)
        }
    }
}

/// Whether the identity with an id from [`session_id`] logs in as this user. A back end's id contains the user's name.
fn is_of_user(id: &DeviceId, authentication: &Authentication, name: &str) -> bool {
    id.is_client() || matches!(authentication, Authentication::Shared { user } if user == name)
}

/// The password of a login that waits. It decides whether the wait excuses the device's silence (P12), and admits no client.
struct Guess<'a> {
    attempts: &'a Attempts,
    address: IpAddr,
    login: Login<'a>,
}

impl<'a> Guess<'a> {
    fn new(attempts: &'a Attempts, address: IpAddr, login: Login<'a>) -> Self {
        Self { attempts, address, login }
    }

    /// Until a chosen password is checked, it fits unless its client has failed too often.
    fn may_fit(&self, known: &Secrets) -> bool {
        known.all().any(|hash| {
            if hash.is_chosen() {
                !self.attempts.is_suspect(self.address, &self.login.name(), Instant::now())
            } else {
                secret::is_hash_of(hash, self.login.password)
            }
        })
    }
}

fn passwords(device: &Device) -> Option<&Secrets> {
    if let Authentication::Password(known) = &device.authentication { Some(known) } else { None }
}

/// Like [`Passwords::check`]. It counts as failed if it is dropped, or a guesser could leave when the answer takes long.
///
/// `on_held` runs again and again while a password waits that may be right (P12).
async fn attempt(
    attempts: &Attempts,
    passwords: &Passwords,
    address: IpAddr,
    login: Login<'_>,
    known: Option<&Secrets>,
    on_held: impl Fn(),
) -> Option<bool> {
    let is_suspect = || attempts.is_suspect(address, &login.name(), Instant::now());
    let mut unanswered = Unanswered(Some((attempts, address, login.name())));
    let mut checking = pin!(passwords.check(known, login.password, address, is_suspect));
    let checked = loop {
        if let Ok(checked) = timeout(HOLD_AFTER, &mut checking).await {
            break checked;
        }
        if known.is_some_and(|known| Guess::new(attempts, address, login).may_fit(known)) {
            on_held();
        }
    };
    unanswered.0.take();
    checked
}

struct Unanswered<'a>(Option<(&'a Attempts, IpAddr, DeviceId)>);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some((attempts, address, name)) = self.0.take() {
            attempts.failed(address, &name, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::OnceLock;

    use drover_cluster::Cluster;
    use drover_cluster::admission::{ConnectionLimiter, Limits};
    use drover_cluster::config::Config;
    use drover_cluster::critical_tasks::CriticalTasks;
    use drover_cluster::hub::initial::Initialization;
    use drover_cluster::peers::network::{PeerIo, PeerNetwork};
    use drover_cluster::peers::{Peers, PeersConfig};
    use drover_cluster::storage::identify;
    use drover_cluster::storage::simulated::{Behaviour, SimulatedDisk};
    use drover_core::change::Condition;
    use drover_core::definitions::{Fleet, Kind};
    use drover_core::ids::NodeId;
    use drover_core::json::parse_object;
    use drover_core::meta::Member;
    use futures::FutureExt as _;
    use futures::future::{self, BoxFuture};
    use futures::stream::{self, BoxStream};
    use tokio::time::sleep;

    use super::*;

    #[derive(Debug)]
    struct NoPeers;

    impl PeerNetwork for NoPeers {
        fn connect(&self, _: NodeId, _: &str) -> BoxFuture<'static, io::Result<PeerIo>> {
            Box::pin(future::pending::<io::Result<PeerIo>>())
        }

        fn incoming(&self) -> BoxStream<'static, io::Result<PeerIo>> {
            Box::pin(stream::pending::<io::Result<PeerIo>>())
        }
    }

    /// A cluster of one node in memory, so that time can be paused.
    async fn single_node() -> Cluster {
        let (node, seed, peer_address) = (NodeId::new(1, 0), Some(1), "node-1".to_owned());
        let behaviour = Behaviour { sync_us_max: 500, failing_syncs_per_mille: 0 };
        let storage = Arc::new(SimulatedDisk::new(1, behaviour).open());
        let (peers, incoming) = Peers::start(PeersConfig {
            node,
            store: identify(&*storage, 1).await.expect("a sound disk"),
            members: [(node, peer_address.clone())].into(),
            cluster_id: None,
            network: Arc::new(NoPeers),
            snapshot_rate: None,
            seed,
            tasks: CriticalTasks::default(),
        });
        let mut config = Config::new(node);
        config.seed = seed;
        let cluster = Cluster::start(config, storage, peers, incoming).await.expect("it starts");
        let member = Member { peer_address, admin_address: String::new(), zone: String::new() };
        let single = Initialization {
            members: vec![(node, member)],
            shard_count: 1,
            groups: None,
            replication_factor: 1,
            owner_key: None,
        };
        Box::pin(cluster.initialize(single)).await.expect("a new cluster");
        let until_ready = async {
            while cluster.ready().is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(30), until_ready).await.expect("the node is ready");
        cluster
    }

    fn guess<'a>(attempts: &'a Attempts, host: u8, password: &'a str) -> Guess<'a> {
        let login = Login { user: "kettle", password: password.as_bytes(), ..Login::default() };
        Guess::new(attempts, IpAddr::from([10, 0, 0, host]), login)
    }

    #[test]
    fn a_device_cannot_forgive_the_failures_of_a_user_whose_name_is_no_id() {
        let [of_user, of_device] = ["a b", "a%20b"].map(|user| Login { user, ..Login::default() });
        assert_ne!(of_user.name(), of_device.name());
    }

    #[test]
    fn the_login_of_a_user_can_hold_back_only_a_session_of_that_user() {
        let (types, ids) = (vec!["tasmota".to_owned()], vec!["plug*".to_owned()]);
        let (back_end, fleet) =
            (Role::BackEnd(Box::default()), Role::Fleet(Fleet { types, ids, create_at_most: 1 }));
        let (catalog, plug) = (Catalog::built_in(), DeviceId::encoded("plug7"));
        let client = DeviceId::client("home", "one");
        for (role, client_id, will_topic, expected) in [
            (&back_end, "one", None, Some(&client)),
            (&back_end, "", None, None),
            (&fleet, "DVES_1", Some("tele/plug7/LWT"), Some(&plug)),
            (&fleet, "plug7", None, Some(&plug)),
            (&fleet, "pump", None, None),
        ] {
            let login = Login { client_id, will_topic, ..Login::default() };
            assert_eq!(session_id(&catalog, "home", role, login).as_ref(), expected);
        }
        let shared = Authentication::Shared { user: "home".to_owned() };
        assert!(is_of_user(&client, &Authentication::None, "home"));
        assert!(is_of_user(&plug, &shared, "home"));
        assert!(!is_of_user(&plug, &shared, "barn"));
        assert!(!is_of_user(&plug, &Authentication::None, "home"));
    }

    #[test]
    fn a_wrong_guess_of_a_generated_password_excuses_no_silence() {
        let attempts = Attempts::new(1, Instant::now());
        let known = Secrets { current: secret::token_hash(b"right"), former: None };
        assert!(guess(&attempts, 1, "right").may_fit(&known));
        assert!(!guess(&attempts, 1, "wrong").may_fit(&known));
    }

    #[test]
    fn a_guess_of_a_chosen_password_excuses_no_silence_after_too_many_failures() {
        let attempts = Attempts::new(2, Instant::now());
        let known = Secrets { current: secret::hash("winter"), former: None };
        let wrong = guess(&attempts, 1, "summer");
        for _ in 0..2 {
            assert!(wrong.may_fit(&known), "it may be the device");
            attempts.failed(wrong.address, &wrong.login.name(), Instant::now());
        }
        assert!(!wrong.may_fit(&known));
        assert!(guess(&attempts, 2, "winter").may_fit(&known));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_the_check_of_a_password_is_a_hold_if_it_may_be_right() {
        let (attempts, passwords) = (Attempts::new(1, Instant::now()), Passwords::default());
        let chosen = Secrets { current: secret::hash("winter"), former: None };
        let generated = Secrets { current: secret::token_hash(b"right"), former: None };
        let login = Login { user: "kettle", password: b"winter", ..Login::default() };
        let [home, guesser] = [1, 2].map(|host: u8| IpAddr::from([10, 0, 0, host]));
        attempts.failed(guesser, &login.name(), Instant::now());
        let _first = passwords.turn(Holder::Hub, || false).await;
        let _second = passwords.turn(Holder::Hub, || false).await;
        for (address, known, is_held) in [
            (home, Some(&chosen), true),
            (guesser, Some(&chosen), false),
            (home, Some(&generated), false),
            (home, None, false),
        ] {
            let (began, first_hold) = (Instant::now(), OnceLock::new());
            let on_held = || {
                first_hold.get_or_init(|| began.elapsed());
            };
            assert_eq!(attempt(&attempts, &passwords, address, login, known, on_held).await, None);
            assert_eq!(first_hold.get().is_some_and(|after| *after < 2 * HOLD_AFTER), is_held);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_the_check_of_a_password_holds_back_a_user_whose_topics_name_devices() {
        let cluster = Box::pin(single_node()).await;
        let authenticator = Authenticator::new(cluster.clone(), Vec::new(), 10);
        let port = ConnectionLimiter::new("devices", Limits::without_login(1));
        let peer = Peer::without_tls(port.admit(IpAddr::from([10, 0, 0, 1])).expect("a slot"));
        let _first = authenticator.passwords.turn(Holder::Hub, || false).await;
        let _second = authenticator.passwords.turn(Holder::Hub, || false).await;
        let hash = secret::hash("winter").to_text();
        for (name, role, is_held) in [
            ("dashboard", r#""subscribe":["farm/+"]"#, false),
            ("sensors", r#""devicesInTopics":{"types":["generic"]}"#, true),
        ] {
            let json = format!(r#"{{"passwordHashes":["{hash}"],{role}}}"#);
            let document = parse_object(json.as_bytes()).expect("it is JSON");
            let defining = cluster.define(Kind::MqttUser, name, Condition::Any, document);
            let claimant = Claimant::User(Box::pin(defining).await.expect("a user"));
            let login =
                Login { user: name, password: b"winter", client_id: "random", will_topic: None };
            let proved = Box::pin(authenticator.prove_claim(&peer, login, &claimant)).await;
            assert!(matches!(proved, Err(Failure::Unchecked(Error::Busy { .. }))), "{name}");
            assert_eq!(cluster.held_users().contains(name), is_held, "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_guess_counts_although_its_client_leaves_before_the_answer() {
        let (now, address) = (Instant::now(), IpAddr::from([10, 0, 0, 1]));
        let (attempts, passwords) = (Attempts::new(1, now), Passwords::default());
        let login = Login { user: "kettle", password: b"summer", ..Login::default() };
        // From now on its checks wait.
        attempts.failed(address, &login.name(), now);
        for _ in 1..10 {
            assert!(!attempts.is_suspect(address, &DeviceId::encoded("other"), now));
            let checking = attempt(&attempts, &passwords, address, login, None, || {});
            assert_eq!(checking.now_or_never(), None);
        }
        assert!(
            attempts.is_suspect(address, &DeviceId::encoded("other"), now),
            "ten failures at its address"
        );
    }
}
