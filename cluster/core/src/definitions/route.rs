//! Routes: which messages the hub sends to another system, and to which URL.
//!
//! ```json
//! {"source": "telemetry", "condition": "$body.temperature > 30", "url": "https://erp.example/events",
//!  "headers": {"authorization": "Bearer …"}}
//! ```

use std::collections::BTreeMap;
use std::fmt;

use super::secrets::Secret;
use super::{
    BUILT_IN_URL, Contact, Define, Definition, Enrichment, Existing, Kind, Members, Notification,
    Properties, Receiver, WrittenBy, violation,
};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::message::Source;
use crate::meta::MetaRefusal;
use crate::named::named;
use crate::query::routing::Condition;

/// The default and the limit of [`Route::catch_up`].
const CATCH_UP: u32 = 5_000;
const CATCH_UP_MAX: u32 = 1_000_000;

#[expect(clippy::struct_excessive_bools, reason = "each is a key of the document")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The kind of messages that the route sends.
    pub source: Source,
    /// `None`: the route sends all messages of this kind.
    pub condition: Option<Condition>,
    /// Its scheme says which kind of system it is.
    pub url: String,
    pub receiver: Receiver,
    /// The password of the user that the URL names.
    pub password: Option<Password>,
    /// How events are written into files.
    pub format: Format,
    /// How many seconds of events go into one file, or into one digest of a contact, at most. 1 to 3600.
    pub every_s: u32,
    pub start: Start,
    /// How long a web address may take to answer, in seconds. 1 to 300.
    pub timeout_s: u32,
    /// While it catches up, each shard sends at most this many events a second more than come in.
    pub catch_up: u32,
    /// HTTP headers of each request. Their values may be secrets.
    pub headers: BTreeMap<String, String>,
    /// Properties that the route adds to each message.
    pub enrichments: Vec<Enrichment>,
    /// PEM certificates that are trusted for this address besides the system's: the server's own, or its authority's.
    pub ca: Option<String>,
    /// It takes the telemetry that matches no other route to the built-in endpoint. Without such a route that happens, too:
    /// define one to turn it off, or to enrich those messages.
    pub is_fallback: bool,
    /// It sends the bytes that the device sent, even if its type has decoded them.
    pub is_raw: bool,
    /// It also sends the readings and events of assets. Their alarms need no such key.
    pub takes_assets: bool,
    pub is_enabled: bool,
    /// `Some`: it sends messages for people, about the alarms that notifications choose.
    pub contact: Option<Box<Contact>>,
}

/// A password. Its `Debug` output hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub(super) String);

impl Password {
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

named! {
    /// Where a route begins.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Start {
        /// With what happens after it was made.
        Now = "now",
        /// With the oldest events that the hub still has.
        Beginning = "beginning",
    }
}

named! {
    /// The format of a route's files.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Format {
        /// A JSON object on each line.
        Json = "json",
        /// Apache Parquet, with a column for each reading.
        Parquet = "parquet",
    }
}

impl Format {
    /// Parquet files are worth more the larger they are.
    fn default_every_s(self) -> u32 {
        match self {
            Self::Json => 60,
            Self::Parquet => 900,
        }
    }
}

fn source(name: &str) -> Result<Source, Violation> {
    let all = || Source::ALL.into_iter().chain([Source::Audit]);
    all().find(|source| source.name() == name).ok_or_else(|| {
        let names: Vec<_> = all().map(Source::name).collect();
        violation("source", format!("use one of {}", names.join(", ")))
    })
}

impl Route {
    /// Whether it leaves out an item because it is of an asset.
    pub fn skips(&self, stored: &crate::message::StoredMessage) -> bool {
        !self.takes_assets && stored.is_of_asset() && stored.source != Source::Alarms
    }
}

