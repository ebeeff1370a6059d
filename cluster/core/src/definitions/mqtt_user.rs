//! Users of the MQTT broker: a back end with its grants, or the login that a fleet of devices shares.
//!
//! ```json
//! {"publish": ["cmnd/#"], "subscribe": ["#"], "deny": ["tele/safe/#"], "passwordHashes": ["…"]}
//! {"sharedByDevices": {"types": ["tasmota"], "ids": ["tasmota_*"], "createAtMost": 200}, "passwordHashes": ["…"]}
//! ```

use super::guard::Existing;
use super::secrets::Secret;
use super::{
    Define, Definition, Kind, Members, Properties, Spec, WrittenBy, check_room, violation,
};
use crate::access::Permission;
use crate::broker::Login;
use crate::broker::topic::{check_filter, covers, matches, overlaps};
use crate::document::{Object, Violation};
use crate::ids::stable_hash;
use crate::json::render_object;
use crate::meta::{MetaRefusal, is_legal_name};
use crate::secret::{SecretHash, Secrets};

pub const MQTT_USERS_MAX: usize = 1_000;
/// Entries of one list. Each delivery to a back end is compared with its filters.
const MQTT_USER_LIST_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MqttUser {
    /// `None`: only anonymous clients can be this user.
    pub passwords: Option<Secrets>,
    pub role: Role,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    BackEnd(TopicGrants),
    Fleet(Fleet),
}

/// The topics of a back end. Topics that no filter grants are denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicGrants {
    pub publish: Vec<String>,
    pub subscribe: Vec<String>,
    /// It overrides both other lists.
    pub deny: Vec<String>,
}

/// Devices that share one password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fleet {
    /// Names of device types; at least one.
    pub types: Vec<String>,
    /// Patterns in which `*` stands for any text. Empty: any id.
    pub ids: Vec<String>,
    pub create_at_most: u32,
}

/// The decision about a topic, with the filter that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    Granted(&'a str),
    Denied(&'a str),
    NotGranted,
}

impl Access<'_> {
    pub fn is_granted(self) -> bool {
        matches!(self, Self::Granted(_))
    }
}

impl TopicGrants {
    pub fn to_publish(&self, topic: &str) -> Access<'_> {
        let fits = |filter: &str| matches(filter, topic);
        self.decide(&self.publish, fits, fits)
    }

    pub fn to_receive(&self, topic: &str) -> Access<'_> {
        let fits = |filter: &str| matches(filter, topic);
        self.decide(&self.subscribe, fits, fits)
    }

    /// A filter is accepted if a part of it is granted, because each delivery is checked as well.
    pub fn to_subscribe(&self, filter: &str) -> Access<'_> {
        self.decide(&self.subscribe, |grant| overlaps(grant, filter), |deny| covers(deny, filter))
    }

    fn decide<'a>(
        &'a self,
        granted: &'a [String],
        grants: impl Fn(&str) -> bool,
        denies: impl Fn(&str) -> bool,
    ) -> Access<'a> {
        if let Some(filter) = self.deny.iter().find(|filter| denies(filter)) {
            return Access::Denied(filter);
        }
        let found = granted.iter().find(|filter| grants(filter));
        found.map_or(Access::NotGranted, |filter| Access::Granted(filter))
    }
}

impl Fleet {
    pub fn admits(&self, id: &str) -> bool {
        self.ids.is_empty() || self.ids.iter().any(|pattern| fits_pattern(pattern, id))
    }

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let (types, ids) = (list(&mut members, "types")?, list(&mut members, "ids")?);
        if types.is_empty() || !types.iter().all(|name| is_legal_name(name)) {
            return Err(violation("types", "list the names of one or more device types"));
        }
        let create_at_most = members.number("createAtMost", 100, 0..=10_000)?;
        members.end()?;
        Ok(Self { types, ids, create_at_most })
    }
}

fn fits_pattern(pattern: &str, id: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == id };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let inner = id.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let rest = inner.and_then(|inner| {
        middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1))
    });
    rest.is_some()
}

impl MqttUser {
    /// The key of the current password's hash and of the former one's. No API shows it.
    pub const HASHES: &'static str = "passwordHashes";
}

impl Definition {
    /// `None`: it is not a user of the broker.
    pub fn mqtt_user(&self) -> Option<&MqttUser> {
        if let Spec::MqttUser(user) = self.content.spec() { Some(user) } else { None }
    }

    /// What a session stores about this user.
    pub fn login(&self) -> Login {
        Login {
            origin: self.origin,
            etag: self.etag,
            digest: stable_hash(render_object(self.content.document()).into_bytes()),
        }
    }
}

