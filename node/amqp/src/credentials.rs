//! The verified credentials of a connection, and what they permit (P5).
//!
//! A connection may have tokens of many devices and policies. A link rests on whichever of them permits it, so a renewal needs no
//! link to be touched, and an expiry ends only the links that no other token covers.

use std::collections::BTreeMap;

use drover_base::credentials::event_hubs::Scope;
use drover_base::credentials::{DeviceProof, Grant};
use drover_core::access::Permission;
use drover_core::definitions::Trust;
use drover_core::ids::{DeviceId, ShardId};
use drover_edge::service::authorization::Caller;

use crate::error::{Condition, Error};
use crate::transport::{LINKS_MAX, Limits};

/// Devices on one connection (Azure IoT Hub: multiplexing).
pub(crate) const DEVICES_MAX: usize = 1_000;
/// A device has six links, and may attach one again before the old one is gone.
const LINKS_PER_DEVICE: usize = 8;
/// Some SDKs send a token for each partition that they read.
const POLICY_TOKENS_MAX: usize = 256;

/// What a link wants to do.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need<'a> {
    /// To stay connected.
    Anything,
    /// To be this device or module.
    Device(&'a DeviceId),
    /// To send commands. It is the only need that a policy with a scope can meet.
    Commands,
    /// To take feedback and notifications.
    Service,
    /// To ask for the partitions and their ends.
    Management,
    /// To read a partition for a consumer group.
    Partition(&'a str, ShardId),
}

impl Need<'_> {
    /// For the audit log.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Anything => "connection",
            Self::Device(_) => "device",
            Self::Commands => "commands",
            Self::Service => "feedback",
            Self::Management => "management",
            Self::Partition(..) => "partition",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Credentials {
    devices: BTreeMap<DeviceId, Box<OfDevice>>,
    policies: Vec<OfPolicy>,
    /// Until when a device that registers may stay, in seconds since 1970.
    registers_until_s: u64,
    /// The most devices that the connection had credentials for. Their links count until the client detaches them.
    devices_seen: usize,
}

#[derive(Debug)]
struct OfDevice {
    /// Empty if the device has a certificate.
    token: Box<str>,
    expires_s: u64,
    grant: Option<Grant>,
}

#[derive(Debug)]
struct OfPolicy {
    token: Box<str>,
    caller: Caller,
    /// `None`: the token is for the whole hub.
    scope: Option<Scope>,
}

impl OfPolicy {
    fn permits(&self, need: Need<'_>) -> bool {
        let (scope, may) = (self.scope.as_ref(), |permission| self.caller.may(permission));
        match need {
            Need::Anything => true,
            Need::Commands => scope.is_none() && may(Permission::ServiceConnect),
            _ if self.caller.scope().is_some() => false,
            Need::Device(_) => scope.is_none() && may(Permission::DeviceConnect),
            Need::Service => scope.is_none() && may(Permission::ServiceConnect),
            Need::Management => may(Permission::ServiceRead),
            Need::Partition(group, shard) => {
                may(Permission::ServiceRead)
                    && scope.is_none_or(|it| it.covers(group, shard.number()))
            }
        }
    }

    fn expires_s(&self) -> u64 {
        if let Caller::Policy { expires_s, .. } = self.caller { expires_s } else { 0 }
    }
}

impl Credentials {
    /// Replaces the device's former token.
    pub(crate) fn add_device(
        &mut self,
        token: &str,
        proof: DeviceProof,
        now_s: u64,
    ) -> Result<(), Error> {
        let DeviceProof { authenticated, expires_s, grant } = proof;
        if self.devices.len() >= DEVICES_MAX {
            self.devices.retain(|id, known| known.expires_s > now_s && *id != authenticated.device);
        }
        if self.devices.len() >= DEVICES_MAX {
            return Err(too_many_devices());
        }
        self.devices.insert(
            authenticated.device,
            Box::new(OfDevice { token: token.into(), expires_s, grant }),
        );
        self.devices_seen = self.devices_seen.max(self.devices.len());
        Ok(())
    }

    /// Replaces the former token of the same policy and scope.
    pub(crate) fn add_policy(
        &mut self,
        token: &str,
        (caller, scope): (Caller, Option<Scope>),
        now_s: u64,
    ) -> Result<(), Error> {
        let is_former = |it: &OfPolicy| it.caller.name() == caller.name() && it.scope == scope;
        self.policies.retain(|known| known.expires_s() > now_s && !is_former(known));
        if self.policies.len() >= POLICY_TOKENS_MAX {
            let problem = format!(
                "a connection may have {POLICY_TOKENS_MAX} tokens of policies: send one for the whole hub"
            );
            return Err(Condition::ResourceLimit.because(problem));
        }
        self.policies.push(OfPolicy { token: token.into(), caller, scope });
        Ok(())
    }

    pub(crate) fn add_applicant(&mut self, until_s: u64) {
        self.registers_until_s = until_s;
    }

    pub(crate) fn has_device(&self, device: &DeviceId) -> bool {
        self.devices.contains_key(device)
    }

    /// Whether the connection has the credential of one device at most, and none of a policy.
    pub(crate) fn is_of_one_device(&self) -> bool {
        self.devices_seen <= 1 && self.policies.is_empty()
    }

    pub(crate) fn links(&self) -> usize {
        let of_devices = Limits::STRANGER.links + LINKS_PER_DEVICE * self.devices_seen;
        if self.policies.is_empty() { of_devices } else { LINKS_MAX }
    }

    /// Until when a credential permits this, in seconds since 1970. `None`: none does.
    pub(crate) fn until(&self, need: Need<'_>, trust: &Trust, now_s: u64) -> Option<u64> {
        let own = match need {
            Need::Anything => {
                let of_devices = self.devices.keys().filter_map(|id| self.own(id, trust, now_s));
                of_devices
                    .map(|own| own.expires_s)
                    .chain([self.registers_until_s])
                    .find(|it| *it > now_s)
            }
            Need::Device(device) => self.own(device, trust, now_s).map(|own| own.expires_s),
            Need::Commands | Need::Service | Need::Management | Need::Partition(..) => None,
        };
        own.max(self.policy(need, trust, now_s).map(OfPolicy::expires_s))
    }

    /// The token to open a device's session with, and whether it was verified for this device.
    pub(crate) fn token_of(
        &self,
        device: &DeviceId,
        trust: &Trust,
        now_s: u64,
    ) -> Option<(Box<str>, bool)> {
        let own = self.own(device, trust, now_s).map(|own| (own.token.clone(), true));
        own.or_else(|| {
            Some((self.policy(Need::Device(device), trust, now_s)?.token.clone(), false))
        })
    }

    /// The policy that permits this.
    pub(crate) fn caller(&self, need: Need<'_>, trust: &Trust, now_s: u64) -> Option<Caller> {
        self.policy(need, trust, now_s).map(|policy| policy.caller.clone())
    }

    fn own(&self, device: &DeviceId, trust: &Trust, now_s: u64) -> Option<&OfDevice> {
        let own = self.devices.get(device)?;
        (own.expires_s > now_s && own.grant.as_ref().is_none_or(|it| it.holds(trust)))
            .then_some(own)
    }

    fn policy(&self, need: Need<'_>, trust: &Trust, now_s: u64) -> Option<&OfPolicy> {
        let counts = |it: &&OfPolicy| it.permits(need) && it.caller.still_stands(trust, now_s);
        self.policies.iter().filter(counts).max_by_key(|it| it.expires_s())
    }
}

pub(crate) fn too_many_devices() -> Error {
    Condition::ResourceLimit
        .because(format!("a connection may have {DEVICES_MAX} devices: open another one"))
}
