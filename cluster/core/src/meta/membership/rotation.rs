//! The rotation of the hub's CA (decision 82).
//!
//! The new CA signs from the first moment, and the previous one is still trusted. The rotation can finish once every member has
//! adopted the new CA. The program creates and checks the certificates.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Membership, MembershipRefusal, Rotation, Signer};
use crate::ids::NodeId;
use crate::meta::Meta;

impl Membership {
    /// The certificates of the hub's CAs that are trusted now. The one that signs comes first.
    pub fn authorities(&self) -> impl Iterator<Item = &Bytes> {
        let current = self.signer.iter().map(|signer| &signer.certificate);
        current.chain(self.rotation.iter().map(|rotation| &rotation.previous))
    }

    /// The part that a restore keeps, because devices may trust the hub's CAs.
    pub fn restored(self) -> Self {
        let rotation = self.rotation.map(|it| Rotation { adopted: BTreeSet::new(), ..it });
        Self { signer: self.signer, rotation, ..Self::default() }
    }
}

impl Meta {
    /// The members that have not adopted the new CA yet.
    pub fn awaiting_ca(&self) -> impl Iterator<Item = NodeId> {
        let rotation = self.membership.rotation.as_ref();
        let awaits = move |node: &NodeId| rotation.is_some_and(|it| !it.adopted.contains(node));
        self.members.keys().copied().filter(awaits)
    }
}

pub(super) fn begin(
    membership: &mut Membership,
    signer: &Signer,
    rotation: &Rotation,
) -> Result<(), MembershipRefusal> {
    if !membership.authorities().eq([&rotation.previous]) {
        return Err(MembershipRefusal::RotationInProgress);
    }
    membership.signer = Some(signer.clone());
    membership.rotation = Some(rotation.clone());
    Ok(())
}

pub(super) fn adopt(
    membership: &mut Membership,
    node: NodeId,
    certificate: &Bytes,
) -> Result<(), MembershipRefusal> {
    let is_current = membership.authorities().next() == Some(certificate);
    let rotation = membership.rotation.as_mut().filter(|_| is_current);
    rotation.ok_or(MembershipRefusal::NoRotation)?.adopted.insert(node);
    Ok(())
}

pub(super) fn finish(meta: &mut Meta) -> Result<(), MembershipRefusal> {
    if let Some(node) = meta.awaiting_ca().next() {
        return Err(MembershipRefusal::CaNotAdopted { node });
    }
    meta.membership.rotation.take().ok_or(MembershipRefusal::NoRotation)?;
    // A token makes its holder trust the previous CA.
    meta.membership.tokens.clear();
    Ok(())
}
