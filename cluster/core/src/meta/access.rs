//! Permissions, and the proven identity of a device (P5).
//!
//! Each request names the permission that it needs where it enters; this file says what a permission includes.

use std::collections::BTreeSet;

use crate::ids::{DeviceId, Etag};
use crate::named::named;

/// A device's identity as its connection has proved it. Only `drover_node::identity` makes one, from a token or a
/// certificate; everything else passes it on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthenticatedDevice {
    pub device: DeviceId,
    /// The etag of the identity that the credential was checked against.
    pub credentials: Etag,
}

named! {
    /// A permission of an access policy (Azure IoT Hub: REST API; cluster administration is Drover's own).
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Permission {
        RegistryRead = "registry-read",
        /// Includes reading.
        RegistryWrite = "registry-write",
        /// Allows reading what a dashboard shows: telemetry, twins, presence, results of commands. Allows no changes, and hides keys.
        /// Azure IoT Hub has no such permission.
        ServiceRead = "service-read",
        /// Allows handling alarms, sending commands, calling methods and patching desired properties. Includes `ServiceRead`.
        /// Azure IoT Hub has no such permission, so its REST and AMQP APIs treat it as `ServiceRead`.
        ServiceOperate = "service-operate",
        /// Includes `ServiceOperate`.
        ServiceConnect = "service-connect",
        DeviceConnect = "device-connect",
        /// Members, placement, policies with their keys.
        ClusterAdmin = "cluster-admin",
    }
}

impl Permission {
    /// Whether this permission includes `needed`.
    pub fn implies(self, needed: Self) -> bool {
        let includes = match self {
            Self::RegistryWrite => Some(Self::RegistryRead),
            Self::ServiceConnect => Some(Self::ServiceOperate),
            Self::ServiceOperate => Some(Self::ServiceRead),
            Self::RegistryRead | Self::ServiceRead | Self::DeviceConnect | Self::ClusterAdmin => {
                None
            }
        };
        self == needed || includes.is_some_and(|included| included.implies(needed))
    }
}

/// Whether one of the granted permissions includes `needed`.
pub fn allows(granted: &BTreeSet<Permission>, needed: Permission) -> bool {
    granted.iter().any(|permission| permission.implies(needed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_to_change_includes_the_right_to_read_the_same_and_nothing_else() {
        let included = [
            (Permission::RegistryWrite, Permission::RegistryRead),
            (Permission::ServiceConnect, Permission::ServiceRead),
            (Permission::ServiceConnect, Permission::ServiceOperate),
            (Permission::ServiceOperate, Permission::ServiceRead),
        ];
        for granted in Permission::ALL {
            for needed in Permission::ALL {
                let expected = granted == needed || included.contains(&(granted, needed));
                assert_eq!(allows(&BTreeSet::from([granted]), needed), expected, "{granted:?}");
            }
        }
    }

    #[test]
    fn nothing_granted_allows_nothing() {
        assert!(Permission::ALL.iter().all(|needed| !allows(&BTreeSet::new(), *needed)));
    }
}
