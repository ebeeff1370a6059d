//! Allocation: the hubs that devices can be assigned to, and how an enrollment chooses among them.
//!
//! A [`LinkedHub`] is named by the host name that its devices are told.
//!
//! ```json
//! {"connectionString": "HostName=…;SharedAccessKeyName=…;SharedAccessKey=…", "allocationWeight": 2}
//! ```

use super::secrets::Secret;
use super::{
    Define, Definition, Existing, Kind, Members, Password, Properties, Spec, WrittenBy, enrollment,
    violation,
};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::meta::MetaRefusal;

/// Limit of linked hubs per cluster, as in Azure.
pub const LINKED_HUBS_MAX: usize = 50;
/// The longest host name (RFC 1035), with a port.
const HOST_BYTES_MAX: usize = 253 + 6;

/// A hub that devices can be assigned to: another Drover, or an Azure IoT Hub.
#[derive(Debug, Clone, PartialEq)]
pub struct LinkedHub {
    /// Opens its REST API for back ends. `None`: the definition gives this hub its weight.
    pub connection_string: Option<Password>,
    /// PEM certificates that are trusted besides the system's.
    pub ca: Option<String>,
    /// Its share of the devices, relative to the other hubs: 1 to 1000.
    pub weight: u32,
    /// It also gets devices of enrollments that name no hubs.
    pub is_default: bool,
}

/// How the hub of a device is chosen. A static allocation is a choice among one.
#[derive(Debug, Clone, PartialEq)]
pub struct Allocation {
    /// Host names in lower case. Empty: the default hubs, and for a webhook all of them.
    pub hubs: Vec<String>,
    /// `None`: a hash of the registration id chooses.
    pub webhook: Option<AllocationWebhook>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct AllocationWebhook {
    /// It may contain a key.
    pub url: Password,
    /// PEM certificates that are trusted besides the system's.
    pub ca: Option<String>,
}

impl Allocation {
    pub(super) fn read(members: &mut Members<'_>) -> Result<Self, Violation> {
        const CUSTOM: &str = "customAllocationDefinition";
        let hubs = hubs(members)?;
        let custom = members.object(CUSTOM)?;
        let webhook = match members.text("allocationPolicy")? {
            Some("static") if hubs.len() != 1 => {
                return Err(violation("iotHubs", "a static allocation names exactly one hub"));
            }
            None if custom.is_some() => {
                return Err(violation(
                    "allocationPolicy",
                    "use custom, so that the webhook is asked",
                ));
            }
            // The hub knows no geography.
            None | Some("hashed" | "geoLatency" | "static") => None,
            Some("custom") => {
                let custom = custom.ok_or_else(|| violation(CUSTOM, "give its webhookUrl"))?;
                Some(webhook(custom).map_err(|wrong| wrong.under(CUSTOM))?)
            }
            Some(_) => return Err(violation("allocationPolicy", "use hashed, static or custom")),
        };
        Ok(Self { hubs, webhook })
    }
}

/// Without `iotHubs`, an enrollment may name one hub in `iotHubHostName`.
fn hubs(members: &mut Members<'_>) -> Result<Vec<String>, Violation> {
    let wrong = || violation("iotHubs", "use an array of host names");
    let name = |hub: &Value| hub.as_text().map(str::to_ascii_lowercase).ok_or_else(wrong);
    let single = members.text("iotHubHostName")?.filter(|name| !name.is_empty());
    match members.take("iotHubs") {
        Some(Value::Array(hubs)) if !hubs.is_empty() => hubs.iter().map(name).collect(),
        None | Some(Value::Array(_)) => {
            Ok(single.map(str::to_ascii_lowercase).into_iter().collect())
        }
        Some(_) => Err(wrong()),
    }
}

fn webhook(custom: &Object) -> Result<AllocationWebhook, Violation> {
    let mut members = Members::given(custom);
    members.take("apiVersion");
    let is_http = |url: &&str| url.starts_with("https://") || url.starts_with("http://");
    let url = members.text("webhookUrl")?.filter(is_http);
    let url = url.ok_or_else(|| violation("webhookUrl", "use an https:// or http:// URL"))?;
    let ca = members.text("ca")?.map(str::to_owned);
    members.end()?;
    Ok(AllocationWebhook { url: Password(url.to_owned()), ca })
}

impl Define for LinkedHub {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[("connectionString", Secret::Given)],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(0),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let hub = Self {
            connection_string: members.text("connectionString")?.map(str::to_owned).map(Password),
            ca: members.text("ca")?.map(str::to_owned),
            weight: members.number("allocationWeight", 1, 1..=1000)?,
            is_default: members.flag("applyAllocationPolicy", false)?,
        };
        members.end()?;
        Ok(hub)
    }

