//! The tokens of Event Hubs consumers (Azure Event Hubs: shared access signatures).
//!
//! They name a resource such as `sb://HOST/ENTITY/ConsumerGroups/GROUP`. Their signature is made with the text of a policy's key,
//! where IoT Hub decodes the text first. Such a token opens nothing but the built-in endpoint.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_core::definitions::Trust;
use drover_core::device::Key;

use super::token::is_own_host;
use super::{Denied, NO_KEY, PolicyIdentity, Token, unexpired};

/// The part of the built-in endpoint that a token opens: the segments below the entity, in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope(Vec<String>);

impl Scope {
    pub fn covers(&self, group: &str, partition: u32) -> bool {
        let partition = partition.to_string();
        let path = ["consumergroups", group, "partitions", &partition];
        self.0.len() <= path.len()
            && self.0.iter().zip(path).all(|(a, b)| a.eq_ignore_ascii_case(b))
    }
}

pub fn verify(
    trust: &Trust,
    token: &str,
    host_names: &[String],
    now_s: u64,
) -> Result<(PolicyIdentity, Scope), Denied> {
    let token = Token::parse(token).ok_or(Denied::Malformed)?;
    let expires_s = unexpired(&token, now_s)?;
    let resource = token.scope().ok_or(Denied::Malformed)?.to_ascii_lowercase();
    let (scheme, path) = resource.split_once("://").unwrap_or(("", &resource));
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    if !segments.next().is_some_and(|host| is_own_host(host, host_names)) {
        return Err(Denied::OtherHub);
    }
    let (name, policy) = token.policy().and_then(|name| trust.policies.get_key_value(name)).unzip();
    let keys = policy.map(|policy| [&policy.primary, &policy.secondary]);
    let [primary, secondary] = keys.map_or([NO_KEY; 2], |keys| keys.map(Key::as_bytes));
    let text = |key| STANDARD.encode(key).into_bytes();
    let is_by_text = token.is_signed_by_either(&text(primary), &text(secondary));
    let is_by_bytes = token.is_signed_by_either(primary, secondary);
    let (name, policy) = name.zip(policy).ok_or(Denied::UnknownPolicy)?;
    if !is_by_text && !is_by_bytes {
        return Err(Denied::WrongSignature);
    }
    // The entity may have any name. So a token for another part of the hub, such as `HOST/jobs`, must not pass for one of these.
    let is_for_event_hubs = is_by_text || matches!(scheme, "sb" | "amqp" | "amqps");
    let segments: Vec<&str> = segments.collect();
    let below = match segments[..] {
        ["messages", "events", ref below @ ..] => below,
        [] if is_for_event_hubs => &[],
        [entity, ref below @ ..] if is_for_event_hubs && entity != "devices" => below,
        _ => return Err(Denied::OtherResource),
    };
    let permissions = policy.permissions.clone();
    let scope = Scope(below.iter().map(|segment| (*segment).to_owned()).collect());
    Ok((PolicyIdentity { name: name.clone(), permissions, expires_s }, scope))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use drover_core::definitions::Policy;

    use super::*;
    use crate::credentials::{sign, verify_policy};

    #[test]
    fn a_token_opens_the_part_of_the_endpoint_that_it_names_and_nothing_else() {
        let key = Key::new(vec![7; 32]).expect("32 bytes");
        let text = Key::new(STANDARD.encode(key.as_bytes()).into_bytes()).expect("44 bytes");
        let policy = Policy {
            primary: key.clone(),
            secondary: key.clone(),
            permissions: BTreeSet::new(),
            scope: None,
        };
        let trust =
            Trust { policies: BTreeMap::from([("p".to_owned(), policy)]), ..Trust::default() };
        let hosts = ["hub.example".to_owned()];
        let opens = |resource: &str, key: &Key| {
            let verified = verify(&trust, &sign(resource, key, Some("p"), 100), &hosts, 0);
            verified.map(|(_, scope)| {
                [("$Default", 1), ("$Default", 10), ("b", 1)]
                    .map(|(group, partition)| scope.covers(group, partition))
            })
        };
        assert_eq!(opens("sb://hub.example:5671/hub", &text), Ok([true; 3]));
        assert_eq!(opens("hub.example/messages/events", &key), Ok([true; 3]));
        assert_eq!(
            opens("sb://hub.example/hub/ConsumerGroups/$default/Partitions/1", &text),
            Ok([true, false, false])
        );
        assert_eq!(opens("sb://hub.example/hub/$management", &text), Ok([false; 3]));
        assert_eq!(opens("hub.example/jobs", &key), Err(Denied::OtherResource));
        assert_eq!(opens("amqps://hub.example/devices", &key), Err(Denied::OtherResource));
        assert_eq!(opens("sb://other.example/hub", &text), Err(Denied::OtherHub));
        assert_eq!(
            opens("sb://hub.example/hub", &Key::new(vec![8; 32]).expect("32 bytes")),
            Err(Denied::WrongSignature)
        );
        let of_consumer = sign("sb://hub.example", &text, Some("p"), 100);
        assert_eq!(verify_policy(&trust, &of_consumer, &hosts, 0), Err(Denied::WrongSignature));
    }
}
