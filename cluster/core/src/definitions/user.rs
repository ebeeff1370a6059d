//! Users: people with a role. A local user has a password, and the others sign in at an identity provider.
//!
//! ```json
//! {"role": "operator", "fullName": "Ada Byron", "scope": "tags.site = 'north'", "passwordHash": "$argon2id$…"}
//! {"role": "viewer", "timeZone": "Europe/Berlin", "startDashboard": "trucks"}
//! {"role": "engineer", "deviceKeys": true, "provider": "company", "subject": "https://id.example 248289761001"}
//! ```

use std::collections::BTreeSet;

use super::secrets::Secret;
use super::{
    Define, Definition, Existing, Kind, Members, Properties, Scope, Spec, WrittenBy, check_room,
    violation,
};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::documents::{members, text};
use crate::meta::{MetaRefusal, is_legal_name, split_key};
use crate::named::named;

/// With all their sessions, users take a fifth of the definitions that a cluster may have.
const USERS_MAX: usize = 1_000;
/// Maximum length of a user's name, and of the full name.
const USER_NAME_CHARACTERS_MAX: usize = 64;

named! {
    /// Each role may do all that the roles before it may.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum UserRole {
        /// Sees devices, readings, alarms, rules and dashboards.
        Viewer = "viewer",
        /// Handles alarms, sends commands, calls methods and changes setpoints.
        Operator = "operator",
        /// Changes devices, types, rules, dashboards, jobs and firmware.
        Engineer = "engineer",
        /// Manages users, policies, routes and the cluster.
        Administrator = "administrator",
    }
}

impl UserRole {
    pub fn permissions(self) -> BTreeSet<Permission> {
        use Permission::{
            ClusterAdmin, RegistryWrite, ServiceConnect, ServiceOperate, ServiceRead,
        };
        match self {
            Self::Viewer => [ServiceRead].into(),
            Self::Operator => [ServiceOperate].into(),
            Self::Engineer => [ServiceConnect, RegistryWrite].into(),
            Self::Administrator => [ServiceConnect, RegistryWrite, ClusterAdmin].into(),
        }
    }
}

/// What a user may do, or what a group of an identity provider grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    pub role: UserRole,
    /// `None`: the whole fleet.
    pub scope: Option<Scope>,
    /// Whether answers may contain the keys of devices. Always true for an administrator, who can read every policy's key.
    pub sees_keys: bool,
}

impl Rights {
    pub(super) fn take(members: &mut Members<'_>) -> Result<Self, Violation> {
        let role = members.text("role")?.and_then(UserRole::from_name).ok_or_else(|| {
            violation(
                "role",
                format!("use one of {}", UserRole::ALL.map(UserRole::name).join(", ")),
            )
        })?;
        let sees_keys = members.flag("deviceKeys", false)? || role == UserRole::Administrator;
        Ok(Self { role, scope: Scope::take(members, &role.permissions())?, sees_keys })
    }