impl Define for MqttUser {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[(Self::HASHES, Secret::Hash)],
        secrets_sent_to: &[],
        file_rank: Some(2),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let passwords = passwords(&members.texts(Self::HASHES)?)?;
        let publish = filters(&mut members, "publish")?;
        let subscribe = filters(&mut members, "subscribe")?;
        let deny = filters(&mut members, "deny")?;
        let role = match members.object("sharedByDevices")? {
            None => Role::BackEnd(TopicGrants { publish, subscribe, deny }),
            Some(fleet) if publish.is_empty() && subscribe.is_empty() && deny.is_empty() => {
                Role::Fleet(Fleet::read(fleet).map_err(|wrong| wrong.under("sharedByDevices"))?)
            }
            Some(_) => {
                let problem =
                    "devices get their topics from their types: remove publish, subscribe and deny";
                return Err(violation("sharedByDevices", problem));
            }
        };
        members.end()?;
        Ok(Self { passwords, role })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::MqttUser, name, MQTT_USERS_MAX)
    }
}

fn passwords(texts: &[String]) -> Result<Option<Secrets>, Violation> {
    let hashes: Option<Vec<_>> = texts.iter().map(|text| SecretHash::from_text(text)).collect();
    let hashes = hashes.filter(|hashes| hashes.len() <= 2);
    let problem = || violation(MqttUser::HASHES, "the hub writes this key: give a password");
    let mut hashes = hashes.ok_or_else(problem)?.into_iter();
    Ok(hashes.next().map(|current| Secrets { current, former: hashes.next() }))
}

fn list(members: &mut Members<'_>, key: &str) -> Result<Vec<String>, Violation> {
    let texts = members.texts(key)?;
    if texts.len() > MQTT_USER_LIST_MAX {
        return Err(violation(key, format!("list at most {MQTT_USER_LIST_MAX}")));
    }
    Ok(texts)
}

fn filters(members: &mut Members<'_>, key: &str) -> Result<Vec<String>, Violation> {
    let filters = list(members, key)?;
    for (index, filter) in filters.iter().enumerate() {
        check_filter(filter)
            .map_err(|wrong| violation(&format!("{key}[{index}]"), wrong.to_string()))?;
    }
    Ok(filters)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse_object;

    fn read(json: &str) -> Result<MqttUser, Violation> {
        MqttUser::read(&parse_object(json.as_bytes()).expect("it is JSON"))
    }

    #[test]
    fn a_back_end_has_what_is_granted_and_not_denied() {
        let user = read(r##"{"publish":["cmnd/#"],"subscribe":["#"],"deny":["+/safe/#"]}"##);
        let Role::BackEnd(grants) = user.expect("it is valid").role else { panic!("a fleet") };
        assert_eq!(grants.to_publish("cmnd/plug/POWER"), Access::Granted("cmnd/#"));
        assert_eq!(grants.to_publish("cmnd/safe/POWER"), Access::Denied("+/safe/#"));
        assert_eq!(grants.to_publish("tele/plug/STATE"), Access::NotGranted);
        assert_eq!(grants.to_subscribe("tele/+/STATE"), Access::Granted("#"));
        assert_eq!(grants.to_subscribe("tele/safe/+"), Access::Denied("+/safe/#"));
        assert_eq!(grants.to_receive("tele/safe/STATE"), Access::Denied("+/safe/#"));
        assert_eq!(grants.to_subscribe("$drover/#"), Access::NotGranted);
        assert_eq!(grants.to_receive("$drover/devices/a/telemetry"), Access::NotGranted);
    }

    #[test]
    fn a_star_in_a_pattern_stands_for_any_text() {
        for (pattern, id, fits) in [
            ("plug", "plug", true),
            ("plug", "plug7", false),
            ("plug*", "plug", true),
            ("plug*", "a-plug", false),
            ("*-hall", "plug-hall", true),
            ("a*a", "a", false),
            ("a*b*c*d", "a-b-c-d", true),
            ("a*b*c*d", "a-c-b-d", false),
        ] {
            assert_eq!(fits_pattern(pattern, id), fits, "{pattern} {id}");
        }
    }

    #[test]
    fn mistakes_name_their_key() {
        for (json, key) in [
            (r#"{"publish":["a","a/#/b"]}"#, "publish[1]"),
            (r#"{"password":"in the clear"}"#, "password"),
            (r#"{"passwordHashes":["x"]}"#, "passwordHashes"),
            (r#"{"sharedByDevices":{}}"#, "sharedByDevices.types"),
            (r#"{"sharedByDevices":{"types":["a"]},"deny":["a"]}"#, "sharedByDevices"),
            (r#"{"sharedByDevices":{"types":["a"],"id":[]}}"#, "sharedByDevices.id"),
        ] {
            assert_eq!(read(json).expect_err(json).path, key);
        }
    }
}
