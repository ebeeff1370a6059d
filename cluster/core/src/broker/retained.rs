//! Retained messages, and the quota that each sender has for them in each shard (P6).

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, LogTime, Offset};
use crate::refusal::Refusal;
use crate::shard::payload::Message;

const SMALL_QUOTA_COUNT: u64 = 1_000;
const SMALL_QUOTA_BYTES: u64 = 4 << 20;
/// Gateways and back ends describe many devices.
const LARGE_QUOTA_COUNT: u64 = 50_000;
const LARGE_QUOTA_BYTES: u64 = 64 << 20;

/// The retained message of a topic, at the topic's home.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Retained {
    /// The device or key under which it was appended.
    #[n(0)]
    pub key: DeviceId,
    #[n(1)]
    pub offset: Offset,
    #[n(2)]
    pub account: Account,
    #[n(3)]
    pub expires: Option<LogTime>,
    #[n(4)]
    pub message: Message,
}

/// The holder of a quota: a device with its children, or a user with all its sessions.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Account {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub is_large: bool,
}

impl Account {
    pub fn of(sender: &DeviceId, is_gateway: bool) -> Self {
        let is_large = is_gateway || sender.is_client() || sender.is_child();
        Self { name: sender.family().to_owned(), is_large }
    }

    fn quota(&self) -> Usage {
        if self.is_large {
            Usage { count: LARGE_QUOTA_COUNT, bytes: LARGE_QUOTA_BYTES }
        } else {
            Usage { count: SMALL_QUOTA_COUNT, bytes: SMALL_QUOTA_BYTES }
        }
    }
}

/// The retained messages of an account in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Usage {
    #[n(0)]
    pub count: u64,
    #[n(1)]
    pub bytes: u64,
}

impl Usage {
    /// The usage after a message of one size has replaced another. `None`: there is no such message.
    pub fn replaced(self, old: Option<u64>, new: Option<u64>) -> Self {
        Self {
            count: (self.count + u64::from(new.is_some())).saturating_sub(old.is_some().into()),
            bytes: (self.bytes + new.unwrap_or(0)).saturating_sub(old.unwrap_or(0)),
        }
    }

    /// Refuses growth beyond the quota.
    pub fn check_growth(self, before: Self, account: &Account) -> Result<(), Refusal> {
        let quota = account.quota();
        if self.count > quota.count.max(before.count) || self.bytes > quota.bytes.max(before.bytes)
        {
            return Err(Refusal::RetainedQuota { limit: quota.count, limit_bytes: quota.bytes });
        }
        Ok(())
    }
}

/// A message that is to be retained.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Claim {
    #[n(0)]
    pub topic: String,
    /// `None`: the message deletes.
    #[n(1)]
    pub bytes: Option<u64>,
}

/// The usage of an account, and the sizes of its messages on the topics that it claims.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Holdings {
    pub usage: Usage,
    pub sizes: BTreeMap<String, u64>,
}

impl Holdings {
    /// Refuses claims that would exceed the quota at any point.
    pub fn check(mut self, account: &Account, claims: &[Claim]) -> Result<(), Refusal> {
        for Claim { topic, bytes } in claims {
            let old = self.sizes.remove(topic);
            self.sizes.extend(bytes.map(|bytes| (topic.clone(), bytes)));
            let usage = self.usage.replaced(old, *bytes);
            usage.check_growth(self.usage, account)?;
            self.usage = usage;
        }
        Ok(())
    }
}
