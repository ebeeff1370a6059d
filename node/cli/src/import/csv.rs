//! Splits the records of CSV (RFC 4180) with the parser of the `csv` crate.
//!
//! That crate's reader never refuses input, so a stray quote would swallow the following lines without a report. Its
//! parser, `csv_core`, shows where each field ends. So we can check the quotes, and a stray one costs only its own line.

use std::borrow::Cow;
use std::io::BufRead;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder, Terminator};

use super::lines::{LINE_BYTES_MAX, Lines};

/// Limits the search for the end of a stray quote.
const LINE_BREAKS_MAX: usize = 1000;
const NOT_CLOSED: &str = "a quote is not closed";

/// The fields of a record, or why it is broken.
type Fields<'a> = Result<Vec<Cow<'a, str>>, &'static str>;

pub(super) struct Parser {
    reader: Box<Reader>,
    unquoted: Vec<u8>,
    /// The number of fields in the header, once it is known.
    pub(super) width: Option<usize>,
}

impl Parser {
    pub(super) fn new(separator: u8) -> Self {
        let reader =
            ReaderBuilder::new().delimiter(separator).terminator(Terminator::Any(b'\n')).build();
        Self { reader: Box::new(reader), unquoted: Vec::new(), width: None }
    }

    /// Returns the record that begins with `first`, and how many of the following lines belong to it.
    pub(super) fn record<'a>(
        &mut self,
        first: &'a str,
        lines: &mut Lines<impl BufRead>,
    ) -> Result<(Fields<'a>, usize), String> {
        let alone = self.fields(first);
        if alone == Err(NOT_CLOSED)
            && let Some((text, count)) = until_closing_quote(first, lines)?
            && let Ok(fields) = self.fields(&text)
            && self.width.is_none_or(|width| width == fields.len())
        {
            let owned = fields.into_iter().map(|field| Cow::Owned(field.into_owned()));
            return Ok((Ok(owned.collect()), count));
        }
        Ok((alone, 0))
    }

    /// Drops the spaces around each field. The text ends with `\n`.
    pub(super) fn fields<'a>(&mut self, mut text: &'a str) -> Fields<'a> {
        self.reader.reset();
        self.unquoted.resize(text.len(), 0);
        let mut fields = Vec::with_capacity(self.width.unwrap_or(0));
        loop {
            text = text.trim_start_matches(' ');
            let (result, read, written) =
                self.reader.read_field(text.as_bytes(), &mut self.unquoted);
            let ReadFieldResult::Field { record_end } = result else { return Err(NOT_CLOSED) };
            let raw = text[..read - 1].trim_end_matches(' ');
            if raw.starts_with('"') {
                let spaces = read - 1 - raw.len();
                let field = String::from_utf8_lossy(&self.unquoted[..written - spaces]);
                if !raw.ends_with('"') || quotes(raw) != 2 + 2 * quotes(&field) {
                    return Err("a field continues after its quotes");
                }
                fields.push(Cow::Owned(field.into_owned()));
            } else {
                fields.push(Cow::Borrowed(raw));
            }
            if record_end {
                return Ok(fields);
            }
            text = &text[read..];
        }
    }
}

/// Appends lines to `first` until one has an unpaired quote. Also returns their number.
fn until_closing_quote(
    first: &str,
    lines: &mut Lines<impl BufRead>,
) -> Result<Option<(String, usize)>, String> {
    let mut text = first.to_owned();
    for index in 0..LINE_BREAKS_MAX {
        let Some(Ok(line)) = lines.peek(index)? else { break };
        text.push_str(line);
        if text.len() > LINE_BYTES_MAX {
            break;
        }
        if quotes(line) % 2 == 1 {
            return Ok(Some((text, index + 1)));
        }
    }
    Ok(None)
}

fn quotes(text: &str) -> usize {
    text.matches('"').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records of a file with two columns, each with the number of its first line.
    fn records(text: &str) -> Vec<String> {
        let (mut lines, mut records) = (Lines::new(text.as_bytes()), Vec::new());
        let mut parser = Parser { width: Some(2), ..Parser::new(b',') };
        while let Some((number, line)) = lines.take().expect("in memory") {
            let line = line.expect("short");
            let (fields, count) = parser.record(&line, &mut lines).expect("in memory");
            lines.skip(count);
            records.push(format!("{number} {}", fields.map_or("broken".into(), |it| it.join("|"))));
        }
        records
    }

    #[test]
    fn quotes_protect_line_breaks_separators_and_spaces() {
        let text = "\"a\r\n\r\n\"\"b\",\"c\nd\"\r\n\n é , \" f,\" \n\"\",\n5\",x";
        assert_eq!(records(text), ["1 a\n\n\"b|c\nd", "6 é| f,", "7 |", "8 5\"|x"]);
    }

    #[test]
    fn a_stray_quote_costs_only_its_line() {
        for (last, expected) in [
            ("e,\"f\"", "3 e|f"),
            ("e,\"f", "3 broken"),
            ("e,\"f\"g", "3 broken"),
            ("e,\"f\"g\"", "3 broken"),
            ("e\",f", "3 e\"|f"),
            ("e,\"f\ng\"", "3 e|f\ng"),
        ] {
            assert_eq!(records(&format!("a,\"b\nc,d\n{last}")), ["1 broken", "2 c|d", expected]);
        }
        let far = format!("a,\"b\n{}e,f\"", "c,d\n".repeat(LINE_BREAKS_MAX));
        assert_eq!(records(&far).len(), LINE_BREAKS_MAX + 2);
    }
}