    fn check_name(name: &str) -> Result<(), MetaRefusal> {
        let is_legal = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b':');
        if (1..=HOST_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_legal) {
            return Ok(());
        }
        Err(MetaRefusal::InvalidDefinition {
            path: Kind::LinkedHub.name().to_owned(),
            problem: "name it by the host name that devices connect to, in lower case".to_owned(),
        })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        if all.of_kind(Kind::LinkedHub).filter(|other| other.name != name).count()
            >= LINKED_HUBS_MAX
        {
            return Err(MetaRefusal::TooManyLinkedHubs { limit: LINKED_HUBS_MAX });
        }
        Ok(())
    }

    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        enrollment::check_unused(all, |terms| terms.allocation.hubs.iter().any(|hub| hub == name))
    }
}

impl Definition {
    /// `None`: it is not a linked hub.
    pub fn linked_hub(&self) -> Option<&LinkedHub> {
        if let Spec::LinkedHub(hub) = self.content.spec() { Some(hub) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::fixtures::{assert_room, parsed, stored};
    use crate::testing::object;

    #[test]
    fn an_enrollment_names_its_hubs_and_may_leave_the_choice_to_a_webhook() {
        let read = |json| {
            let read = Allocation::read(&mut Members::given(&parsed(json))).map_err(|it| it.path);
            read.map(|it| (it.hubs.join(" "), it.webhook.map(|webhook| webhook.url.0)))
        };
        let hubs = |names: &str| Ok((names.to_owned(), None));
        assert_eq!(read(json!({"iotHubHostName": ""})), hubs(""));
        assert_eq!(read(json!({"iotHubs": ["A", "b"], "iotHubHostName": "c"})), hubs("a b"));
        assert_eq!(read(json!({"iotHubs": [], "iotHubHostName": "C"})), hubs("c"));
        assert_eq!(read(json!({"iotHubs": ["a"], "allocationPolicy": "static"})), hubs("a"));
        let custom = |policy: Option<&str>, url| {
            let webhook = json!({ "webhookUrl": url });
            read(json!({"allocationPolicy": policy, "customAllocationDefinition": webhook}))
        };
        for url in ["https://a", "http://a"] {
            assert_eq!(custom(Some("custom"), url), Ok((String::new(), Some(url.to_owned()))));
        }
        let path = "customAllocationDefinition.webhookUrl".to_owned();
        assert_eq!(custom(Some("custom"), "ftp://a"), Err(path));
        assert_eq!(custom(None, "https://a"), Err("allocationPolicy".to_owned()));
    }

    #[test]
    fn up_to_50_hubs_are_linked_by_their_host_names() {
        let hub = object("{allocationWeight:2}");
        assert_room(Kind::LinkedHub, [&hub; 2], 50);
        assert_eq!(stored(Kind::LinkedHub, "a", &hub).linked_hub().map(|it| it.weight), Some(2));
        let names = ["hub-1.example:443", &"a".repeat(259), &"a".repeat(260), "Hub", ""];
        let is_legal = names.map(|name| LinkedHub::check_name(name).is_ok());
        assert_eq!(is_legal, [true, true, false, false, false]);
    }
}
