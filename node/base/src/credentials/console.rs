//! Tokens of the console: sign-in links and session cookies (`docs/decisions/0038`).
//!
//! A key of an access policy signs them. They name no hub, so no other API accepts them.

use drover_core::definitions::Trust;
use drover_core::device::Key;

use super::{Denied, SKEW_S, Token, sign, signing_key, signing_policy};

/// The longest life of a session or a link.
pub const LIFE_S_MAX: u64 = 7 * 24 * 60 * 60;

/// A token is valid for one purpose only.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    Link,
    Session,
}

impl Purpose {
    fn prefix(self) -> &'static str {
        match self {
            Self::Link => "drover-console/",
            Self::Session => "drover-session/",
        }
    }
}

/// The content of a token, with the key that signs it. Times are seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub policy: String,
    pub key: Key,
    pub id: u128,
    pub issued_s: u64,
    /// No renewal extends this.
    pub ends_s: u64,
}

impl Claims {
    pub fn new(policy: String, key: Key, now_s: u64) -> Self {
        Self { policy, key, id: rand::random(), issued_s: now_s, ends_s: now_s + LIFE_S_MAX }
    }

    pub fn token(&self, purpose: Purpose, expires_s: u64) -> String {
        let Self { policy, key, id, issued_s, ends_s } = self;
        let resource = format!("{}{id:x}/{issued_s}/{ends_s}", purpose.prefix());
        sign(&resource, key, Some(policy), expires_s)
    }

    /// Checks the signature and the times, but not whether the token was revoked. There is no grace period after the expiry.
    pub fn verify(
        trust: &Trust,
        purpose: Purpose,
        token: &str,
        now_s: u64,
    ) -> Result<Self, Denied> {
        let token = Token::parse(token).ok_or(Denied::Malformed)?;
        let scope = token.scope().ok_or(Denied::Malformed)?;
        let fields = scope.strip_prefix(purpose.prefix()).ok_or(Denied::OtherResource)?;
        let (id, issued_s, ends_s) = parse(fields).ok_or(Denied::Malformed)?;
        let ends_s = ends_s.min(issued_s.saturating_add(LIFE_S_MAX));
        if issued_s > now_s + SKEW_S || token.expires_s().min(ends_s) <= now_s {
            return Err(Denied::Expired);
        }
        let (name, policy) = signing_policy(trust, &token)?;
        Ok(Self { policy: name.to_owned(), key: signing_key(policy, &token), id, issued_s, ends_s })
    }
}

fn parse(fields: &str) -> Option<(u128, u64, u64)> {
    let (id, times) = fields.split_once('/')?;
    let (issued, ends) = times.split_once('/')?;
    Some((u128::from_str_radix(id, 16).ok()?, issued.parse().ok()?, ends.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use drover_core::access::Permission;
    use drover_core::definitions::Policy;

    use super::super::{policy_token, verify_policy};
    use super::*;

    const NOW_S: u64 = 1_700_000_000;

    fn key(letter: u8) -> Key {
        Key::new(vec![letter; 32]).expect("32 bytes")
    }

    fn trust() -> Trust {
        let permissions = [Permission::ClusterAdmin].into();
        let policy = Policy { primary: key(b'a'), secondary: key(b'b'), permissions, scope: None };
        Trust { policies: [("owner".to_owned(), policy)].into(), ..Trust::default() }
    }

    fn link_token(policy: &str, key: &Key, id: u128, expires_s: u64) -> String {
        Claims { id, ..Claims::new(policy.to_owned(), key.clone(), NOW_S) }
            .token(Purpose::Link, expires_s)
    }

    fn verify_link(trust: &Trust, token: &str, now_s: u64) -> Result<Claims, Denied> {
        Claims::verify(trust, Purpose::Link, token, now_s)
    }

    #[test]
    fn no_renewal_extends_a_session_beyond_its_longest_life() {
        let renew = |claims: &Claims, now_s| {
            Claims::verify(
                &trust(),
                Purpose::Session,
                &claims.token(Purpose::Session, u64::MAX),
                now_s,
            )
        };
        let first = Claims::new("owner".to_owned(), key(b'b'), NOW_S);
        assert_eq!(renew(&first, NOW_S + LIFE_S_MAX - 1).as_ref(), Ok(&first));
        assert_eq!(renew(&first, NOW_S + LIFE_S_MAX), Err(Denied::Expired));
    }

    #[test]
    fn a_link_names_its_policy_and_no_other_link() {
        for letter in [b'a', b'b'] {
            let link =
                verify_link(&trust(), &link_token("owner", &key(letter), 7, NOW_S + 1), NOW_S);
            let link = link.expect("valid");
            assert_eq!((&*link.policy, link.id, link.key), ("owner", 7, key(letter)));
        }
    }

    #[test]
    fn a_link_opens_the_console_only_and_a_token_is_no_link() {
        let link = link_token("owner", &key(b'a'), 7, NOW_S + 1);
        let hosts = ["hub".to_owned(), "localhost".to_owned()];
        assert_eq!(verify_policy(&trust(), &link, &hosts, NOW_S), Err(Denied::OtherHub));
        let token = policy_token("hub", "owner", &key(b'a'), NOW_S + 1);
        assert_eq!(verify_link(&trust(), &token, NOW_S), Err(Denied::OtherResource));
    }

    #[test]
    fn a_link_that_is_old_or_of_another_key_is_refused() {
        let verify = |token: &str| verify_link(&trust(), token, NOW_S).expect_err("refused");
        assert_eq!(verify(&link_token("owner", &key(b'a'), 7, NOW_S)), Denied::Expired);
        assert_eq!(verify(&link_token("owner", &key(b'?'), 7, NOW_S + 1)), Denied::WrongSignature);
        assert_eq!(verify(&link_token("nobody", &key(b'a'), 7, NOW_S + 1)), Denied::UnknownPolicy);
        assert_eq!(verify("SharedAccessSignature"), Denied::Malformed);
    }
}
