//! Signs local users in, and changes their passwords.

use std::sync::{Arc, LazyLock};

use drover_cluster::Cluster;
use drover_cluster::wire::Invalid;
use drover_core::change::Condition;
use drover_core::definitions::{Definition, Kind, User};
use drover_core::document::Value;

use super::passwords::Hasher;
use super::sessions::{Grant, Origin, SignedIn};
use crate::service::authorization::unauthenticated;
use crate::service::problem::Problem;

/// All ports share it, so a guesser gains nothing by using several.
static HASHER: LazyLock<Hasher> = LazyLock::new(Hasher::default);

/// The hash of a new password, or the reason why it is not accepted.
pub(crate) async fn hash(password: &str) -> Result<String, Problem> {
    HASHER.hash("password", password).await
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
    User::keep_sessions(&mut document, Some(&*stored));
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