impl Define for Route {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[("url", Secret::Url), ("password", Secret::Given), ("headers.*", Secret::Given)],
        secrets_sent_to: &["url"],
        skips_unchanged: false,
        file_rank: Some(2),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let source = source(members.text("source")?.unwrap_or("telemetry"))?;
        let url = members.text("url")?;
        let format = Format::from_name(members.text("format")?.unwrap_or("json"))
            .ok_or_else(|| violation("format", "use json or parquet"))?;
        let url = url.ok_or_else(|| violation("url", "give the URL to send to"))?;
        let receiver = Receiver::check(url)?;
        // Files take large batches, and an archive may begin with years of events.
        let catch_up = if receiver == Receiver::Files { CATCH_UP_MAX } else { CATCH_UP };
        let contact = members.object("contact")?.map(Contact::read).transpose();
        let route = Self {
            source,
            condition: members.text("condition")?.map(condition).transpose()?,
            url: url.to_owned(),
            receiver,
            password: members.text("password")?.map(|password| Password(password.to_owned())),
            format,
            every_s: members.duration("every", format.default_every_s(), 1..=3600)?,
            start: Start::from_name(members.text("start")?.unwrap_or("now"))
                .ok_or_else(|| violation("start", "use now or beginning"))?,
            timeout_s: members.duration("timeout", 30, 1..=300)?,
            catch_up: members.number("catchUp", catch_up, 1..=CATCH_UP_MAX)?,
            headers: members.take("headers").map_or(Ok(BTreeMap::new()), headers)?,
            enrichments: members.take("enrich").map_or(Ok(Vec::new()), Enrichment::all)?,
            ca: members.text("ca")?.map(str::to_owned),
            is_fallback: members.flag("fallback", false)?,
            is_raw: members.flag("raw", false)?,
            takes_assets: members.flag("assets", false)?,
            is_enabled: members.flag("enabled", true)?,
            contact: contact.map_err(|wrong| wrong.under("contact"))?.map(Box::new),
        };
        members.end()?;
        Contact::check(&route)?;
        if !receiver.uses_http() && !route.headers.is_empty() {
            let problem =
                "only web addresses get headers: use enrich to add properties to messages";
            return Err(violation("headers", problem));
        }
        if route.is_raw && receiver == Receiver::BuiltIn {
            return Err(violation("raw", "the built-in endpoint has the decoded bodies"));
        }
        if source == Source::Audit && receiver == Receiver::BuiltIn {
            let problem =
                "every back end can read the built-in endpoint: send the audit log elsewhere";
            return Err(violation("url", problem));
        }
        let takes_the_rest = source == Source::Telemetry && route.condition.is_none();
        if route.is_fallback && !(receiver == Receiver::BuiltIn && takes_the_rest) {
            let problem = format!(
                "the fallback route takes telemetry to {BUILT_IN_URL}, without a condition"
            );
            return Err(violation("fallback", problem));
        }
        Ok(route)
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        if let Some((header, _)) = self.headers.iter().find(|(key, text)| !is_header(key, text)) {
            let problem = "use a name of letters, digits and -, and a value of one line".to_owned();
            return Err(MetaRefusal::InvalidDefinition {
                path: format!("headers.{header}"),
                problem,
            });
        }
        // Contacts share their names with the other routes, and neither may replace the other.
        let stored = all.get(Kind::Route, name).and_then(Definition::route);
        let what = match (stored.map(|stored| stored.contact.is_some()), self.contact.is_some()) {
            (Some(true), false) => "a contact, not a route",
            (Some(false), true) => "a route, not a contact",
            _ => return Ok(()),
        };
        let problem = format!("{name} is {what}: use another name, or delete it first");
        Err(MetaRefusal::InvalidDefinition { path: "name".to_owned(), problem })
    }

    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        super::Report::release(all, |report| report.contact == name)?;
        Notification::release_contact(name, all)
    }
}

fn condition(text: &str) -> Result<Condition, Violation> {
    Condition::parse(text).map_err(|wrong| violation("condition", wrong.to_string()))
}

fn headers(value: &Value) -> Result<BTreeMap<String, String>, Violation> {
    let Value::Object(headers) = value else {
        return Err(violation("headers", "use an object whose values are strings"));
    };
    let header = |(name, value): (&String, &Value)| {
        let text =
            value.as_text().ok_or_else(|| violation(&format!("headers.{name}"), "use a string"))?;
        Ok((name.clone(), text.to_owned()))
    };
    headers.iter().map(header).collect()
}

