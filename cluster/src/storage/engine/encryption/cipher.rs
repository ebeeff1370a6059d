//! Encrypts the values of records with AES-256-GCM. The record's key is the associated data.
//!
//! An encrypted value is a marker, the nonce, the ciphertext and the tag. The nonce is the number of the data key, then the count
//! of bytes that this key has encrypted before. Only the process that has created a data key encrypts with it, so no nonce repeats.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use drover_core::ids::GroupId;
use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};

use crate::storage::{Error, Table, keys};

/// No value of CBOR or protobuf begins with `0xff`.
const MARKER: &[u8] = b"\xffenc";
const HEADER_BYTES: usize = MARKER.len() + NONCE_LEN;
/// Encryption makes a value this much longer.
pub(in crate::storage) const GROWTH_BYTES: usize = HEADER_BYTES + MAX_TAG_LEN;
/// A data key is replaced after 256 GiB, which keeps the safety margin of TLS 1.3 (RFC 8446, section 5.5).
const KEY_BYTES_MAX: u64 = 1 << 38;

/// Whether records of shards in this table can contain secrets. Those of the meta group always can.
fn is_secret_table(table: Table) -> bool {
    match table {
        Table::Log | Table::Device | Table::Registration | Table::Deletion => true,
        Table::Group
        | Table::Twin
        | Table::Stream
        | Table::History
        | Table::Mailbox
        | Table::Index
        | Table::StreamNote
        | Table::Alarm
        | Table::Job
        | Table::Rollup
        | Table::Extent
        | Table::TagHistory
        | Table::Broker
        | Table::Audit
        | Table::SharedSubscription => false,
    }
}

pub(in crate::storage) fn is_secret(table: Table, key: &[u8]) -> bool {
    is_secret_table(table) || key.starts_with(&keys::prefix(GroupId::Meta))
}

/// The keys of a table for which [`is_secret`] holds.
pub(super) fn secret_keys(table: Table) -> Range<Vec<u8>> {
    let meta = keys::all(GroupId::Meta);
    if is_secret_table(table) { meta.start..vec![u8::MAX; 5] } else { meta }
}

pub(super) fn aes(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes 32 bytes"))
}

fn nonce(value: &[u8]) -> Option<[u8; NONCE_LEN]> {
    value.strip_prefix(MARKER)?.first_chunk().copied()
}

/// The number of the data key that has encrypted a stored value. `None` for plaintext.
pub(super) fn key_number(value: &[u8]) -> Option<u32> {
    nonce(value)?.first_chunk().copied().map(u32::from_be_bytes)
}

/// A key that encrypts values.
pub(in crate::storage) struct DataKey {
    pub(super) number: u32,
    key: LessSafeKey,
    used_bytes: AtomicU64,
}

impl DataKey {
    /// `bytes` must be newly generated, because the count for nonces begins at zero.
    pub(super) fn new(number: u32, bytes: &[u8; 32]) -> Self {
        Self { number, key: aes(bytes), used_bytes: AtomicU64::new(0) }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) >= KEY_BYTES_MAX
    }

    /// Returns the value as it is stored.
    pub(in crate::storage) fn encrypt(&self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let length = value.len() + GROWTH_BYTES;
        let count = self.used_bytes.fetch_add(length as u64, Ordering::Relaxed);
        let mut stored = Vec::with_capacity(length);
        for part in [MARKER, &self.number.to_be_bytes(), &count.to_be_bytes(), value] {
            stored.extend_from_slice(part);
        }
        let nonce = Nonce::assume_unique_for_key(nonce(&stored).expect("it was just written"));
        let text = &mut stored[HEADER_BYTES..];
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(key), text);
        stored.extend_from_slice(tag.expect("a value is shorter than 64 GiB").as_ref());
        stored
    }
}

/// The data keys of an open store. It has none if the store is not encrypted.
#[derive(Default)]
pub(in crate::storage) struct Cipher {
    /// The key for new values. Each write holds the read lock until it is visible, so the write lock excludes all writers.
    pub(in crate::storage) current: RwLock<Option<Arc<DataKey>>>,
    /// A key stays here until the store closes, because an export may still read its values.
    readable: RwLock<BTreeMap<u32, LessSafeKey>>,
}

impl Cipher {
    pub(super) fn learn(&self, number: u32, bytes: &[u8; 32]) {
        self.readable.write().entry(number).or_insert_with(|| aes(bytes));
    }

    /// Returns the value as it was written. Values from before the store was encrypted pass unchanged.
    pub(in crate::storage) fn decrypt(
        &self,
        table: Table,
        key: &[u8],
        mut value: Vec<u8>,
    ) -> Result<Bytes, Error> {
        let header = nonce(&value).zip(key_number(&value)).filter(|_| is_secret(table, key));
        let Some((nonce, number)) = header else { return Ok(value.into()) };
        let nonce = Nonce::assume_unique_for_key(nonce);
        let length = self.readable.read().get(&number).and_then(|data_key| {
            let opened = data_key.open_within(nonce, Aad::from(key), &mut value, HEADER_BYTES..);
            Some(opened.ok()?.len())
        });
        value.truncate(length.ok_or_else(|| Error::Corrupt {
            what: format!("a record of {table:?} fails its authentication with data key {number}"),
        })?);
        Ok(value.into())
    }
}
