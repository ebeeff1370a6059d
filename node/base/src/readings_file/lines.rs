//! Reads the lines of a text file, with a limit on their length and with lookahead.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read as _};

pub(super) const LINE_BYTES_MAX: usize = 1024 * 1024;

/// A text that ends with `\n`, or why the line cannot be used.
type Line = Result<String, String>;

pub(super) struct Lines<R> {
    source: R,
    /// The number of the line that was taken last.
    number: u64,
    ahead: VecDeque<Line>,
    /// The byte that ends a line.
    end: u8,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(mut source: R) -> Self {
        // Excel's "CSV (Macintosh)" has only carriage returns.
        let is_mac = source
            .fill_buf()
            .is_ok_and(|start| !start.contains(&b'\n') && start.trim_ascii_end().contains(&b'\r'));
        let end = if is_mac { b'\r' } else { b'\n' };
        Self { source, number: 0, ahead: VecDeque::new(), end }
    }

    /// Takes the next line that is not blank, with its number.
    pub(super) fn take(&mut self) -> Result<Option<(u64, Line)>, String> {
        loop {
            self.peek(0)?;
            self.number += 1;
            match self.ahead.pop_front() {
                Some(Ok(text)) if text.trim_ascii().is_empty() => {}
                line => return Ok(line.map(|line| (self.number, line))),
            }
        }
    }

    /// Returns a line that was not taken yet. The next one has the index 0.
    pub(super) fn peek(&mut self, index: usize) -> Result<Option<&Line>, String> {
        while self.ahead.len() <= index
            && let Some(line) = self.read().map_err(|error| error.to_string())?
        {
            self.ahead.push_back(line);
        }
        Ok(self.ahead.get(index))
    }

    /// Drops lines that [`Self::peek`] has returned.
    pub(super) fn skip(&mut self, count: usize) {
        self.ahead.drain(..count);
        self.number += count as u64;
    }

    fn read(&mut self) -> io::Result<Option<Line>> {
        let mut bytes = Vec::new();
        match self.source.by_ref().take(LINE_BYTES_MAX as u64).read_until(self.end, &mut bytes)? {
            0 => return Ok(None),
            LINE_BYTES_MAX if !bytes.ends_with(&[self.end]) => {
                self.source.skip_until(self.end)?;
                return Ok(Some(Err(format!("it has more than {LINE_BYTES_MAX} bytes"))));
            }
            _ => {}
        }
        // Spreadsheets on Windows write Latin-1.
        let mut text = String::from_utf8(bytes)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
        if text.starts_with('\u{feff}') {
            text.remove(0);
        }
        text.truncate(text.trim_end_matches(['\r', '\n']).len());
        text.push('\n');
        Ok(Some(Ok(text)))
    }
}
