//! Identity providers: servers of OpenID Connect at which people sign in, and the rights that their groups grant.
//!
//! ```json
//! {"issuer": "https://id.example", "clientId": "drover", "clientSecret": "…",
//!  "groups": [{"group": "hub-admins", "role": "administrator"},
//!             {"group": "north-shift", "role": "operator", "scope": "tags.site = 'north'"}]}
//! ```

use super::secrets::Secret;
use super::{
    Define, Definition, Existing, Kind, Members, Properties, Rights, Spec, WrittenBy, check_room,
    violation,
};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::meta::MetaRefusal;

/// Each has a button on the sign-in page.
const IDENTITY_PROVIDERS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityProvider {
    /// What the sign-in page calls it. `None`: the name of the definition.
    pub label: Option<String>,
    /// The URL that its ID tokens have as `iss`.
    pub issuer: String,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// PEM certificates that are trusted besides the system's.
    pub ca: Option<String>,
    /// The scopes of OAuth that are requested besides `openid`. Empty: the usual ones.
    pub request_scopes: Vec<String>,
    /// The claim that lists a person's groups. Dots lead into objects.
    pub groups_claim: String,
    /// The longest life of a session. A change of groups at the provider counts from the next sign-in.
    pub session_lifetime_s: u32,
    groups: Vec<(String, Rights)>,
}

impl IdentityProvider {
    /// The rights of the first entry that names one of these groups. The entry `*` applies to everyone.
    pub fn rights(&self, groups: &[&str]) -> Option<&Rights> {
        let applies = |group: &str| group == "*" || groups.contains(&group);
        self.groups.iter().find(|(group, _)| applies(group)).map(|(_, rights)| rights)
    }

    /// Whether a person's groups can change their rights.
    pub fn needs_groups(&self) -> bool {
        self.groups.iter().any(|(group, _)| group != "*")
    }

    /// Whether secrets and tokens may be sent to this URL: it has TLS, or names this machine.
    pub fn is_safe_url(url: &str) -> bool {
        let host = url.strip_prefix("http://").and_then(|rest| rest.split('/').next());
        let host = host.map(|host| host.trim_end_matches(|it: char| it.is_ascii_digit()));
        url.starts_with("https://")
            || host.is_some_and(|host| ["localhost:", "127.0.0.1:", "[::1]:"].contains(&host))
    }
}

impl Define for IdentityProvider {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[("clientSecret", Secret::Given)],
        secrets_sent_to: &["issuer"],
        skips_unchanged: false,
        file_rank: Some(4),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let issuer = members.text("issuer")?.filter(|url| Self::is_safe_url(url));
        let advice = "give the provider's URL, with https:// and without /.well-known/…";
        let issuer = issuer.ok_or_else(|| violation("issuer", advice))?;
        let client_id = members.text("clientId")?.filter(|id| !id.is_empty());
        let advice = "give the id under which the hub is registered at the provider";
        let client_id = client_id.ok_or_else(|| violation("clientId", advice))?;
        let groups = members.list("groups")?.iter().enumerate().map(|(index, entry)| {
            group(entry).map_err(|wrong| wrong.under(&format!("groups[{index}]")))
        });
        let provider = Self {
            groups: groups.collect::<Result<_, _>>()?,
            label: members.text("label")?.map(str::to_owned),
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            client_secret: members.text("clientSecret")?.map(str::to_owned),
            ca: members.text("ca")?.map(str::to_owned),
            request_scopes: members.texts("requestScopes")?,
            groups_claim: members.text("groupsClaim")?.unwrap_or("groups").to_owned(),
            session_lifetime_s: members.duration("sessionLifetime", 43_200, 3_600..=604_800)?,
        };
        members.end()?;
        if provider.groups.is_empty() {
            return Err(violation("groups", "map at least one group to a role"));
        }
        Ok(provider)
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::IdentityProvider, name, IDENTITY_PROVIDERS_MAX)
    }
}

fn group(entry: &Value) -> Result<(String, Rights), Violation> {
    let unnamed = || violation("group", "give the group's name as the provider sends it, or *");
    let Value::Object(entry) = entry else { return Err(unnamed()) };
    let mut members = Members::given(entry);
    let name = members.text("group")?.filter(|name| !name.is_empty()).ok_or_else(unnamed)?;
    let rights = Rights::take(&mut members)?;
    members.end()?;
    Ok((name.to_owned(), rights))
}

impl Definition {
    /// `None`: it is not an identity provider.
    pub fn identity_provider(&self) -> Option<&IdentityProvider> {
        if let Spec::IdentityProvider(it) = self.content.spec() { Some(it) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::UserRole;
    use crate::definitions::fixtures::{assert_room, parsed, stored};
    use crate::json::parse_object;

    fn read(issuer: &str, groups: &str) -> Result<IdentityProvider, Violation> {
        let json = format!(r#"{{"issuer":"{issuer}","clientId":"hub","groups":[{groups}]}}"#);
        IdentityProvider::read(&parse_object(json.as_bytes()).expect("it is JSON"))
    }

    #[test]
    fn the_first_entry_that_applies_decides() {
        let named = r#"{"group":"it","role":"engineer"},{"group":"shift","role":"operator"}"#;
        let role = |entries: &str, groups: &[&str]| {
            read("https://id", entries).expect("valid").rights(groups).map(|it| it.role)
        };
        assert_eq!(role(named, &["shift", "it"]), Some(UserRole::Engineer));
        assert_eq!(role(named, &["Shift", "*"]), None);
        let open = format!(r#"{named},{{"group":"*","role":"viewer"}}"#);
        assert_eq!(role(&open, &[]), Some(UserRole::Viewer));
    }

    #[test]
    fn a_provider_needs_tls_unless_it_is_on_this_machine() {
        let group = r#"{"group":"it","role":"viewer"}"#;
        for issuer in ["https://id.example/realms/a", "http://localhost:9000/a", "http://[::1]:1"] {
            read(issuer, group).expect(issuer);
        }
        for issuer in ["http://id.example", "http://localhost:1@evil", "http://localhost.evil:1"] {
            assert_eq!(read(issuer, group).expect_err(issuer).path, "issuer");
        }
        assert_eq!(read("https://id", "").expect_err("no group").path, "groups");
        let wrong = read("https://id", r#"{"group":"it"}"#).expect_err("no role");
        assert_eq!(wrong.path, "groups[0].role");
    }

    #[test]
    fn a_hub_has_up_to_8_providers_and_asks_for_groups_only_if_they_count() {
        let of = |group| {
            let groups = json!([{"group": group, "role": "viewer"}]);
            parsed(json!({"issuer": "https://id", "clientId": "hub", "groups": groups}))
        };
        let needs = |group| {
            let provider = stored(Kind::IdentityProvider, "a", &of(group));
            provider.identity_provider().map(IdentityProvider::needs_groups)
        };
        assert_eq!(["it", "*"].map(needs), [Some(true), Some(false)]);
        assert_room(Kind::IdentityProvider, [&of("*"); 2], 8);
    }
}
