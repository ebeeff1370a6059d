//! Finds the value for each `<secret>` in a file: in the environment, or else in the hub. A new definition gets random keys.

use std::collections::BTreeSet;

use drover_base::credentials::keys::{key_text, random_key};
use drover_core::definitions::secrets::{self, MASK, Secret};
use drover_core::document::{Object, Value};
use drover_core::documents::text;

use super::{Id, kinds};

/// Returns the value of an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The result for one document. Each problem begins with the path of its member.
#[derive(Debug, Default)]
pub(super) struct Filled {
    /// The password of a new user.
    pub(super) password: Option<Value>,
    /// Changes that a diff of concealed documents does not show.
    pub(super) notes: Vec<String>,
    pub(super) missing: Vec<String>,
    pub(super) problems: Vec<String>,
}

/// Replaces the masks in `document`. `used` collects the variables that were read, because two names can lead to the same one.
pub(super) fn fill(
    id: &Id,
    document: &mut Object,
    stored: Option<&Object>,
    environment: Environment<'_>,
    used: &mut BTreeSet<String>,
) -> Filled {
    let (kind, mut filled) = (id.0, Filled::default());
    let mut given = |path: &str, problems: &mut Vec<String>| {
        let variable = variable(id, path);
        let value = environment(&variable)?;
        if !used.insert(variable.clone()) {
            problems.push(format!("{path}: {variable} names another secret, too: rename one"));
        }
        Some(text(value))
    };
    if secrets::has_password(kind) {
        let path = kinds::PASSWORD;
        match document.remove(path) {
            Some(value) if value != text(MASK) => {
                filled
                    .problems
                    .push(format!("{path}: write {MASK}, and set {}", variable(id, path)));
            }
            // The hub shows no hash to compare with, so only a new user gets a password.
            Some(_) if stored.is_none() => {
                filled.password = given(path, &mut filled.problems);
                let advice = "or remove this member to create the user without a password";
                let missing = format!("{path}: set {}, {advice}", variable(id, path));
                filled.missing.extend(filled.password.is_none().then_some(missing));
            }
            Some(_) | None => {}
        }
    }
    let known = stored.map(|stored| secrets::values(kind, stored)).unwrap_or_default();
    secrets::each(kind, document, |path, secret, value| {
        if secrets::is_masked(value) {
            match given(path, &mut filled.problems) {
                Some(given) if secret.masked(&given) == secret.masked(value) => *value = given,
                Some(_) => {
                    let variable = variable(id, path);
                    let wanted = format!("the whole URL of the file, with each {MASK} filled in");
                    filled.problems.push(format!("{path}: {variable} must hold {wanted}"));
                }
                None if secret == Secret::Key && !known.contains_key(path) => {
                    *value = text(key_text(&random_key()));
                    filled.notes.push(format!("{path} is a new random key"));
                }
                None => {}
            }
        }
        if !secrets::is_masked(value) && known.get(path).is_some_and(|known| known != value) {
            filled.notes.push(format!("{path} has a new value"));
        }
    });
    if secrets::restore(kind, document, stored).is_err() {
        secrets::each(kind, document, |path, _, value| {
            let reason = if known.contains_key(path) {
                "the address has changed, so the stored secret is not used"
            } else {
                "the hub does not have this secret"
            };
            let missing = format!("{path}: {reason}: set {}", variable(id, path));
            filled.missing.extend(secrets::is_masked(value).then_some(missing));
        });
    }
    filled
}

/// Such as `DROVER_SECRET_ROUTE_ERP_HEADERS_AUTHORIZATION`. It never contains `__`, which marks the settings of a node.
fn variable((kind, name): &Id, path: &str) -> String {
    let all = format!("drover secret {} {name} {path}", kind.name()).to_ascii_uppercase();
    let words = all.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_")
}
