//! Users of the MQTT broker: a back end with its grants, or the login that a fleet of devices shares.
//!
//! ```json
//! {"publish": ["cmnd/#"], "subscribe": ["#"], "deny": ["tele/safe/#"], "passwordHashes": ["…"]}
//! {"patterns": {"publish": ["sensors/%u/#"]}, "acceptAnyFilter": true, "devicesInTopics": {"types": ["sensors"]}}
//! {"sharedByDevices": {"types": ["tasmota"], "ids": ["tasmota_*"], "createAtMost": 200}, "passwordHashes": ["…"]}
//! ```

use super::guard::Existing;
use super::secrets::Secret;
use super::{
    Define, Definition, Kind, Members, Properties, Spec, WrittenBy, check_room, violation,
};
use crate::access::Permission;
use crate::broker::topic::{
    TOPIC_BYTES_MAX, check_filter, covers, has_wildcard, matches, overlaps,
};
use crate::broker::{Login, Text};
use crate::document::{Object, Violation};
use crate::ids::{DeviceId, stable_hash};
use crate::json::render_object;
use crate::meta::{MetaRefusal, is_legal_name};
use crate::secret::{SecretHash, Secrets};

pub const MQTT_USERS_MAX: usize = 10_000;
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
    BackEnd(Box<BackEnd>),
    Fleet(Fleet),
}

/// A login whose clients have no twins. Topics that no filter grants are denied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackEnd {
    pub topics: TopicGrants,
    /// Filters with `%u` and `%c`. As in mosquitto, they decide only if `topics` neither denies nor grants.
    pub patterns: TopicGrants,
    /// A SUBSCRIBE succeeds without a grant, as in mosquitto. Deliveries still need one.
    pub accepts_any_filter: bool,
    /// The devices that get the messages on their topics as telemetry.
    pub devices_in_topics: Option<Fleet>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicGrants {
    pub publish: Vec<String>,
    pub subscribe: Vec<String>,
    /// It overrides both other lists.
    pub deny: Vec<String>,
}

/// The devices that a user may create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fleet {
    /// Names of device types; at least one.
    pub types: Vec<String>,
    /// Patterns in which `*` stands for any text. Empty: any id.
    pub ids: Vec<String>,
    pub create_at_most: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicAction {
    Publish,
    /// A filter is granted if a part of it is, because each delivery is checked as well.
    Subscribe,
    Receive,
}

/// The values of `%u` and `%c`.
#[derive(Debug, Clone, Copy)]
pub struct ClientNames<'a> {
    pub user: &'a str,
    pub client_id: &'a str,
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

impl BackEnd {
    pub fn access(&self, action: TopicAction, topic: &str, names: ClientNames<'_>) -> Access<'_> {
        match self.topics.decide(action, topic, None) {
            Access::NotGranted if names.fit_patterns() => {
                self.patterns.decide(action, topic, Some(names))
            }
            decided @ (Access::Granted(_) | Access::Denied(_) | Access::NotGranted) => decided,
        }
    }

    fn take(members: &mut Members<'_>) -> Result<Self, Violation> {
        Ok(Self {
            topics: TopicGrants::take(members)?,
            patterns: nested(members, "patterns", TopicGrants::read)?.unwrap_or_default(),
            accepts_any_filter: members.flag(MqttUser::ACCEPT_ANY_FILTER, false)?,
            devices_in_topics: nested(members, MqttUser::DEVICES_IN_TOPICS, Fleet::read)?,
        })
    }
}

impl TopicGrants {
    /// With `names`, the filters are patterns.
    fn decide(
        &self,
        action: TopicAction,
        topic: &str,
        names: Option<ClientNames<'_>>,
    ) -> Access<'_> {
        let fits = |filter: &str, test: fn(&str, &str) -> bool| match names {
            None => test(filter, topic),
            Some(names) => test(&names.fill(filter), topic),
        };
        if let Some(filter) = self.deny.iter().find(|filter| fits(filter, covers)) {
            return Access::Denied(filter);
        }
        let grants = |filter: &str, test: fn(&str, &str) -> bool| {
            fits(filter, test) && names.is_none_or(|names| names.may_grant(filter))
        };
        let found = match action {
            TopicAction::Publish => self.publish.iter().find(|filter| grants(filter, matches)),
            TopicAction::Subscribe => self.subscribe.iter().find(|filter| grants(filter, overlaps)),
            TopicAction::Receive => self.subscribe.iter().find(|filter| grants(filter, matches)),
        };
        found.map_or(Access::NotGranted, |filter| Access::Granted(filter))
    }

    fn take(members: &mut Members<'_>) -> Result<Self, Violation> {
        Ok(Self {
            publish: filters(members, "publish")?,
            subscribe: filters(members, "subscribe")?,
            deny: filters(members, "deny")?,
        })
    }

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let grants = Self::take(&mut members)?;
        members.end().map(|()| grants)
    }
}

