//! Files that a device is uploading: those that it has announced and not reported yet.
//!
//! The files themselves lie outside of the hub's store. Only their ids are kept here, so that each upload is reported once, and a
//! device cannot begin ever more of them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::ids::LogTime;
use crate::refusal::Refusal;

/// How many uploads of a device may be open (Azure IoT Hub: quotas).
pub const UPLOADS_MAX: usize = 10;

/// An upload that would end this long after a new one began under a wrong clock.
const AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// Names one upload of a device. It is made from a secret that only the device is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct UploadId(#[n(0)] u128);

impl UploadId {
    pub const fn new(id: u128) -> Self {
        Self(id)
    }

    pub const fn get(self) -> u128 {
        self.0
    }
}

/// A file that is complete.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct UploadedFile {
    /// As the device named it.
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub bytes: u64,
}

/// The open uploads of a device, each with the time at which it ends by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Uploads(#[n(0)] BTreeMap<UploadId, LogTime>);

impl Uploads {
    /// Whether the upload is open at this time.
    pub fn has(&self, upload: UploadId, at: LogTime) -> bool {
        self.0.get(&upload).is_some_and(|until| *until > at)
    }

    /// Uploads that have ended by themselves make room.
    pub(crate) fn begin(
        &mut self,
        upload: UploadId,
        at: LogTime,
        until: LogTime,
    ) -> Result<(), Refusal> {
        let is_open = |end: &LogTime| *end > at && *end <= until.plus_ms(AHEAD_MS_MAX);
        if self.0.values().filter(|until| is_open(until)).count() >= UPLOADS_MAX {
            return Err(Refusal::TooManyUploads { limit: UPLOADS_MAX });
        }
        self.0.retain(|_, until| is_open(until));
        self.0.insert(upload, until);
        Ok(())
    }

    pub(crate) fn end(&mut self, upload: UploadId) {
        self.0.remove(&upload);
    }
}

impl FromIterator<(UploadId, LogTime)> for Uploads {
    fn from_iter<I: IntoIterator<Item = (UploadId, LogTime)>>(uploads: I) -> Self {
        Self(uploads.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_that_is_never_reported_gives_its_place_back_when_its_time_is_over() {
        let mut uploads = Uploads::default();
        let (now, until) = (LogTime::new(1), LogTime::new(10));
        let ids = (0..=UPLOADS_MAX as u128).map(UploadId::new).collect::<Vec<_>>();
        for id in &ids[..UPLOADS_MAX] {
            uploads.begin(*id, now, until).expect("there is room");
        }
        let full = Err(Refusal::TooManyUploads { limit: UPLOADS_MAX });
        assert_eq!(uploads.begin(ids[UPLOADS_MAX], now, until), full);
        assert!(uploads.has(ids[0], now) && !uploads.has(ids[0], until));
        uploads.begin(ids[UPLOADS_MAX], until, LogTime::new(20)).expect("the others are over");
        assert!(uploads.0.keys().map(|id| id.get()).eq([10]));
    }

    #[test]
    fn uploads_from_a_clock_that_was_ahead_keep_no_place() {
        for (end, has_room) in [(86_400_010, false), (86_400_011, true)] {
            let mut uploads: Uploads =
                (0..10).map(|id| (UploadId::new(id), LogTime::new(end))).collect();
            let begun = uploads.begin(UploadId::new(99), LogTime::new(1), LogTime::new(10));
            assert_eq!(begun.is_ok(), has_room, "{end}");
        }
    }
}
