//! Converts UTF-16 to UTF-8. Excel's "Unicode text" and many programs for Windows write it.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Cursor, Read};

const CHUNK_BYTES: u64 = 8 * 1024;

/// Converts a source that begins with a byte order mark of UTF-16, and passes any other through.
pub(super) fn decoded<'a>(mut source: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let mut start = Vec::new();
    source.by_ref().take(CHUNK_BYTES).read_to_end(&mut start)?;
    let unit: fn([u8; 2]) -> u16 = match start[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return Ok(Box::new(Cursor::new(start).chain(source))),
    };
    let source = Cursor::new(start).chain(source);
    Ok(Box::new(BufReader::new(Utf16 { source, unit, ready: VecDeque::new() })))
}

struct Utf16<R> {
    source: R,
    unit: fn([u8; 2]) -> u16,
    ready: VecDeque<u8>,
}

impl<R: Read> Utf16<R> {
    fn units(&mut self, bytes_max: u64) -> io::Result<Vec<u16>> {
        let mut bytes = Vec::new();
        self.source.by_ref().take(bytes_max).read_to_end(&mut bytes)?;
        let (pairs, []) = bytes.as_chunks::<2>() else {
            return Err(io::Error::other("it ends in the middle of a character"));
        };
        Ok(pairs.iter().copied().map(self.unit).collect())
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.ready.is_empty() {
            let mut units = self.units(CHUNK_BYTES)?;
            // A surrogate pair must stay in one chunk.
            if matches!(units.last(), Some(0xd800..0xdc00)) {
                units.extend(self.units(2)?);
            }
            self.ready = String::from_utf16_lossy(&units).into_bytes().into();
        }
        self.ready.read(buffer)
    }
}