impl ClientNames<'_> {
    /// A wildcard in a name would widen a pattern (S-2).
    fn fit_patterns(self) -> bool {
        let fits = |name: &str| name.len() <= TOPIC_BYTES_MAX && !has_wildcard(name);
        fits(self.user) && fits(self.client_id)
    }

    /// No grant lets a name spell a first level with `$`, such as that of the hub's own topics. A denial does.
    fn may_grant(self, pattern: &str) -> bool {
        let filled = self.fill(pattern);
        !filled.starts_with('$') || filled.split('/').next() == pattern.split('/').next()
    }

    /// The filter of a pattern.
    fn fill(self, pattern: &str) -> String {
        let mut parts = pattern.split('%');
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            filled.extend(match (part.strip_prefix('u'), part.strip_prefix('c')) {
                (Some(rest), _) => [self.user, rest],
                (None, Some(rest)) => [self.client_id, rest],
                (None, None) => ["%", part],
            });
        }
        filled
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
    /// In a put, this key gives a hash from mosquitto's password file in the place of a password.
    pub const IMPORTED_HASH: &'static str = "importedHash";
    pub const ACCEPT_ANY_FILTER: &'static str = "acceptAnyFilter";
    pub const DEVICES_IN_TOPICS: &'static str = "devicesInTopics";
}

impl Definition {
    /// `None`: it is not a user of the broker.
    pub fn mqtt_user(&self) -> Option<&MqttUser> {
        if let Spec::MqttUser(user) = self.content.spec() { Some(user) } else { None }
    }

    /// `None`: it is not a back end whose topics name devices.
    pub fn devices_in_topics(&self) -> Option<&Fleet> {
        match &self.mqtt_user()?.role {
            Role::BackEnd(back_end) => back_end.devices_in_topics.as_ref(),
            Role::Fleet(_) => None,
        }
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
        skips_unchanged: true,
        file_rank: Some(2),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let passwords = passwords(&members.texts(Self::HASHES)?)?;
        let back_end = BackEnd::take(&mut members)?;
        let role = match nested(&mut members, "sharedByDevices", Fleet::read)? {
            None => Role::BackEnd(Box::new(back_end)),
            Some(fleet) if back_end == BackEnd::default() => Role::Fleet(fleet),
            Some(_) => {
                let problem = "devices get their topics from their types: remove publish, subscribe, deny \
                    and the other keys of a back end";
                return Err(violation("sharedByDevices", problem));
            }
        };
        members.end()?;
        Ok(Self { passwords, role })
    }

    /// The ids of sessions contain the name, and must give it back.
    fn check_name(name: &str) -> Result<(), MetaRefusal> {
        let is_text = !name.is_empty() && name.trim() == name && Text::new(name).is_some();
        if is_text && DeviceId::client(name, "").client_names().is_some_and(|it| it.0 == name) {
            return Ok(());
        }
        let problem = "use 1 to 128 bytes, without control characters and without spaces at the ends; \
            a byte that device ids do not allow counts as three";
        Err(MetaRefusal::InvalidDefinition { path: "name".to_owned(), problem: problem.to_owned() })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::MqttUser, name, MQTT_USERS_MAX)
    }
}

