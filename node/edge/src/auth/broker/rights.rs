//! Decides which topics a client may use, and says why not. Topics are denied by default.
//!
//! Each decision reads the definitions of that moment, so a withdrawn grant stops deliveries before the connection has ended (S-6).

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use drover_cluster::{Cluster, Error};
use drover_core::audit::{Actor, ActorKind, Protocol, Record};
use drover_core::broker::isolation;
use drover_core::broker::topic::{has_wildcard, matches};
use drover_core::definitions::{
    Access, BackEnd, ClientNames, Definition, DeviceType, Role, TopicAction as Action, Trust,
};
use drover_core::ids::DeviceId;
use drover_types::{Catalog, Catalogs, Class, Type};
use futures::future::BoxFuture;
use tokio::sync::watch;

const GENERIC: &str = DeviceType::GENERIC;
/// The start of a topic that the note of a denial shows. The reason must still fit.
const SHOWN_CHARACTERS_MAX: usize = 120;

/// The permissions of one client. Cheap to clone.
#[derive(Clone)]
pub struct Rights(Arc<Client>);

struct Client {
    cluster: Cluster,
    catalogs: Arc<Catalogs>,
    address: IpAddr,
    sender: DeviceId,
    holder: Holder,
    /// As at login. A change ends the connection.
    is_isolated: bool,
}

enum Holder {
    /// The type that its tag named at login. A change of the tag ends the connection.
    Device(Option<String>),
    BackEnd {
        user: String,
        client_id: Box<str>,
        trust: watch::Receiver<Arc<Trust>>,
    },
}

/// What permissions are read from.
#[derive(Clone, Copy)]
enum Grants<'a> {
    Device(&'a DeviceId, &'a Type),
    BackEnd(&'a BackEnd, ClientNames<'a>),
    /// The user or the type no longer exists.
    Gone,
}

/// The answer to `drover mqtt why`. Each decision comes with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub identity: String,
    pub publish: (bool, String),
    pub subscribe: (bool, String),
}

impl Rights {
    pub(super) fn of_device(
        cluster: Cluster,
        catalogs: Arc<Catalogs>,
        address: IpAddr,
        sender: DeviceId,
        type_name: Option<String>,
        is_isolated: bool,
    ) -> Self {
        let holder = Holder::Device(type_name);
        Self(Arc::new(Client { cluster, catalogs, address, sender, holder, is_isolated }))
    }

    pub(super) fn of_back_end(
        cluster: Cluster,
        catalogs: Arc<Catalogs>,
        address: IpAddr,
        user: &str,
        client_id: &str,
    ) -> Self {
        let (sender, trust) = (DeviceId::client(user, client_id), cluster.watch_trust());
        let holder = Holder::BackEnd { user: user.to_owned(), client_id: client_id.into(), trust };
        Self(Arc::new(Client { cluster, catalogs, address, sender, holder, is_isolated: false }))
    }

    /// The device, or the hidden identity of a back end's session.
    pub fn sender(&self) -> &DeviceId {
        &self.0.sender
    }

    pub fn is_device(&self) -> bool {
        self.user().is_none()
    }

    /// `None` for a device, also one of a fleet.
    pub fn user(&self) -> Option<&str> {
        if let Holder::BackEnd { user, .. } = &self.0.holder { Some(user) } else { None }
    }

    /// The user of a back end as it is now.
    pub(super) fn user_definition(&self) -> Option<Arc<Definition>> {
        let Holder::BackEnd { user, trust, .. } = &self.0.holder else { return None };
        trust.borrow().mqtt_users.get(user).cloned()
    }

    /// A back end, as the audit log names it. `None` for a device.
    pub fn actor(&self) -> Option<Actor> {
        Some(Actor::new(ActorKind::MqttUser, self.user()?, self.0.address, Protocol::Mqtt))
    }

    /// The tag that a device's rights rest on, or empty for no tag. `None` for a back end.
    pub fn type_tag(&self) -> Option<String> {
        match &self.0.holder {
            Holder::Device(name) => Some(name.clone().unwrap_or_default()),
            Holder::BackEnd { .. } => None,
        }
    }

