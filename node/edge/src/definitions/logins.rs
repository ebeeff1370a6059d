//! Prepares policies, users and the users of the broker. A key or a password that is left out stays as it is.
//!
//! A password is replaced by its hash before the proposal, so the log never contains one. A caller's own hash is dropped: it
//! could have parameters that exhaust the node at a sign-in. Only an MQTT user takes a hash of mosquitto, within limits.

use drover_base::credentials::keys::key_text;
use drover_base::credentials::mosquitto;
use drover_cluster::wire::Invalid;
use drover_core::definitions::secrets::MASK;
use drover_core::definitions::{Content, Definition, Kind, MqttUser, Spec, User};
use drover_core::document::{Object, Value};
use drover_core::secret::SecretHash;
use drover_proto::admin;

use crate::service::authentication::key;
use crate::service::problem::Problem;
use crate::service::secrets;
use crate::users::{local, preferences};

/// A new policy gets random keys. A wrong key is left for the core to refuse.
pub(super) fn policy(mut document: Object, known: Option<&Definition>) -> Object {
    // A document without keys is only a part of a policy. It must not widen what the stored keys may do.
    let is_partial = !document.contains_key("primaryKey") || !document.contains_key("secondaryKey");
    if let Some(scope) = known.and_then(Definition::policy).and_then(|it| it.scope.as_ref())
        && is_partial
    {
        document.entry("scope".to_owned()).or_insert_with(|| Value::Text(scope.text().to_owned()));
    }
    let kept = known.and_then(Definition::policy).map(|it| (&it.primary, &it.secondary)).unzip();
    for (member, kept) in [("primaryKey", kept.0), ("secondaryKey", kept.1)] {
        let given = document.get(member).map_or(Some(""), Value::as_text);
        if let Some(key) = given.and_then(|given| key(member, given, kept).ok()) {
            document.insert(member.to_owned(), Value::Text(key_text(&key)));
        }
    }
    document
}

pub(super) async fn user(
    mut document: Object,
    known: Option<&Definition>,
) -> Result<Object, Problem> {
    document.remove(User::HASH);
    let password = take_password(&mut document, known)?;
    preferences::check_zone(&document)?;
    let user = known.and_then(Definition::user);
    if user.is_some_and(|user| overrides_provider(user, &document)) {
        let problem = "the identity provider's groups decide it: change them, or their mapping";
        return Err(Invalid::new("role", problem).into());
    }
    let hash = match password {
        Some(password) => Some(local::hash(&password).await?),
        None => user.and_then(|user| user.password_hash.clone()),
    };
    document.extend(hash.map(|hash| (User::HASH.to_owned(), Value::Text(hash))));
    User::keep_sessions(&mut document, known);
    Ok(document)
}

pub(super) fn mqtt_user(
    mut document: Object,
    known: Option<&Definition>,
) -> Result<Object, Invalid> {
    document.remove(MqttUser::HASHES);
    let secret = take_password(&mut document, known)?.unwrap_or_default();
    let keep_former = match document.remove("keepFormer") {
        None | Some(Value::Null) => None,
        Some(Value::Bool(flag)) => Some(flag),
        Some(_) => return Err(Invalid::new("keepFormer", "use true or false")),
    };
    let kept = known.and_then(Definition::mqtt_user).and_then(|user| user.passwords.as_ref());
    if let Some(given) = document.remove(MqttUser::IMPORTED_HASH).filter(|it| *it != Value::Null) {
        if !secret.is_empty() {
            return Err(Invalid::new(MqttUser::IMPORTED_HASH, "give either this or a password"));
        }
        let text = given.as_text().unwrap_or_default();
        mosquitto::Hash::parse(text).map_err(|it| Invalid::new(MqttUser::IMPORTED_HASH, it))?;
        let hash = Value::Text(SecretHash::imported(text).to_text());
        document.insert(MqttUser::HASHES.to_owned(), Value::Array(vec![hash]));
    } else if kept.is_some() || !secret.is_empty() {
        let given = admin::Secret { secret, generate: false, keep_former };
        let passwords = secrets::passwords(&given, kept)?;
        let hashes = passwords.all().map(|hash| Value::Text(hash.to_text()));
        document.insert(MqttUser::HASHES.to_owned(), Value::Array(hashes.collect()));
    }
    Ok(document)
}

/// Whether a document changes rights that the user's next sign-in would set back.
fn overrides_provider(known: &User, document: &Object) -> bool {
    let Ok(content) = Content::read(Kind::User, document.clone()) else { return false };
    matches!(content.spec(), Spec::User(user) if user.provider.is_some() && user.rights != known.rights)
}

/// `None` keeps the stored password. So does the mask that an exported file has in its place.
fn take_password(
    document: &mut Object,
    known: Option<&Definition>,
) -> Result<Option<String>, Invalid> {
    match document.remove("password") {
        Some(Value::Text(password)) if password != MASK => Ok(Some(password)),
        Some(Value::Text(_)) if known.is_none() => {
            Err(Invalid::new("password", "no such secret is stored: give it"))
        }
        None | Some(Value::Null | Value::Text(_)) => Ok(None),
        Some(_) => Err(Invalid::new("password", "use a string")),
    }
}
