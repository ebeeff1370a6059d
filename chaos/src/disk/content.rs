//! The current bytes of one file: in memory while it is small, and then in an unlinked file in the backing folder.
//!
//! An unlinked file must stay open. An hour of history has more files than a process may open, but they are small.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const SMALL_BYTES_MAX: u64 = 256 << 10;

pub(super) enum Content {
    Small { bytes: Vec<u8>, folder: PathBuf },
    Large(File),
}

impl Content {
    pub(super) fn new(folder: &Path) -> Self {
        Self::Small { bytes: Vec::new(), folder: folder.to_owned() }
    }

    pub(super) fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Self::Small { bytes, .. } => {
                let rest = bytes.get(index(offset)?..).unwrap_or_default();
                into.copy_from_slice(rest.get(..into.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
                Ok(())
            }
            Self::Large(file) => file.read_exact_at(into, offset),
        }
    }

    pub(super) fn write_all_at(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        let end = offset + data.len() as u64;
        self.make_room(end)?;
        match self {
            Self::Small { bytes, .. } => {
                let (offset, end) = (index(offset)?, index(end)?);
                bytes.resize(end.max(bytes.len()), 0);
                bytes[offset..end].copy_from_slice(data);
                Ok(())
            }
            Self::Large(file) => file.write_all_at(data, offset),
        }
    }

    pub(super) fn set_len(&mut self, length: u64) -> io::Result<()> {
        self.make_room(length)?;
        match self {
            Self::Small { bytes, .. } => {
                bytes.resize(index(length)?, 0);
                Ok(())
            }
            Self::Large(file) => file.set_len(length),
        }
    }

    /// Moves the bytes to a file if this length is not small.
    fn make_room(&mut self, length: u64) -> io::Result<()> {
        if let Self::Small { bytes, folder } = &*self
            && length > SMALL_BYTES_MAX
        {
            let file = tempfile::tempfile_in(folder)?;
            file.write_all_at(bytes, 0)?;
            *self = Self::Large(file);
        }
        Ok(())
    }
}

fn index(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_file_stays_open_and_it_keeps_its_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let (mut content, mut read) = (Content::new(folder.path()), [9; 4]);
        content.write_all_at(b"ab", 1).unwrap();
        content.read_exact_at(&mut read, 0).expect_err("it has three bytes");
        assert!(matches!(content, Content::Small { .. }));
        content.write_all_at(b"c", SMALL_BYTES_MAX).unwrap();
        assert!(matches!(content, Content::Large(_)));
        content.read_exact_at(&mut read, 0).unwrap();
        assert_eq!(&read, b"\0ab\0");
    }
}
