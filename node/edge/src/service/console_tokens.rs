//! Revokes sign-in links and sessions of the console in the whole cluster.

use drover_base::credentials::console::Claims;
use drover_cluster::{Cluster, Error};
use drover_core::definitions::{Definition, Kind};

pub fn is_revoked(token: &Claims, cluster: &Cluster) -> bool {
    let definition = cluster.definition(Kind::Revocations, &token.policy).ok();
    let list = definition.as_deref().and_then(Definition::revocations);
    list.is_some_and(|list| list.contains(&format!("{:x}", token.id), token.issued_s))
        || is_before_restore(token, cluster)
}

/// A restore or a recovery may have lost the token's revocation. One whose clock was ahead must not lock the console.
fn is_before_restore(token: &Claims, cluster: &Cluster) -> bool {
    let restored_s = cluster.meta().and_then(|meta| meta.restore).map(|it| it.at.get() / 1_000);
    restored_s.is_some_and(|at_s| token.issued_s < at_s && at_s <= cluster.now_s())
}

/// Returns `true` to the first caller only.
pub async fn revoke(token: &Claims, cluster: &Cluster) -> Result<bool, Error> {
    if is_before_restore(token, cluster) {
        return Ok(false);
    }
    let id = format!("{:x}", token.id);
    let add = |current: Option<&Definition>| {
        let mut list = current.and_then(Definition::revocations).cloned().unwrap_or_default();
        if list.contains(&id, token.issued_s) {
            return Err(Error::Invalid { field: "token".into(), problem: "revoked".into() });
        }
        list.insert(&id, token.issued_s);
        Ok(list.document())
    };
    match cluster.redefine(Kind::Revocations, &token.policy, add).await {
        Ok(_) => Ok(true),
        Err(_) if is_revoked(token, cluster) => Ok(false),
        Err(error) => Err(error),
    }
}
