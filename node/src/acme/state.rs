//! The ACME state that all nodes share, and the schedule of orders. It is stored as a definition of the kind `acme`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::{Cluster, Error};
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Definition, Kind};
use drover_core::document::Object;
use drover_core::json;
use drover_core::meta::MetaRefusal;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;
use tower::BoxError;

/// If a node dies during an order, another one takes over after this time.
pub(super) const LEASE_S: u64 = 120;
/// The backoff grows fourfold. This stays within Let's Encrypt's rate limit for failed validations.
const BACKOFF_S: [u64; 6] = [5, 20, 80, 320, 1_280, 3_600];
/// Writes are retried, so that an election does not discard an issued certificate.
const WRITE_RETRIES: u32 = 5;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct State {
    /// The keys and the chain are PEM. They are empty until they exist.
    pub account_key: String,
    pub chain: String,
    pub key: String,
    /// The key authorization of the pending challenge.
    pub challenge: Option<String>,
    /// No order starts for this long after the last write. This is both the lease and the backoff.
    pub wait_s: u64,
    /// Consecutive failed orders, and the error of the last one.
    pub failures: u32,
    pub problem: String,
}

impl State {
    /// A missing or invalid document is an empty state, which leads to a new order.
    pub(super) fn of(stored: Option<&Definition>) -> Self {
        let text = stored.map(|stored| json::render_object(stored.content.document()));
        text.and_then(|text| json::from_str(&text).ok()).unwrap_or_default()
    }

    /// The state after a successful order. Fails if TLS cannot use the certificate.
    pub(super) fn issued(
        account_key: String,
        chain: String,
        key: String,
    ) -> Result<Self, BoxError> {
        let state = Self { account_key, chain, key, ..Self::default() };
        state.certified()?;
        let validity = state.validity_s().ok_or("the certificate has no validity period")?;
        // Without this wait, a clock that is far ahead would cause one order after another.
        Ok(Self { wait_s: (validity.end - validity.start) / 3, ..state })
    }

    pub(super) fn fail(&mut self, problem: &str) {
        self.wait_s = BACKOFF_S[(self.failures as usize).min(BACKOFF_S.len() - 1)];
        self.failures = self.failures.saturating_add(1);
        self.challenge = None;
        problem.clone_into(&mut self.problem);
    }

    pub(super) fn certified(&self) -> Result<Arc<CertifiedKey>, BoxError> {
        let chain = CertificateDer::pem_slice_iter(self.chain.as_bytes());
        let chain = chain.collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes())?;
        Ok(Arc::new(CertifiedKey::from_der(chain, key, &ring::default_provider())?))
    }

    /// The self-signed certificate that answers the pending challenge (RFC 8737, section 3).
    pub(super) fn challenge_certificate(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let digest = Sha256::digest(self.challenge.as_ref()?);
        let mut params = CertificateParams::new([name.to_owned()]).ok()?;
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(&digest)];
        let key = KeyPair::generate().ok()?;
        let chain = vec![params.self_signed(&key).ok()?.der().clone()];
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        Some(Arc::new(CertifiedKey::new(chain, ring::sign::any_ecdsa_type(&key).ok()?)))
    }

    pub(super) fn validity_s(&self) -> Option<Range<u64>> {
        drover_base::tls::validity_s(&CertificateDer::from_pem_slice(self.chain.as_bytes()).ok()?)
    }

    /// A certificate is renewed after two thirds of its lifetime.
    fn is_due(&self, written_s: u64, started_s: u64, now_s: u64) -> bool {
        // A restart shortens the backoff, because the operator may have fixed the cause.
        let was_restarted = self.failures > 0 && written_s < started_s;
        let wait_s = if was_restarted { self.wait_s.min(LEASE_S) } else { self.wait_s };
        // A write by a clock that was far ahead must not delay the renewal.
        now_s.abs_diff(written_s) >= wait_s
            && self.validity_s().is_none_or(|Range { start, end }| now_s >= end - (end - start) / 3)
    }

    fn document(&self) -> Object {
        let text = serde_json::to_vec(self).expect("the state is plain data");
        json::parse_object(&text).expect("the state is a flat object")
    }
}

