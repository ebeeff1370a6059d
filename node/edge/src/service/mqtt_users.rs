//! Stores the users of the MQTT broker, whichever API they come by. A password is replaced by its hash before the proposal.

use std::sync::Arc;

use drover_cluster::wire::Invalid;
use drover_cluster::{Cluster, Error};
use drover_core::change::Condition;
use drover_core::definitions::secrets::without_hashes;
use drover_core::definitions::{Definition, Kind, MqttUser};
use drover_core::document::{Object, Value};
use drover_proto::admin;

use super::secrets;

/// Creates or replaces a user. With an empty `password` it keeps the ones that it has.
pub async fn define(
    cluster: &Cluster,
    name: &str,
    if_match: Condition,
    document: Object,
    password: &admin::Secret,
) -> Result<Arc<Definition>, Error> {
    let complete = |known: Option<&Definition>| -> Result<Object, Error> {
        let kept = known.and_then(Definition::mqtt_user).and_then(|user| user.passwords.as_ref());
        let mut document = without_hashes(Kind::MqttUser, &document);
        if kept.is_some() || !password.secret.is_empty() {
            let passwords = secrets::passwords(password, kept)
                .map_err(|Invalid { field, problem }| Error::Invalid { field, problem })?;
            let hashes = passwords.all().map(|hash| Value::Text(hash.to_text()));
            document.insert(MqttUser::HASHES.to_owned(), Value::Array(hashes.collect()));
        }
        Ok(document)
    };
    cluster.redefine_if(Kind::MqttUser, name, if_match, complete).await
}

/// Removes the keys `password` and `keepFormer` from a document that a person has written.
pub fn take_password(document: &mut Object) -> Result<admin::Secret, Invalid> {
    let secret = match document.remove("password") {
        None | Some(Value::Null) => String::new(),
        Some(Value::Text(text)) => text,
        Some(_) => return Err(Invalid::new("password", "use a string")),
    };
    let keep_former = match document.remove("keepFormer") {
        None | Some(Value::Null) => None,
        Some(Value::Bool(flag)) => Some(flag),
        Some(_) => return Err(Invalid::new("keepFormer", "use true or false")),
    };
    Ok(admin::Secret { secret, generate: false, keep_former })
}