/// Whether HTTP can carry this header (RFC 9110, section 5).
fn is_header(name: &str, value: &str) -> bool {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let is_text = |byte: u8| byte == b'\t' || !byte.is_ascii_control();
    !name.is_empty() && name.bytes().all(is_token) && value.bytes().all(is_text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Message;
    use crate::definitions::All;
    use crate::definitions::fixtures::{MAIL, put};
    use crate::ids::{GenerationId, LogTime, Offset, ShardId};
    use crate::message::StoredMessage;
    use crate::testing::object;

    fn document(url: &str, others: &str) -> Object {
        let mut document = object(others);
        document.insert("url".to_owned(), Value::Text(url.to_owned()));
        document
    }

    #[test]
    fn a_header_that_cannot_be_sent_is_refused() {
        let is_admitted = |name: &str, value: &str| {
            let mut route = Route::read(&document("https://erp", "{}")).expect("legal");
            route.headers.insert(name.to_owned(), value.to_owned());
            route.admit("erp", &Existing::new(&All::new())).is_ok()
        };
        assert!(is_admitted("x-key", "Bearer a/b="));
        assert!(!is_admitted("x key", "7") && !is_admitted("", "7"));
        assert!(!is_admitted("x-key", "7\n") && is_admitted("x-key", "7\t8"));
    }

    #[test]
    fn only_web_addresses_get_headers() {
        let refused = Route::read(&document("kafka://k/t", "{headers:{x-key:seven}}"));
        assert_eq!(refused.expect_err("no headers").path, "headers");
    }

    #[test]
    fn defaults_depend_on_the_receiver_and_the_format() {
        for (url, others, expected) in [
            ("https://erp", "{}", (60, 30, 5_000)),
            ("s3://bucket", "{format:parquet}", (900, 30, 1_000_000)),
            ("s3://bucket", "{every:1h,timeout:5m,catchUp:7}", (3_600, 300, 7)),
        ] {
            let route = Route::read(&document(url, others)).expect(others);
            assert_eq!((route.every_s, route.timeout_s, route.catch_up), expected);
        }
    }

    #[test]
    fn a_route_has_its_secrets_and_does_not_print_its_password() {
        let route = Route::read(&document("https://erp", "{password:pw,headers:{a:b}}")).unwrap();
        assert_eq!(route.headers, [("a".to_owned(), "b".to_owned())].into());
        let password = route.password.unwrap();
        assert_eq!((password.expose(), &*format!("{password:?}")), ("pw", "…"));
    }

    #[test]
    fn the_built_in_endpoint_has_the_fallback_and_neither_raw_bodies_nor_the_audit_log() {
        for (url, others, key) in [
            (BUILT_IN_URL, "{source:alarms}", ""),
            (BUILT_IN_URL, "{fallback:true}", ""),
            ("https://erp", "{raw:true,source:audit}", ""),
            (BUILT_IN_URL, "{raw:true}", "raw"),
            (BUILT_IN_URL, "{source:audit}", "url"),
            (BUILT_IN_URL, "{fallback:true,source:alarms}", "fallback"),
            (BUILT_IN_URL, "{fallback:true,condition:a = 1}", "fallback"),
            ("https://erp", "{fallback:true}", "fallback"),
            ("https://erp", "{condition:a =}", "condition"),
        ] {
            let wrong = Route::read(&document(url, others)).err();
            assert_eq!(wrong.map(|it| it.path).unwrap_or_default(), key, "{url} {others}");
        }
    }

    #[test]
    fn a_contact_does_not_replace_a_route() {
        let mut all = All::new();
        put(&mut all, Kind::Route, "erp", r#"{"url":"https://erp"}"#).expect("a route");
        let refused = put(&mut all, Kind::Route, "erp", MAIL).expect_err("a route has the name");
        assert!(refused.contains("is a route, not a contact"), "{refused}");
    }

    #[test]
    fn of_assets_a_route_takes_only_alarms_unless_it_asks_for_more() {
        for (others, authentication, source, is_skipped) in [
            ("{}", "asset", Source::Telemetry, true),
            ("{}", "asset", Source::Alarms, false),
            ("{}", "sas", Source::Telemetry, false),
            ("{assets:true}", "asset", Source::Telemetry, false),
        ] {
            let (offset, at, generation) = (Offset::new(1), LogTime::new(1), GenerationId::new(1));
            let (shard, device) = (ShardId::FIRST, "pump".parse().unwrap());
            let (epoch, message) = (None, Message("{}".into()));
            let stored = StoredMessage {
                shard,
                offset,
                at,
                device,
                generation,
                epoch,
                authentication,
                source,
                message,
            };
            let route = Route::read(&document("https://erp", others)).expect(others);
            assert_eq!(route.skips(&stored), is_skipped, "{others} {stored:?}");
        }
    }
}