    /// An isolated device exchanges messages only with the hub. Its subscriptions get only downlinks.
    pub fn is_isolated(&self) -> bool {
        self.0.is_isolated
    }

    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.catalogs.current(&self.0.cluster)
    }

    /// Notes a denial.
    pub fn may_publish(&self, topic: &str) -> bool {
        self.check(Action::Publish, topic, "a publish on")
    }

    /// Notes a missing grant, even if the user accepts any filter. The filter may begin with `$share/GROUP/`.
    pub fn may_subscribe(&self, filter: &str) -> bool {
        let filter = unshared(filter);
        self.check(Action::Subscribe, filter, "a subscription to")
            || !is_of_hub(filter)
                && self.decide(
                    |grants, _| matches!(grants, Grants::BackEnd(it, _) if it.accepts_any_filter),
                )
    }

    /// Completes when a change of types grants a filter to this device. `None`: it is granted now, or this is a back end.
    pub fn until_granted(&self, filter: &str) -> Option<BoxFuture<'static, ()>> {
        let (rights, filter) = (self.clone(), unshared(filter).to_owned());
        let is_granted = move || {
            rights.decide(|grants, catalog| grants.allow(catalog, Action::Subscribe, &filter))
        };
        if !self.is_device() || is_granted() {
            return None;
        }
        let client = Arc::clone(&self.0);
        let is_met = move |_: &Catalog| is_granted();
        Some(Box::pin(async move { client.catalogs.until(&client.cluster, is_met).await }))
    }

    /// Every delivery asks this. A back end needs no catalog, because a private message is never delivered.
    pub fn may_receive(&self, topic: &str) -> bool {
        let Holder::BackEnd { user, client_id, trust } = &self.0.holder else {
            return !self.is_isolated()
                && self.decide(|grants, catalog| grants.allow(catalog, Action::Receive, topic));
        };
        let trust = trust.borrow();
        let grants = trust.mqtt_users.get(user).map(|user| Grants::of_user(user, client_id));
        matches!(grants, Some(Grants::BackEnd(it, names)) if it.access(Action::Receive, topic, names).is_granted())
    }

    pub(super) fn may_leave_will(&self, topic: &str) -> bool {
        // Another client may claim the topic before the will is due.
        let is_claimable = self.decide(|grants, _| {
            matches!(grants, Grants::Device(device, kind) if kind.is_claimable(device, topic))
        });
        if is_claimable {
            let text = "a will on a common topic was denied: use a topic that names the device";
            self.0.cluster.note_problem(self.sender(), self.0.address, text);
        }
        !is_claimable && self.check(Action::Publish, topic, "the will on")
    }

    /// Notes a publish that other code has denied.
    pub fn note_denied(&self, topic: &str) {
        self.note(Action::Publish, topic, "a publish on");
    }

    fn check(&self, action: Action, topic: &str, what: &str) -> bool {
        let is_allowed = self.decide(|grants, catalog| grants.allow(catalog, action, topic));
        if !is_allowed {
            self.note(action, topic, what);
            if let Some(actor) = self.actor() {
                let asked = format!("{what} {topic}");
                self.0.cluster.record(Record::refusal(actor, &asked, "no grant permits it"));
            }
        }
        is_allowed
    }

    fn note(&self, action: Action, topic: &str, what: &str) {
        let reason = self.decide(|grants, catalog| grants.objection(catalog, action, topic));
        self.note_problem(&format!("{what} {topic:.SHOWN_CHARACTERS_MAX$} was denied: {reason}"));
    }

    /// The sessions of a user share one list of problems, because client ids are often random.
    pub fn note_problem(&self, text: &str) {
        let user = self.user().map(|user| DeviceId::client(user, ""));
        self.0.cluster.note_problem(user.as_ref().unwrap_or(self.sender()), self.0.address, text);
    }

    fn decide<T>(&self, decide: impl FnOnce(Grants<'_>, &Catalog) -> T) -> T {
        let catalog = self.catalog();
        match &self.0.holder {
            Holder::Device(name) => {
                let found = type_in_effect(&catalog, name.as_deref());
                decide(Grants::of_device(self.sender(), found.as_deref()), &catalog)
            }
            Holder::BackEnd { client_id, .. } => {
                let user = self.user_definition();
                let grants = user.as_deref().map(|user| Grants::of_user(user, client_id));
                decide(grants.unwrap_or(Grants::Gone), &catalog)
            }
        }
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rights").field(self.sender()).finish()
    }
}

impl<'a> Grants<'a> {
    fn of_device(device: &'a DeviceId, device_type: Option<&'a Type>) -> Self {
        device_type.map_or(Self::Gone, |found| Self::Device(device, found))
    }

    fn of_user(user: &'a Definition, client_id: &'a str) -> Self {
        match user.mqtt_user().map(|user| &user.role) {
            Some(Role::BackEnd(back_end)) => {
                Self::BackEnd(back_end, ClientNames { user: &user.name, client_id })
            }
            Some(Role::Fleet(_)) | None => Self::Gone,
        }
    }

    fn allow(self, catalog: &Catalog, action: Action, topic: &str) -> bool {
        match self {
            Self::Device(..) if is_of_hub(topic) => false,
            Self::Device(device, kind) if action == Action::Publish => {
                catalog.may_publish(kind, device, topic)
            }
            Self::Device(device, kind) => catalog.may_subscribe(kind, device, topic),
            Self::BackEnd(back_end, names) => {
                back_end.access(action, topic, names).is_granted()
                    && !is_private(catalog, topic)
                    && (action != Action::Publish || !is_statistic(topic))
            }
            Self::Gone => false,
        }
    }

