//! How clients hand in tokens: SASL PLAIN (RFC 4616), and `put-token` (AMQP Claims-based Security 1.0).

use std::sync::Arc;

use drover_base::client_log::{self, Who};
use drover_base::credentials::{self, Denied, PolicyIdentity, Token, event_hubs};
use drover_base::user_input;
use drover_cluster::admission::{Holder, Refusal};
use drover_core::audit::{Actor, Protocol, Record};
use drover_core::device::Key;
use drover_core::ids::DeviceId;
use drover_edge::auth::requests::RequestError;
use drover_edge::logins::Login;
use drover_edge::service::audit::actor;
use drover_edge::service::authorization::{Caller, UsedKey};

use crate::address;
use crate::client::Client;
use crate::codec::Writer;
use crate::codec::message::Message;
use crate::credentials::Need;
use crate::error::{Condition, Error};
use crate::requests;

/// Logs in with `DEVICE@sas.HUB` or `DEVICE/MODULE@sas.HUB` and a token, or with a policy and its token or key.
pub(crate) async fn plain(client: &Client, user: &str, password: &str) -> Result<(), Error> {
    let (name, realm) = user.rsplit_once("@sas.").unwrap_or((user, "root."));
    if !realm.starts_with("root.") {
        let path = name.replacen("/modules/", "/", 1).replacen('/', "/modules/", 1);
        let ids = address::audience(&format!("hub/devices/{path}")).unwrap_or_default();
        return put_device(client, &ids, password).await;
    }
    match user_input::base64(password).and_then(Key::new) {
        Some(key) => {
            let host = client.hub.config.host();
            put_policy(client, &credentials::policy_token(host, name, &key, u64::MAX))
        }
        None => put_policy(client, password),
    }
}

/// Answers a request to `$cbs`.
pub(crate) async fn cbs(client: Arc<Client>, request: Vec<u8>) -> Result<Vec<u8>, Error> {
    let request = Message::read(&request)?;
    let put = put_token(&client, &request).await;
    Ok(requests::status(&request, put.map(|()| |body: &mut Writer<'_>| _ = body.nulls(1))))
}

async fn put_token(client: &Client, request: &Message<'_>) -> Result<(), Error> {
    let field = |name| request.application.get(name).text().unwrap_or_default();
    if field("operation") != "put-token" {
        return Err(Condition::NotAllowed.because("the only operation of $cbs is put-token"));
    }
    let body = request.body()?;
    let token = std::str::from_utf8(&body).ok().filter(|token| Token::parse(token).is_some());
    let other = "send a shared access signature: the hub takes no tokens of Microsoft Entra ID";
    let token = token.ok_or_else(|| Condition::Unauthorized.because(other))?;
    // The audience only says which device to look up. The token's own resource decides what it opens.
    match address::audience(field("name")) {
        Some(ids) => put_device(client, &ids, token).await,
        None => put_policy(client, token),
    }
}

/// `ids` are the readings of one name. An empty token stands for the client's certificate.
pub(crate) async fn put_device(
    client: &Client,
    ids: &[DeviceId],
    token: &str,
) -> Result<(), Error> {
    let mut refusal = refusal(RequestError::Denied);
    for id in ids {
        match client.hub.authenticator.verify(&client.peer, id, token.as_bytes()).await {
            Ok(proof) => {
                client.count_for(&Holder::Device(id.clone()))?;
                let login = Login::of_proof(&proof);
                client.admit(|known, now_s| known.add_device(token, proof, now_s))?;
                client.note_login(login);
                return Ok(());
            }
            Err(error) => refusal = self::refusal(error),
        }
    }
    Err(refusal)
}

/// A client that has proved nothing does not learn whether the device exists.
pub(crate) fn refusal(error: RequestError) -> Error {
    match error {
        RequestError::Denied => Condition::Unauthorized
            .because("the credential is not valid for this device: the log of the hub says why"),
        RequestError::Disabled => Condition::Unauthorized.because("the device is disabled"),
        RequestError::Unknown => Condition::NotFound.because("the device is not registered"),
        RequestError::Unavailable => {
            Condition::ServerBusy.because("the hub cannot connect the device now: try again")
        }
        RequestError::Crowded => Condition::ResourceLimit.because(Refusal::Crowded),
        RequestError::Failed(error) => error.into(),
    }
}

/// Takes a token of a policy, for the whole hub or for its Event Hubs endpoint.
pub(crate) fn put_policy(client: &Client, token: &str) -> Result<(), Error> {
    let (cluster, hosts) = (&client.hub.cluster, &client.hub.config.host_names);
    let (trust, now_s) = (cluster.trust(), cluster.now_s());
    let verified = credentials::verify_policy(&trust, token, hosts, now_s).map(|it| (it, None));
    let verified = verified.or_else(|_| {
        event_hubs::verify(&trust, token, hosts, now_s).map(|(it, scope)| (it, Some(scope)))
    });
    let (PolicyIdentity { name, expires_s, .. }, scope) = verified.map_err(|denied| {
        client_log::refused(client.peer.address, Who::Unknown, None, &denied);
        let stranger = Actor::anonymous(client.peer.address, Protocol::Amqp);
        cluster.record(Record::refusal(stranger, "sign-in", &denied.to_string()));
        Condition::Unauthorized.because(if denied == Denied::OtherHub {
            format!("the token is for a hub of another name: this one is {}", hosts.join(", "))
        } else {
            "the token is not valid here: sign it with a key of an access policy, and check its expiry".to_owned()
        })
    })?;
    let policy = trust.policies[&name].clone();
    let key = UsedKey::of_token(token, &policy);
    let caller = Caller::Policy { name, policy, key, expires_s, session: None };
    cluster.record(Record::sign_in(actor(&caller, client.peer.address, Protocol::Amqp), "token"));
    let holder = caller.holder();
    client.peer.permit.prove(&holder).map_err(|refusal| Condition::ServerBusy.because(refusal))?;
    client.count_for(&holder)?;
    client.admit(|known, now_s| known.add_policy(token, (caller.clone(), scope), now_s))?;
    client.note_login(Login::BackEnds(vec![caller]));
    Ok(())
}

/// The policy with which a back end attaches a link.
pub(crate) fn caller(client: &Client, need: Need<'_>) -> Result<Caller, Error> {
    let (trust, now_s) = (client.hub.cluster.trust(), client.hub.cluster.now_s());
    let find = |need| client.credentials(|known| known.caller(need, &trust, now_s));
    find(need).ok_or_else(|| {
        let known = find(Need::Anything).unwrap_or(Caller::Anyone);
        let actor = actor(&known, client.peer.address, Protocol::Amqp);
        client.hub.cluster.record(Record::refusal(actor, need.name(), "no token permits it"));
        if let Some(scope) = known.scope().filter(|_| !matches!(need, Need::Commands)) {
            return Condition::Unauthorized.because(scope.refusal());
        }
        let permission = if matches!(need, Need::Commands | Need::Service) { "service-connect" } else { "service-read" };
        let problem = format!("first send a token for this address to $cbs, of a policy with the permission {permission}");
        Condition::Unauthorized.because(problem)
    })
}