    /// The members of a user's document that grant these rights.
    pub fn document(&self) -> Object {
        let role = text(self.role.name());
        let mut document = members([("role", role), ("deviceKeys", Value::Bool(self.sees_keys))]);
        document.extend(self.scope.as_ref().map(Scope::member));
        document
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub rights: Rights,
    /// Empty if it is not known.
    pub full_name: String,
    pub is_disabled: bool,
    /// Argon2id in the PHC string format. `None`: no password signs this user in.
    pub password_hash: Option<String>,
    /// The name of the identity provider. `None` for a local user.
    pub provider: Option<String>,
    /// The issuer and the subject of the user's ID tokens, with a space between them. Empty for a local user.
    pub subject: String,
    /// An IANA name. `None`: the zone of the hub.
    pub time_zone: Option<String>,
    /// The dashboard that the console opens first. It may have been deleted since.
    pub start_dashboard: Option<String>,
    /// See [`Definition::user_stamp`].
    stamp: Option<String>,
}

impl User {
    /// The key of the password's hash. No API shows it.
    pub const HASH: &'static str = "passwordHash";
    /// The key of the stamp that open sessions have. Only [`Self::keep_sessions`] writes it, and no API shows it.
    const STAMP: &'static str = "sessionStamp";
    /// The keys that users may set for themselves. They grant nothing.
    pub const PREFERENCES: [&'static str; 2] = ["timeZone", "startDashboard"];

    /// Prepares a document to replace `known`. The user's sessions continue if at most the preferences differ, and end otherwise.
    /// Returns whether they continue.
    pub fn keep_sessions(document: &mut Object, known: Option<&Definition>) -> bool {
        document.remove(Self::STAMP);
        let account =
            |user: Self| Self { time_zone: None, start_dashboard: None, stamp: None, ..user };
        let Ok(new) = Self::read(document).map(account) else { return false };
        let same = known.filter(|known| known.user().cloned().map(account).as_ref() == Some(&new));
        document.extend(same.map(|known| (Self::STAMP.to_owned(), text(known.user_stamp()))));
        same.is_some()
    }

    /// Gives a document the stored preferences that it does not mention.
    pub fn keep_preferences(document: &mut Object, stored: &Object) {
        for key in Self::PREFERENCES {
            if let Some(value) = stored.get(key) {
                document.entry(key.to_owned()).or_insert_with(|| value.clone());
            }
        }
    }

    /// Whether a user may have this name: 1 to 64 lower-case letters, digits, `-`, `.`, `_`, `@`.
    pub fn is_legal_name(name: &str) -> bool {
        (1..=USER_NAME_CHARACTERS_MAX).contains(&name.len()) && name.chars().all(is_name_character)
    }

    /// The legal name that is closest to a name from an identity provider.
    pub fn legal_name(given: &str) -> String {
        let letters = given.chars().map(|letter| letter.to_ascii_lowercase());
        let letters = letters.map(|letter| if is_name_character(letter) { letter } else { '-' });
        letters.take(USER_NAME_CHARACTERS_MAX).collect()
    }

    /// The legal full name that is closest to this text.
    pub fn legal_full_name(given: &str) -> String {
        given.chars().filter(|it| !it.is_control()).take(USER_NAME_CHARACTERS_MAX).collect()
    }

    fn administers(&self) -> bool {
        self.rights.role == UserRole::Administrator && !self.is_disabled
    }
}

fn is_name_character(letter: char) -> bool {
    letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-._@".contains(letter)
}

impl Define for User {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[(Self::HASH, Secret::Hash), (Self::STAMP, Secret::Hash)],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(4),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let user = Self {
            rights: Rights::take(&mut members)?,
            full_name: members.text("fullName")?.unwrap_or_default().to_owned(),
            is_disabled: members.flag("disabled", false)?,
            password_hash: members.text(Self::HASH)?.map(str::to_owned),
            provider: members.text("provider")?.map(str::to_owned),
            subject: members.text("subject")?.unwrap_or_default().to_owned(),
            time_zone: members.text("timeZone")?.map(str::to_owned),
            start_dashboard: members.text("startDashboard")?.map(str::to_owned),
            stamp: members.text(Self::STAMP)?.map(str::to_owned),
        };
        members.end()?;
        if user
            .start_dashboard
            .as_deref()
            .is_some_and(|dashboard| !is_legal_name(split_key(dashboard).0))
        {
            return Err(violation("startDashboard", "give the name of a dashboard"));
        }
        if user.full_name != Self::legal_full_name(&user.full_name) {
            let advice = format!("use at most {USER_NAME_CHARACTERS_MAX} characters, on one line");
            return Err(violation("fullName", advice));
        }
        if user.provider.is_some() && user.password_hash.is_some() {
            return Err(violation("provider", "a user of an identity provider has no password"));
        }
        Ok(user)
    }

    fn check_name(name: &str) -> Result<(), MetaRefusal> {
        if Self::is_legal_name(name) {
            return Ok(());
        }
        Err(wrong_name("use 1 to 64 lower-case letters, digits, - . _ @"))
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::User, name, USERS_MAX)?;
        let Some(stored) = all.get(Kind::User, name).and_then(Definition::user) else {
            // Histories show the names of users and of policies in the same place.
            let is_taken = all.of_kind(Kind::Policy).any(|it| it.name.eq_ignore_ascii_case(name));
            let advice = "an access policy has this name: use another one";
            return if is_taken { Err(wrong_name(advice)) } else { Ok(()) };
        };
        // A person who has left the provider's group of administrators loses the role, even as the last one.
        let follows_provider =
            stored.provider.is_some() && self.provider.is_some() && !self.is_disabled;
        if self.administers() || follows_provider { Ok(()) } else { Self::dismiss(name, all) }
    }

