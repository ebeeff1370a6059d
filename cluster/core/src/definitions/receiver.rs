//! The systems that a route can send to, told apart by the scheme of its URL.
//!
//! This list is the only one: the node matches on [`Receiver`] and makes the sink for each.

use super::violation;
use crate::document::Violation;

/// The URL of the hub's own Event Hubs endpoint. Azure IoT Hub calls it the built-in endpoint `events`.
pub const BUILT_IN_URL: &str = "builtin://events";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receiver {
    /// Takes `CloudEvents` by HTTP.
    Webhook,
    /// A folder or a bucket.
    Files,
    PostgreSql,
    /// An MQTT broker.
    Mqtt,
    /// Apache Kafka, or what speaks its protocol, such as Azure Event Hubs.
    Kafka,
    /// A mail server. Only contacts use one.
    Mail,
    /// The hub's own Event Hubs endpoint. It has no sink: its consumers fetch the messages.
    BuiltIn,
}

/// `file:` names a folder of the node that leads the shard.
const SCHEMES: [(&str, Receiver); 19] = [
    ("https", Receiver::Webhook),
    ("http", Receiver::Webhook),
    ("s3", Receiver::Files),
    ("az", Receiver::Files),
    ("azure", Receiver::Files),
    ("abfss", Receiver::Files),
    ("gs", Receiver::Files),
    ("s3a", Receiver::Files),
    ("file", Receiver::Files),
    ("postgres", Receiver::PostgreSql),
    ("postgresql", Receiver::PostgreSql),
    ("mqtts", Receiver::Mqtt),
    ("mqtt", Receiver::Mqtt),
    ("kafka+ssl", Receiver::Kafka),
    ("kafka", Receiver::Kafka),
    ("smtp", Receiver::Mail),
    ("smtps", Receiver::Mail),
    ("smtp+plain", Receiver::Mail),
    ("builtin", Receiver::BuiltIn),
];

impl Receiver {
    /// The receiver of a URL, if the URL is absolute and its scheme is known.
    pub fn of(url: &str) -> Option<Self> {
        let (scheme, _) = url.split_once("://")?;
        SCHEMES.iter().find(|(known, _)| *known == scheme).map(|(_, receiver)| *receiver)
    }

    /// Whether the hub may reach it by HTTP. The others have a login of their own.
    pub(super) fn uses_http(self) -> bool {
        matches!(self, Self::Webhook | Self::Files)
    }

    /// Checks what all URLs have in common. The sink checks the rest.
    pub(super) fn check(url: &str) -> Result<Self, Violation> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let is_legal = !rest.is_empty()
            && rest.starts_with('/') == (scheme == "file")
            && url.chars().all(|character| character.is_ascii_graphic());
        let Some(receiver) = Self::of(url).filter(|_| is_legal) else {
            let schemes = SCHEMES.map(|(scheme, _)| scheme).join(", ");
            let problem = "use an absolute URL, such as https://erp.example/events";
            return Err(violation("url", format!("{problem}. It can begin with {schemes}")));
        };
        if receiver == Self::BuiltIn && url != BUILT_IN_URL {
            return Err(violation("url", format!("the built-in endpoint is {BUILT_IN_URL}")));
        }
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let user = authority.rsplit_once('@').map(|(user, _)| user).unwrap_or_default();
        if !receiver.uses_http() && user.contains(':') {
            let problem = "give the password in the member password, because URLs are shown";
            return Err(violation("url", problem));
        }
        Ok(receiver)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_names_the_receiver() {
        for (url, receiver) in [
            ("https://a:b@erp/x", Receiver::Webhook),
            ("builtin://events", Receiver::BuiltIn),
            ("file:///var/archive", Receiver::Files),
            ("postgres://iot@a:5432,b:5432/plant?table=t", Receiver::PostgreSql),
            ("mqtts://iot@broker/plant/{device}", Receiver::Mqtt),
            ("kafka+ssl://$ConnectionString@hubs:9093/t", Receiver::Kafka),
        ] {
            assert_eq!(Receiver::check(url), Ok(receiver), "{url}");
        }
    }

    #[test]
    fn an_address_that_no_sink_takes_is_refused() {
        for (url, problem) in [
            ("erp.example", "absolute"),
            ("https://", "absolute"),
            ("builtin://other", "is builtin://events"),
            ("ftp://erp/x", "kafka"),
            ("file://host/x", "absolute"),
            ("mqtts://a b/x", "absolute"),
            ("mqtts://iot:secret@broker/x", "member password"),
            ("postgres://iot:secret@db?table=t", "member password"),
        ] {
            let refused = Receiver::check(url).expect_err(url);
            assert!(refused.problem.contains(problem), "{refused:?}");
            assert!(!refused.problem.contains("secret"), "{refused:?}");
        }
    }
}
