//! Prepares certificate authorities: checks a new certificate, and decides whether it needs a proof of possession.

use drover_base::credentials::certificate::check_authority;
use drover_cluster::wire::Invalid;
use drover_core::access::Permission;
use drover_core::definitions::{Authority, Content, Definition, Kind, Possession, Spec};
use drover_core::document::{Object, Value};

use crate::service::authorization::{Caller, denied};
use crate::service::problem::Problem;

/// 160 bits cannot be guessed, and their hex text still fits into a common name.
const CODE_BYTES: usize = 20;

/// A new code for a proof of possession.
pub fn verification_code() -> String {
    hex::encode(rand::random::<[u8; CODE_BYTES]>())
}

/// A proof belongs to its certificate. Without the member `verified`, the same certificate keeps its proof or its code.
pub(super) fn prepare(
    caller: &Caller,
    mut document: Object,
    known: Option<&Definition>,
    now_s: u64,
) -> Result<Object, Problem> {
    // The core refuses a document that cannot be read, and says why.
    let content = Content::read(Kind::Authority, document.clone());
    let Ok(Spec::Authority(given)) = content.as_ref().map(Content::spec) else {
        return Ok(document);
    };
    let same =
        known.and_then(Definition::authority).filter(|it| it.certificate == given.certificate);
    // A stored certificate is not checked again, so that an expired authority can still be disabled.
    if same.is_none() {
        check_authority(&given.certificate, now_s)
            .map_err(|unfit| Invalid::new("certificate", unfit))?;
    }
    let claimed = document.get(Authority::VERIFIED).map(|it| *it == Value::Bool(true));
    let code = match (claimed, same.map(|same| &same.possession)) {
        (None | Some(true), Some(Possession::Proven)) => None,
        (Some(true), _) if caller.may(Permission::ClusterAdmin) => None,
        (Some(true), _) => {
            return Err(denied(
                "verified: skipping the proof needs ClusterAdmin: remove it, and use drover authorities verify",
            ));
        }
        (_, Some(Possession::Unproven { code })) => Some(code.clone()),
        (_, Some(Possession::Proven) | None) => Some(verification_code()),
    };
    // `false` is not stored: its export would withdraw a later proof.
    document.remove(Authority::VERIFIED);
    document.remove(Authority::CODE);
    match code {
        Some(code) => document.insert(Authority::CODE.to_owned(), Value::Text(code)),
        None => document.insert(Authority::VERIFIED.to_owned(), Value::Bool(true)),
    };
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_do_not_repeat() {
        assert_ne!(verification_code(), verification_code());
    }
}