/// Reads and writes the state of one host name at one ACME server.
pub(super) struct Store {
    cluster: Cluster,
    name: String,
    started_s: u64,
}

impl Store {
    /// Nodes with different settings use different definitions, so they never replace each other's certificate.
    pub(super) fn new(cluster: Cluster, host_name: &str, directory: &str) -> Self {
        let digest = hex::encode(Sha256::digest(format!("{host_name} {directory}")));
        Self { name: format!("{host_name:.55}-{digest:.8}"), started_s: cluster.now_s(), cluster }
    }

    pub(super) fn get(&self) -> Option<Arc<Definition>> {
        self.cluster.definition(Kind::Acme, &self.name).ok()
    }

    /// Returns true if an order is due and this node has won the right to place it.
    pub(super) async fn lease_if_due(&self) -> Result<bool, Error> {
        let stored = self.get();
        let state = State::of(stored.as_deref());
        let written_s = stored.as_ref().map_or(0, |stored| stored.changed.get() / 1_000);
        if !state.is_due(written_s, self.started_s, self.cluster.now_s()) {
            return Ok(false);
        }
        let unchanged = stored.map_or(ABSENT, |stored| Condition::Match(stored.etag));
        let leased = State { wait_s: LEASE_S, ..state }.document();
        match self.cluster.define(Kind::Acme, &self.name, unchanged, leased).await {
            Err(Error::RefusedByMeta(
                MetaRefusal::DefinitionChanged { .. } | MetaRefusal::DefinitionAlreadyExists { .. },
            )) => Ok(false),
            written => written.map(|_| true),
        }
    }

    /// Applies `change` to the latest state, and returns the result.
    pub(super) async fn update(&self, change: impl Fn(&mut State)) -> Result<State, Error> {
        let changed = |stored: Option<&Definition>| {
            let mut state = State::of(stored);
            change(&mut state);
            Ok(state.document())
        };
        let mut retries = 0..WRITE_RETRIES;
        loop {
            match self.cluster.redefine(Kind::Acme, &self.name, &changed).await {
                Err(_) if retries.next().is_some() => sleep(Duration::from_secs(1)).await,
                written => return Ok(State::of(Some(&*written?))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use time::OffsetDateTime;

    use super::*;

    const DAY: u64 = 86_400;

    #[test]
    fn renewal_is_due_after_two_thirds_of_the_lifetime_even_with_a_wrong_clock() {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.not_before = OffsetDateTime::UNIX_EPOCH;
        params.not_after = params.not_before + time::Duration::days(90);
        let chain = params.self_signed(&key).unwrap().pem();
        let state = State::issued(String::new(), chain, key.serialize_pem()).unwrap();
        assert!(!state.is_due(0, 0, 60 * DAY - 1));
        assert!(state.is_due(0, 0, 60 * DAY));
        assert!(!state.is_due(365 * DAY, 0, 366 * DAY), "the clock is a year ahead");
        assert!(state.is_due(365 * DAY, 0, 60 * DAY), "the clock was corrected");
    }

    #[test]
    fn the_backoff_grows_to_an_hour_and_a_restart_shortens_it() {
        let mut state = State::default();
        for wait_s in [5, 20, 80, 320, 1_280, 3_600, 3_600] {
            state.fail("refused");
            assert!(!state.is_due(DAY, 0, DAY + wait_s - 1));
            assert!(state.is_due(DAY, 0, DAY + wait_s));
        }
        assert!(!state.is_due(DAY, DAY + 1, DAY + LEASE_S - 1));
        assert!(state.is_due(DAY, DAY + 1, DAY + LEASE_S));
    }
}