    /// Why a topic is denied.
    fn objection(self, catalog: &Catalog, action: Action, topic: &str) -> String {
        match self {
            Self::Device(..) if is_of_hub(topic) => "only back ends may use $drover".to_owned(),
            Self::Device(device, kind)
                if action == Action::Publish && kind.is_claimable(device, topic) =>
            {
                "another client retains a message on it: clear that message first".to_owned()
            }
            Self::Device(device, kind) => match catalog.classify(topic) {
                Class::Owned(owner) if owner != *device => {
                    format!("the topic belongs to the device {owner}")
                }
                Class::Owned(_) | Class::Private | Class::Common(_) | Class::Other(_) => {
                    format!("no topic of the type {} covers it", kind.name)
                }
            },
            Self::BackEnd(back_end, names) => match back_end.access(action, topic, names) {
                Access::Granted(_) if is_statistic(topic) => {
                    "only the hub publishes there".to_owned()
                }
                Access::Denied(filter) => format!("deny has {filter}"),
                Access::NotGranted => format!("no filter in {} grants it", list(action)),
                Access::Granted(_) => "it is private to each device and the hub".to_owned(),
            },
            Self::Gone => "its user or its type no longer exists".to_owned(),
        }
    }

    fn explain(self, catalog: &Catalog, action: Action, topic: &str) -> (bool, String) {
        if action == Action::Publish && has_wildcard(topic) {
            return (false, "a topic to publish on has no wildcards".to_owned());
        }
        let grant = match self {
            Self::Device(_, kind) => Some(format!("the type {} grants it", kind.name)),
            Self::BackEnd(back_end, names) => match back_end.access(action, topic, names) {
                Access::Granted(filter) => Some(format!("{} has {filter}", list(action))),
                Access::Denied(_) | Access::NotGranted => None,
            },
            Self::Gone => None,
        };
        match grant.filter(|_| self.allow(catalog, action, topic)) {
            Some(grant) => (true, grant),
            None => (false, self.objection(catalog, action, topic)),
        }
    }
}

/// Explains what a user, or else a device, may do with a valid topic or filter. Fails if there is neither of this name.
pub async fn explain(
    cluster: &Cluster,
    catalog: &Catalog,
    (name, client_id): (&str, &str),
    topic: &str,
) -> Result<Explanation, Error> {
    let explained = |identity: String, grants: Grants<'_>| Explanation {
        identity,
        publish: grants.explain(catalog, Action::Publish, topic),
        subscribe: grants.explain(catalog, Action::Subscribe, unshared(topic)),
    };
    if let Some(user) = cluster.trust().mqtt_users.get(name) {
        let grants @ Grants::BackEnd(..) = Grants::of_user(user, client_id) else {
            let problem = "devices share this login: name one of them".to_owned();
            return Err(Error::Invalid { field: "user".to_owned(), problem });
        };
        return Ok(explained("a back end".to_owned(), grants));
    }
    let name = &name.parse::<DeviceId>().map_err(|wrong| {
        let problem = format!("no MQTT user has this name, and it is no device id: {wrong}");
        Error::Invalid { field: "user".to_owned(), problem }
    })?;
    cluster.device(name).await?;
    let (named, is_isolated) = cluster.topic_tags(name).await?;
    let found = type_in_effect(catalog, named.as_deref());
    let in_effect = found.as_ref().map_or(GENERIC, |found| found.name.as_str());
    let identity = match named.filter(|named| named != in_effect) {
        Some(named) => format!("a {GENERIC} device, because no type {named} has topics"),
        None => format!("a device of the type {in_effect}"),
    };
    let identity = if name.is_child() {
        format!("{identity}, which as a child is isolated from other clients")
    } else if is_isolated {
        format!("{identity}, which the tag {} isolates from other clients", isolation::TAG)
    } else {
        identity
    };
    Ok(explained(identity, Grants::of_device(name, found.as_deref())))
}

/// The tag of a device may name a type that only labels readings, or none that exists.
pub(super) fn type_in_effect(catalog: &Catalog, name: Option<&str>) -> Option<Arc<Type>> {
    name.and_then(|name| catalog.get_with_topics(name)).or_else(|| catalog.get(GENERIC))
}

pub(super) fn is_of_hub(topic: &str) -> bool {
    topic.split('/').next() == Some("$drover")
}

/// As in mosquitto, clients may publish under `$SYS` only the state of a bridge.
fn is_statistic(topic: &str) -> bool {
    matches("$SYS/#", topic) && !matches("$SYS/broker/connection/+/state", topic)
}

fn is_private(catalog: &Catalog, filter: &str) -> bool {
    !is_of_hub(filter) && catalog.is_private(filter)
}

fn unshared(filter: &str) -> &str {
    let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    shared.map_or(filter, |(_group, filter)| filter)
}

/// The key of a user's definition that grants an action.
fn list(action: Action) -> &'static str {
    if action == Action::Publish { "publish" } else { "subscribe" }
}
