//! The time zone and the start dashboard of a user. Users set their own, and stay signed in.

use std::sync::LazyLock;

use drover_cluster::Cluster;
use drover_cluster::wire::{Invalid, zones};
use drover_core::change::Condition;
use drover_core::definitions::{Kind, Scope, User};
use drover_core::document::{Object, Value};
use drover_core::documents::text;
use drover_core::refusal::Class;

use super::sessions::SignedIn;
use super::tally::Tally;
use crate::service::problem::Problem;

/// Changes of one user at one node in a minute. Each is an entry of the meta group's log, and even a viewer can make them.
const CHANGES_MAX: u32 = 20;

static CHANGES: LazyLock<Tally> = LazyLock::new(Tally::default);

/// `None` keeps a value, and an empty text removes it.
pub async fn set(
    cluster: &Cluster,
    user: &SignedIn,
    time_zone: Option<&str>,
    start_dashboard: Option<&str>,
) -> Result<(), Problem> {
    let stored = cluster.definition(Kind::User, &user.name)?;
    let mut document = stored.content.document().clone();
    for (key, given) in User::PREFERENCES.into_iter().zip([time_zone, start_dashboard]) {
        if given == Some("") {
            document.remove(key);
        } else if let Some(given) = given {
            document.insert(key.to_owned(), text(given));
        }
    }
    if document == *stored.content.document() {
        return Ok(());
    }
    check_zone(&document)?;
    check_dashboard(cluster, &document, Some(stored.content.document()))?;
    if CHANGES.add(&user.name) > CHANGES_MAX {
        let advice = "too many changes of preferences: wait for a minute";
        return Err(Problem::new(Class::Exhausted, "TOO_MANY_ATTEMPTS", advice));
    }
    User::keep_sessions(&mut document, Some(&*stored));
    cluster.define(Kind::User, &user.name, Condition::Match(stored.etag), document).await?;
    Ok(())
}

/// The core has no database of zones.
pub(crate) fn check_zone(user: &Object) -> Result<(), Invalid> {
    let problem = user.get("timeZone").and_then(Value::as_text).and_then(zones::problem);
    problem.map_or(Ok(()), |problem| Err(Invalid::new("timeZone", problem)))
}

/// Refuses a new start dashboard that the user cannot open. A hidden dashboard gets the same error as one that does not exist.
///
/// The stored one passes, so that a deleted dashboard never prevents another change of its user.
pub(crate) fn check_dashboard(
    cluster: &Cluster,
    user: &Object,
    stored: Option<&Object>,
) -> Result<(), Invalid> {
    const KEY: &str = "startDashboard";
    let new = user.get(KEY).filter(|given| Some(*given) != stored.and_then(|it| it.get(KEY)));
    let Some(dashboard) = new.and_then(Value::as_text) else { return Ok(()) };
    let scope = user.get(Scope::KEY).and_then(Value::as_text).and_then(|it| Scope::parse(it).ok());
    if cluster.within(scope.as_ref()).definition(Kind::Dashboard, dashboard).is_ok() {
        return Ok(());
    }
    let problem = if scope.is_some() {
        "there is no such dashboard for this user: give one of the user's scope, or a shared one"
    } else {
        "there is no such dashboard: create it first"
    };
    Err(Invalid::new(KEY, problem))
}
