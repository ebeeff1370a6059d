//! Stores users, and signs local ones in. A password is replaced by its hash before the proposal, so the log never contains one.

use std::sync::{Arc, LazyLock};

use drover_cluster::wire::Invalid;
use drover_cluster::{Cluster, Error};
use drover_core::change::Condition;
use drover_core::definitions::{Content, Definition, Kind, Spec, User};
use drover_core::document::{Object, Value};

use super::passwords::Hasher;
use super::sessions::{Grant, Origin, SignedIn};
use crate::service::authorization::unauthenticated;
use crate::service::problem::Problem;

/// All ports share it, so a guesser gains nothing by using several.
static HASHER: LazyLock<Hasher> = LazyLock::new(Hasher::default);

/// Creates or replaces a user. Without the member `password`, the user keeps the stored one.
pub async fn define(
    cluster: &Cluster,
    name: &str,
    if_match: Condition,
    mut document: Object,
) -> Result<Arc<Definition>, Problem> {
    // A hash of the caller could have parameters that exhaust the node at a sign-in.
    document.remove(User::HASH);
    let given = match document.remove("password") {
        None | Some(Value::Null) => None,
        Some(Value::Text(password)) => Some(HASHER.hash("password", &password).await?),
        Some(_) => return Err(Invalid::new("password", "use a string").into()),
    };
    let complete = |known: Option<&Definition>| -> Result<Object, Error> {
        let known = known.and_then(Definition::user);
        if known.is_some_and(|known| overrides_provider(known, &document)) {
            let problem = "the identity provider's groups decide it: change them, or their mapping";
            return Err(Error::Invalid { field: "role".into(), problem: problem.into() });
        }
        let hash = given.clone().or_else(|| known?.password_hash.clone());
        let mut document = document.clone();
        document.extend(hash.map(|hash| (User::HASH.to_owned(), Value::Text(hash))));
        Ok(document)
    };
    Ok(cluster.redefine_if(Kind::User, name, if_match, complete).await?)
}

/// Whether a document changes rights that the user's next sign-in would set back.
fn overrides_provider(known: &User, document: &Object) -> bool {
    let Ok(content) = Content::read(Kind::User, document.clone()) else { return false };
    matches!(content.spec(), Spec::User(user) if user.provider.is_some() && user.rights != known.rights)
}

/// Opens a session, and returns its token. The error is the same for an unknown name, a wrong password and a disabled user.
pub async fn sign_in(
    cluster: &Cluster,
    (name, password): (&str, &str),
    origin: &Origin,
) -> Result<String, Problem> {
    let user = verified(cluster, (&name.trim().to_lowercase(), password), origin).await?;
    let user = user.ok_or_else(|| unauthenticated("the user name or the password is wrong"))?;
    Grant::new(cluster, &user, None).open(cluster, origin).await
}

/// Changes a user's own password, which ends all their sessions.
pub async fn change_password(
    cluster: &Cluster,
    user: &SignedIn,
    (current, new): (&str, &str),
    origin: &Origin,
) -> Result<(), Problem> {
    if let Some(provider) = &user.provider {
        let problem = format!("you sign in at {provider}: change your password there");
        return Err(Invalid::new("new_password", problem).into());
    }
    let stored = verified(cluster, (&user.name, current), origin).await?;
    let stored = stored.ok_or_else(|| Invalid::new("current_password", "it is wrong"))?;
    let mut document = stored.content.document().clone();
    document.insert(User::HASH.to_owned(), Value::Text(HASHER.hash("new_password", new).await?));
    cluster.define(Kind::User, &user.name, Condition::Match(stored.etag), document).await?;
    Ok(())
}

/// The enabled user with this name and password. Only the audit log learns why there is none.
async fn verified(
    cluster: &Cluster,
    (name, password): (&str, &str),
    origin: &Origin,
) -> Result<Option<Arc<Definition>>, Problem> {
    let stored = cluster.definition(Kind::User, name).ok();
    let user = stored.as_deref().and_then(Definition::user);
    let known = user.and_then(|user| user.password_hash.clone());
    let checked = HASHER.check((name, origin.address), known, password).await;
    let reason = match (&checked, user) {
        (Err(problem), _) => problem.text.as_str(),
        (Ok(_), None) => "there is no such user",
        (Ok(false), Some(_)) => "the password is wrong",
        (Ok(true), Some(user)) if user.is_disabled => "the user is disabled",
        (Ok(true), Some(_)) => return Ok(stored),
    };
    // An unknown name may be a password that was typed into the wrong field.
    let target = if user.is_some() { format!("sign-in as {name}") } else { "sign-in".to_owned() };
    origin.refuse(cluster, &target, reason);
    checked.map(|_| None)
}