fn nested<T>(
    members: &mut Members<'_>,
    key: &str,
    read: fn(&Object) -> Result<T, Violation>,
) -> Result<Option<T>, Violation> {
    members.object(key)?.map(read).transpose().map_err(|wrong| wrong.under(key))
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
    use super::TopicAction::{Publish, Receive, Subscribe};
    use super::*;
    use crate::definitions::fixtures::{assert_room, definition, json};
    use crate::json::parse_object;

    fn read(json: &str) -> Result<MqttUser, Violation> {
        MqttUser::read(&parse_object(json.as_bytes()).expect("it is JSON"))
    }

    fn back_end(json: &str) -> BackEnd {
        let Role::BackEnd(back_end) = read(json).expect("it is valid").role else {
            panic!("a fleet")
        };
        *back_end
    }

    #[test]
    fn a_back_end_has_what_is_granted_and_not_denied() {
        let user = back_end(r##"{"publish":["cmnd/#"],"subscribe":["#"],"deny":["+/safe/#"]}"##);
        let names = ClientNames { user: "home", client_id: "one" };
        for (action, topic, expected) in [
            (Publish, "cmnd/plug/POWER", Access::Granted("cmnd/#")),
            (Publish, "cmnd/safe/POWER", Access::Denied("+/safe/#")),
            (Publish, "tele/plug/STATE", Access::NotGranted),
            (Subscribe, "tele/+/STATE", Access::Granted("#")),
            (Subscribe, "tele/safe/+", Access::Denied("+/safe/#")),
            (Receive, "tele/safe/STATE", Access::Denied("+/safe/#")),
            (Subscribe, "$drover/#", Access::NotGranted),
            (Receive, "$drover/devices/a/telemetry", Access::NotGranted),
        ] {
            assert_eq!(user.access(action, topic, names), expected, "{topic}");
        }
    }

    #[test]
    fn patterns_come_after_the_own_filters_and_no_name_widens_them() {
        let user = back_end(
            r#"{"publish":["a/open"],"deny":["a/shut"],"patterns":
                {"publish":["%c/#","by/%u-%c/9%","$%c/#","$SYS/%c","$x/#"],"deny":["+/open","%c/own"]}}"#,
        );
        for (name, client_id, topic, is_granted) in [
            ("ada", "a", "a/x", true),
            ("ada", "a", "b/x", false),
            ("ada", "a", "a/open", true),
            ("ada", "b", "b/open", false),
            ("ada", "a", "a/shut", false),
            ("%c/x", "%u", "by/%c/x-%u/9%", true),
            ("ada", "+", "b/x", false),
            ("ada", "+", "a/open", true),
            ("a#", "a", "a/x", false),
            ("ada", "$drover", "$drover/devices/pump/send", false),
            ("ada", "drover", "$drover/devices/pump/send", false),
            ("ada", "a", "$SYS/a", true),
            ("ada", "$x", "$x/other", true),
            ("ada", "$x", "$x/own", false),
        ] {
            let access = user.access(Publish, topic, ClientNames { user: name, client_id });
            assert_eq!(access.is_granted(), is_granted, "{name} {client_id} {topic}");
        }
    }

    #[test]
    fn a_name_is_any_text_that_the_id_of_a_session_can_hold() {
        for name in ["ada@example.com", "hall 1/pump", "o'neil~%41", "Küche", &"a".repeat(128)] {
            assert_eq!(MqttUser::check_name(name), Ok(()), "{name}");
        }
        for name in ["", " ada", "a\0b", "a\nb", &"a".repeat(129), &"/".repeat(43)] {
            MqttUser::check_name(name).expect_err(name);
        }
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
            (r#"{"patterns":{"deny":["%u#"]}}"#, "patterns.deny[0]"),
            (r#"{"patterns":{"read":[]}}"#, "patterns.read"),
            (r#"{"devicesInTopics":{}}"#, "devicesInTopics.types"),
            (r#"{"sharedByDevices":{}}"#, "sharedByDevices.types"),
            (r#"{"sharedByDevices":{"types":["a"]},"deny":["a"]}"#, "sharedByDevices"),
            (r#"{"sharedByDevices":{"types":["a"],"id":[]}}"#, "sharedByDevices.id"),
        ] {
            assert_eq!(read(json).expect_err(json).path, key);
        }
    }

    #[test]
    fn a_fleet_admits_the_ids_of_its_patterns_or_all() {
        let text = r#"{"devicesInTopics":{"types":["a"],"ids":["plug*","fan"]}}"#;
        let user = definition(Kind::MqttUser, "home", text);
        let fleet = user.devices_in_topics().expect("a fleet");
        assert_eq!(["plug7", "fan", "pump"].map(|id| fleet.admits(id)), [true, true, false]);
        let any = Fleet { types: vec!["a".to_owned()], ids: Vec::new(), create_at_most: 100 };
        assert!(any.admits("pump"));
        let shared = read(r#"{"sharedByDevices":{"types":["a"]}}"#);
        assert_eq!(shared, Ok(MqttUser { passwords: None, role: Role::Fleet(any) }));
    }

    #[test]
    fn a_user_has_two_passwords_and_256_filters_and_a_hub_10_000_users() {
        let Secrets { current, former } =
            read(r#"{"passwordHashes":["$new","$old"]}"#).unwrap().passwords.unwrap();
        assert_eq!([current.to_text(), former.unwrap().to_text()], ["$new", "$old"]);
        read(r#"{"passwordHashes":["$a","$b","$c"]}"#).expect_err("three");
        let is_legal = |count| read(&format!(r#"{{"deny":{:?}}}"#, vec!["a"; count])).is_ok();
        assert_eq!([256, 257].map(is_legal), [true, false]);
        assert_room(Kind::MqttUser, [&json("{}"); 2], 10_000);
    }

    #[test]
    fn the_digest_of_a_login_changes_only_with_the_document() {
        let login = |text| definition(Kind::MqttUser, "home", text).login();
        assert_eq!(login("{}"), login("{ }"));
        assert_ne!(login("{}").digest, login(r#"{"deny":["a"]}"#).digest);
    }
}