    /// Refuses to delete, disable or demote the last administrator.
    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let administers = |it: &&Definition| it.user().is_some_and(Self::administers);
        let mut administrators = all.of_kind(Kind::User).filter(administers);
        let is_first = administrators.next().is_some_and(|first| first.name == name);
        if is_first && administrators.next().is_none() {
            return Err(MetaRefusal::LastAdministratorUser { name: name.to_owned() });
        }
        Ok(())
    }
}

fn wrong_name(advice: &str) -> MetaRefusal {
    MetaRefusal::InvalidDefinition { path: "name".to_owned(), problem: advice.to_owned() }
}

impl Definition {
    /// `None`: it is not a user.
    pub fn user(&self) -> Option<&User> {
        if let Spec::User(user) = self.content.spec() { Some(user) } else { None }
    }

    /// The `ETag` of the last version of a user that changed more than the preferences. A session is valid while this stays.
    pub fn user_stamp(&self) -> String {
        self.user().and_then(|user| user.stamp.clone()).unwrap_or_else(|| self.etag.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::{assert_room, json};
    use crate::definitions::{All, Change, admit, admit_and_apply, apply};
    use crate::device::Condition;
    use crate::ids::{Etag, LogTime};
    use crate::testing::{define, object};

    const ADMINISTRATOR: &str = "{role:administrator}";
    /// Deleting, disabling and demoting.
    const REMOVALS: [Option<&str>; 3] =
        [None, Some("{role:administrator,disabled:true}"), Some("{role:engineer}")];

    fn change(name: &str, document: Option<&str>) -> Change {
        let (name, document) = (name.to_owned(), document.map(object));
        Change { kind: Kind::User, name, if_match: Condition::Any, document }
    }

    fn users(users: &[(&str, &str)]) -> All {
        let mut all = All::new();
        for (name, document) in users {
            define(&mut all, Kind::User, name, object(document)).expect("legal");
        }
        all
    }

    #[test]
    fn the_last_administrator_is_not_deleted_disabled_or_demoted() {
        let all = users(&[("ada", ADMINISTRATOR), ("bob", "{role:administrator,disabled:true}")]);
        for removal in REMOVALS {
            let refusal = MetaRefusal::LastAdministratorUser { name: "ada".to_owned() };
            assert_eq!(admit(&all, &change("ada", removal)), Err(refusal));
            admit(&all, &change("bob", removal)).expect("he is disabled already");
        }
    }

    #[test]
    fn of_two_administrators_who_remove_each_other_at_once_one_stays() {
        for removal in REMOVALS {
            let mut all = users(&[("ada", ADMINISTRATOR), ("bob", ADMINISTRATOR)]);
            let second = change("bob", removal);
            let guard = admit(&all, &second).expect("it is legal alone");
            let first = change("ada", removal);
            let made = admit_and_apply(&all, &first, Etag::new(98), LogTime::new(1));
            match made.expect("the first wins") {
                Some(made) => all.insert((Kind::User, first.name), made.into()),
                None => all.remove(&(Kind::User, first.name)),
            };
            let applied = apply(&all, &second, &guard, Etag::new(99), LogTime::new(1));
            assert_eq!(applied, Ok(Err(MetaRefusal::DefinitionsBusy)), "{removal:?}");
            admit(&all, &second).expect_err("the leader checks it again");
        }
    }

    #[test]
    fn a_provider_demotes_even_the_last_administrator() {
        let all = users(&[("ada", "{role:administrator,provider:company}")]);
        admit(&all, &change("ada", Some("{role:viewer,provider:company}"))).expect("legal");
        let disabled = "{role:administrator,provider:company,disabled:true}";
        admit(&all, &change("ada", Some(disabled))).expect_err("the last one");
        admit(&all, &change("ada", Some("{role:viewer}"))).expect_err("not by the provider");
        let all = users(&[("ada", ADMINISTRATOR)]);
        admit(&all, &change("ada", Some("{role:viewer,provider:company}")))
            .expect_err("a local one");
    }

    #[test]
    fn only_a_change_of_preferences_keeps_the_sessions_of_a_user() {
        let mut all = All::new();
        for (etag, document, stamp) in [
            (1, "{role:viewer}", "1"),
            (2, "{role:viewer,timeZone:UTC}", "1"),
            (3, "{role:viewer,startDashboard:trucks@1f0c9a42}", "1"),
            (4, "{role:viewer,disabled:true}", "4"),
            (5, "{role:viewer}", "5"),
            (6, "{role:operator,sessionStamp:forged}", "6"),
            (7, "{role:operator,passwordHash:x}", "7"),
        ] {
            let (key, mut document) = ((Kind::User, "ada".to_owned()), object(document));
            let is_kept = User::keep_sessions(&mut document, all.get(&key).map(|known| &**known));
            assert_eq!(is_kept, stamp != etag.to_string());
            let put = Change { document: Some(document), ..change("ada", None) };
            let made = admit_and_apply(&all, &put, Etag::new(etag), LogTime::new(1));
            let made = made.expect("legal").expect("it is there");
            assert_eq!(made.user_stamp(), stamp, "{etag}");
            all.insert(key, made.into());
        }
    }

    #[test]
    fn mistakes_name_their_key() {
        for (name, document, key) in [
            ("Ada", "{role:viewer}", "name"),
            (&"a".repeat(65), "{role:viewer}", "name"),
            ("ada", "{role:viewer,fullName:a\nb}", "fullName"),
            ("ada", "{}", "role"),
            ("ada", "{role:boss}", "role"),
            ("ada", "{role:viewer,startDashboard:a/b}", "startDashboard"),
            ("ada", "{role:administrator,scope:x}", "scope"),
            ("ada", "{role:viewer,password:clear}", "password"),
            ("ada", "{role:viewer,provider:company,passwordHash:x}", "provider"),
        ] {
            let refusal = admit(&All::new(), &change(name, Some(document))).expect_err(document);
            assert!(refusal.to_string().starts_with(key), "{refusal}");
        }
        assert_eq!(User::legal_name("Jörg (IT)@Plant.example"), "j-rg--it-@plant.example");
        assert_eq!(User::legal_name(&"7".repeat(65)), "7".repeat(64));
        assert_eq!(User::legal_full_name(&"ä\n".repeat(65)), "ä".repeat(64));
    }

    #[test]
    fn an_administrator_sees_keys_and_others_only_if_that_is_granted() {
        for (given, written) in [
            ("{role:viewer,scope:tags.a = 1}", "{role:viewer,deviceKeys:false,scope:tags.a = 1}"),
            ("{role:viewer,deviceKeys:true}", "{role:viewer,deviceKeys:true}"),
            (ADMINISTRATOR, "{role:administrator,deviceKeys:true}"),
        ] {
            assert_eq!(User::read(&object(given)).expect(given).rights.document(), object(written));
        }
        let names = |role: UserRole| {
            role.permissions().into_iter().map(Permission::name).collect::<BTreeSet<_>>()
        };
        let expected: [BTreeSet<_>; 4] = [
            ["service-read"].into(),
            ["service-operate"].into(),
            ["service-connect", "registry-write"].into(),
            ["service-connect", "registry-write", "cluster-admin"].into(),
        ];
        assert_eq!(UserRole::ALL.map(names), expected);
    }

    #[test]
    fn a_put_keeps_the_preferences_that_it_does_not_mention() {
        let mut document = object("{timeZone:null}");
        User::keep_preferences(
            &mut document,
            &object("{timeZone:UTC,startDashboard:b,disabled:true}"),
        );
        assert_eq!(document, object("{timeZone:null,startDashboard:b}"));
    }

    #[test]
    fn a_hub_has_at_most_1000_users() {
        assert_room(Kind::User, [&json(r#"{"role":"viewer"}"#); 2], 1_000);
    }
}
