//! Opens the session of a device after its CONNECT, and logs refusals.

use drover_base::client_log;
use drover_edge::auth::{Authenticated, Claim, OpenError};
use drover_edge::peer::Peer;

use super::context::ServerContext;
use super::login::Login;
use super::session::Opened;
use super::status;

/// Returns what the session state machine needs to know, and the connection to the cluster.
pub(super) async fn open(
    shared: &ServerContext,
    peer: &Peer,
    login: &Login,
) -> Result<(Opened, Authenticated), OpenError> {
    let Login { device, password, clean_session, model_id, will } = login;
    let (model_id, will) = (model_id.as_deref(), will.as_ref());
    let claim = Claim { device, token: password, clean_session: *clean_session, model_id, will };
    let authenticated = shared.authenticator.open(peer, claim, |refused| {
        let code = status::return_code(refused.error);
        client_log::refused(peer.address, refused.who(device), Some(code), &refused.reason);
    });
    let authenticated = authenticated.await?;
    let opened = Opened {
        epoch: authenticated.session.epoch(),
        session_present: authenticated.session.session_present(),
        subscriptions: authenticated.session.subscriptions().clone(),
        expires_s: authenticated.expires_s,
    };
    Ok((opened, authenticated))
}
