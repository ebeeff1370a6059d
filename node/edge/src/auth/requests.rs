//! The login of devices that send single requests (HTTPS), without a session.
//!
//! A connection remembers the device that it last spoke for. While that device repeats the same credential, a request is let in
//! without asking another node: apply refuses it if the identity has changed since, and then the credential is checked again.

use std::sync::Arc;

use drover_base::client_log;
use drover_base::credentials::{Denied, DeviceProof, Grant, Token};
use drover_cluster::hub::requests::Requests;
use drover_cluster::{Error, admission};
use drover_core::change::Refusal;
use drover_core::ids::DeviceId;
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;

use super::{Authenticator, Failure, Refused};
use crate::logins::{self, Login};
use crate::peer::Peer;

/// The device that has last proved its identity over a connection. It is empty until the first request of a device.
#[derive(Debug, Clone, Default)]
pub struct CachedLogin(Arc<Mutex<Option<Arc<Caller>>>>);

#[derive(Debug)]
struct Caller {
    token: Box<[u8]>,
    /// When the credential expires, in seconds since 1970.
    expires_s: u64,
    /// `None` if the credential rests on the device's own record only.
    grant: Option<Grant>,
    requests: Arc<Requests>,
}

/// Why a request failed.
#[derive(Debug)]
pub enum RequestError {
    /// The credential is wrong. It is the same for all reasons, so that nobody can probe for ids.
    Denied,
    /// The client has proved that it may know that the device is disabled.
    Disabled,
    /// A policy has signed the token, and there is no such device.
    Unknown,
    /// The credential could not be checked: try again.
    Unavailable,
    /// The device has used its share of the connections.
    Crowded,
    /// The cluster has refused the request itself.
    Failed(Error),
}

impl CachedLogin {
    fn get(&self) -> Option<Arc<Caller>> {
        self.0.lock().clone()
    }

    fn set(&self, caller: Option<Arc<Caller>>) {
        *self.0.lock() = caller;
    }
}

impl Authenticator {
    /// Checks the credential of a device. Call it before the body of a request is read, unless that is short, so that
    /// unauthenticated clients take little memory.
    pub async fn check(
        &self,
        (peer, login): (&Peer, &CachedLogin),
        device: &DeviceId,
        token: &[u8],
    ) -> Result<Option<Grant>, RequestError> {
        self.caller(peer, login, device, token).await.map(|caller| caller.grant.clone())
    }

    /// Checks a credential that a device hands in before it needs it, or to renew an earlier one.
    pub async fn verify(
        &self,
        peer: &Peer,
        device: &DeviceId,
        token: &[u8],
    ) -> Result<DeviceProof, RequestError> {
        match self.prove(peer, device, token).await {
            Ok(proof) => Ok(proof),
            Err(failure) => {
                if let Failure::Denied(denied) = &failure {
                    self.note_problem(device, peer.address, &denied.to_string());
                } else if let Failure::Stranger(denied) = &failure {
                    self.note_stranger(Some(device), peer.address, &denied.to_string());
                }
                Err(self.refuse_request(peer, device, token, failure).await)
            }
        }
    }

    /// Carries out a request of a device. If its identity has changed, its credential is checked again, once.
    pub async fn request<T, F>(
        &self,
        (peer, login): (&Peer, &CachedLogin),
        device: &DeviceId,
        token: &[u8],
        request: impl Fn(Arc<Requests>) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let caller = self.caller(peer, login, device, token).await?;
        match request(Arc::clone(&caller.requests)).await {
            Err(Error::Refused(refusal)) if is_about_identity(&refusal) => login.set(None),
            answer => return answer.map_err(RequestError::Failed),
        }
        let caller = self.caller(peer, login, device, token).await?;
        request(Arc::clone(&caller.requests)).await.map_err(RequestError::Failed)
    }

    async fn caller(
        &self,
        peer: &Peer,
        login: &CachedLogin,
        device: &DeviceId,
        token: &[u8],
    ) -> Result<Arc<Caller>, RequestError> {
        if let Some(caller) = login.get().filter(|caller| self.still_counts(caller, device, token))
        {
            return Ok(caller);
        }
        match self.prove_caller(peer, device, token).await {
            Ok(caller) => {
                self.attempts.succeeded(peer.address, device);
                let caller = Arc::new(caller);
                login.set(Some(Arc::clone(&caller)));
                Ok(caller)
            }
            Err(failure) => Err(self.refuse_request(peer, device, token, failure).await),
        }
    }

    fn still_counts(&self, caller: &Caller, device: &DeviceId, token: &[u8]) -> bool {
        caller.requests.device() == device
            && bool::from(caller.token.ct_eq(token))
            && caller.expires_s > self.cluster.now_s()
            && caller.grant.as_ref().is_none_or(|grant| grant.holds(&self.cluster.trust()))
    }

    async fn prove_caller(
        &self,
        peer: &Peer,
        device: &DeviceId,
        token: &[u8],
    ) -> Result<Caller, Failure> {
        let proof = self.prove(peer, device, token).await?;
        logins::watch(&self.cluster, &peer.permit, Login::of_proof(&proof));
        let requests = self.cluster.requests_of(proof.authenticated).map_err(Failure::Refused)?;
        let requests = Arc::new(requests);
        let (expires_s, grant) = (proof.expires_s, proof.grant);
        Ok(Caller { token: token.into(), expires_s, grant, requests })
    }

    /// Logs the refusal, and delays it after too many failures.
    pub(super) async fn refuse_request(
        &self,
        peer: &Peer,
        device: &DeviceId,
        token: &[u8],
        failure: Failure,
    ) -> RequestError {
        let error = match &failure {
            Failure::Denied(Denied::Disabled) => RequestError::Disabled,
            // The signature of a policy is checked before the device is looked for.
            Failure::Stranger(Denied::UnknownDevice) if is_by_policy(token) => {
                RequestError::Unknown
            }
            Failure::Denied(_) | Failure::Stranger(_) => RequestError::Denied,
            Failure::NoPermit(admission::Refusal::Crowded) => RequestError::Crowded,
            Failure::Unchecked(_)
            | Failure::Refused(_)
            | Failure::NoPermit(_)
            | Failure::GivenUp => RequestError::Unavailable,
        };
        let refused = Refused::from(failure);
        client_log::refused(peer.address, refused.who(device), None, &refused.reason);
        if matches!(error, RequestError::Denied) {
            self.hold_back(peer.address, device).await;
        }
        error
    }
}

fn is_by_policy(token: &[u8]) -> bool {
    let token = std::str::from_utf8(token).ok().and_then(Token::parse);
    token.is_some_and(|token| token.policy().is_some())
}

/// Whether the identity was changed, disabled or deleted since its credential was checked.
pub fn is_about_identity(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::CredentialsChanged
            | Refusal::DeviceDisabled { .. }
            | Refusal::DeviceNotFound { .. }
            | Refusal::ModuleNotFound { .. }
    )
}
