//! Checks the stream's table, and replaces it with a copy that lacks its damaged blocks (decision 136).
//!
//! Deleting the records would not do: a compaction still reads their block, and then fails the whole store.

use std::fs::{self, File};
use std::sync::atomic::Ordering;

use rocksdb::SstFileWriter;

use super::db::{STREAM_COPY, of_rocksdb};
use super::high_water::{of_file, sync_folder};
use super::{flipped_bit, tuning};
use crate::storage::{Batch, Error, RocksStorage, Table, Write};

/// Adds a key and its value to the copy. Keys must ascend.
pub(crate) type Keep<'a> = &'a mut dyn FnMut(Vec<u8>, Vec<u8>) -> Result<(), Error>;

impl RocksStorage {
    /// Reads every block of the stream, and corrects flipped bits.
    pub(crate) fn check_stream(&self) -> Result<(), Error> {
        loop {
            match self.read_stream() {
                Err(error) if flipped_bit::correct(&error) => {
                    self.database.files.report_if_corrupt(&error);
                }
                read => return read,
            }
        }
    }

    #[expect(deprecated, reason = "nothing else reads the deleted blocks that a compaction will")]
    fn read_stream(&self) -> Result<(), Error> {
        let mut options = tuning::checked();
        options.fill_cache(false);
        options.set_ignore_range_deletions(true);
        let family = self.database.family(Table::Stream);
        let mut records = self.database.db().raw_iterator_cf_opt(family, options);
        records.seek_to_first();
        while records.valid() {
            records.next();
        }
        records.status().map_err(|error| of_rocksdb(&error))
    }

    /// From now on, damage in the stream fails the store, so that the next start can repair it.
    pub(crate) fn fail_on_damaged_stream(&self) {
        self.database.is_repairable.store(true, Ordering::Relaxed);
    }

    /// Whether the store has failed on damage that is now corrected, or that a start may repair. It blocks.
    pub fn is_worth_a_restart(&self) -> bool {
        let Err(error @ Error::Corrupt { .. }) = self.database.failure.check() else {
            return false;
        };
        self.database.is_repairable.load(Ordering::Relaxed)
            && (self.read_stream().is_err() || flipped_bit::correct(&error))
    }

    /// Writes the copy, and the writes that `fill` returns. The copy replaces the stream when the store is next opened.
    ///
    /// A crash may leave those writes without the copy, so it must be safe to repeat them.
    pub(crate) fn replace_stream(
        &self,
        fill: impl FnOnce(Keep<'_>) -> Result<Vec<Write>, Error>,
    ) -> Result<(), Error> {
        let (folder, options) = (&self.settings.folder, tuning::file(Table::Stream));
        let (draft, failed) = (folder.join("stream.new"), |error| of_rocksdb(&error));
        let (mut writer, mut is_empty) = (SstFileWriter::create(&options), true);
        writer.open(&draft).map_err(failed)?;
        let written = fill(&mut |key, value| {
            is_empty = false;
            writer.put(key, value).map_err(failed)
        });
        let written = written.and_then(|writes| {
            if !is_empty {
                writer.finish().map_err(failed)?;
            }
            File::open(&draft).and_then(|it| it.sync_all()).map_err(|it| of_file(&draft, &it))?;
            self.database.write(Batch { writes }, &tuning::synced())
        });
        let ended = match written {
            Ok(()) => fs::rename(&draft, folder.join(STREAM_COPY)),
            Err(_) => fs::remove_file(&draft),
        };
        written.and(ended.and_then(|()| sync_folder(folder)).map_err(|it| of_file(folder, &it)))
    }
}
