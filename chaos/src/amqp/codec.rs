//! Writes and reads AMQP values without allocating (AMQP 1.0, part 1).
//!
//! The reader finds the width of a value from its constructor and interprets only what the caller asks for. A value that is cut
//! short reads as absent.

/// The descriptors of frames, termini, outcomes and message sections.
pub mod code {
    pub const OPEN: u8 = 0x10;
    pub const BEGIN: u8 = 0x11;
    pub const ATTACH: u8 = 0x12;
    pub const FLOW: u8 = 0x13;
    pub const TRANSFER: u8 = 0x14;
    pub const DISPOSITION: u8 = 0x15;
    pub const DETACH: u8 = 0x16;
    pub const END: u8 = 0x17;
    pub const CLOSE: u8 = 0x18;
    pub const ACCEPTED: u8 = 0x24;
    pub const REJECTED: u8 = 0x25;
    pub const RELEASED: u8 = 0x26;
    pub const SOURCE: u8 = 0x28;
    pub const TARGET: u8 = 0x29;
    pub const HEADER: u8 = 0x70;
    pub const ANNOTATIONS: u8 = 0x72;
    pub const PROPERTIES: u8 = 0x73;
    pub const APPLICATION_PROPERTIES: u8 = 0x74;
    pub const DATA: u8 = 0x75;
    pub const VALUE: u8 = 0x77;
}

const NULL: u8 = 0x40;
const TRUE: u8 = 0x41;

/// A value to write.
#[derive(Debug, Clone, Copy)]
pub enum Item<'a> {
    Null,
    Bool(bool),
    Ubyte(u8),
    Uint(u32),
    Text(&'a str),
    Symbol(&'a str),
    Binary(&'a [u8]),
    List(&'a [Self]),
    /// Keys and values in turn.
    Map(&'a [Self]),
    /// A value with one of the descriptors in [`code`].
    Coded(u8, &'a Self),
    /// A value with a symbol as its descriptor.
    Named(&'a str, &'a Self),
}

impl Item<'_> {
    pub fn put(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Null => out.push(NULL),
            Self::Bool(is_true) => out.push(TRUE + u8::from(!is_true)),
            Self::Ubyte(number) => out.extend([0x50, number]),
            Self::Uint(number) => {
                out.push(0x70);
                out.extend(number.to_be_bytes());
            }
            Self::Text(text) => put_sized(out, 0xa1, text.as_bytes()),
            Self::Symbol(text) => put_sized(out, 0xa3, text.as_bytes()),
            Self::Binary(bytes) => put_sized(out, 0xa0, bytes),
            Self::List(items) => put_compound(out, 0xd0, items),
            Self::Map(items) => put_compound(out, 0xd1, items),
            Self::Coded(code, item) => {
                out.extend([0, 0x53, code]);
                item.put(out);
            }
            Self::Named(name, item) => {
                out.push(0);
                Item::Symbol(name).put(out);
                item.put(out);
            }
        }
    }
}

/// `short` is the constructor for a length of one byte. The one for four bytes is 0x10 higher.
fn put_sized(out: &mut Vec<u8>, short: u8, bytes: &[u8]) {
    if let Ok(length) = u8::try_from(bytes.len()) {
        out.extend([short, length]);
    } else {
        out.push(short + 0x10);
        out.extend((bytes.len() as u32).to_be_bytes());
    }
    out.extend_from_slice(bytes);
}

fn put_compound(out: &mut Vec<u8>, constructor: u8, items: &[Item<'_>]) {
    out.extend([constructor, 0, 0, 0, 0]);
    let start = out.len();
    out.extend((items.len() as u32).to_be_bytes());
    for item in items {
        item.put(out);
    }
    let size = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
}

/// Appends a frame on channel 0. `sections` are the message of a transfer.
pub fn put_frame(out: &mut Vec<u8>, code: u8, fields: &[Item<'_>], sections: &[Item<'_>]) {
    let start = out.len();
    out.extend([0, 0, 0, 0, 2, 0, 0, 0]);
    Item::Coded(code, &Item::List(fields)).put(out);
    for section in sections {
        section.put(out);
    }
    let size = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
}

/// A value that was read. The default is null.
#[derive(Debug, Clone, Copy)]
pub struct Value<'a> {
    /// Its descriptor, if it has a small one.
    pub code: Option<u8>,
    constructor: u8,
    /// Without constructor and size.
    pub bytes: &'a [u8],
}

impl Default for Value<'_> {
    fn default() -> Self {
        Self { code: None, constructor: NULL, bytes: &[] }
    }
}

impl<'a> Value<'a> {
    pub fn is_null(self) -> bool {
        self.constructor == NULL
    }

    pub fn is_true(self) -> bool {
        self.constructor == TRUE || self.number() == Some(1)
    }

    /// An integer or a timestamp that is not negative.
    pub fn number(self) -> Option<u64> {
        let is_number = matches!(self.constructor, 0x43 | 0x44 | 0x50..0x90);
        is_number.then(|| big_endian(self.bytes))
    }

    pub fn text(self) -> Option<&'a str> {
        let is_text = matches!(self.constructor, 0xa1 | 0xa3 | 0xb1 | 0xb3);
        str::from_utf8(self.bytes).ok().filter(|_| is_text)
    }

    /// The elements of a list, or the keys and values of a map.
    fn items(self) -> Values<'a> {
        let count_bytes = match self.constructor {
            0xc0 | 0xc1 => 1,
            0xd0 | 0xd1 => 4,
            _ => self.bytes.len(),
        };
        Values(self.bytes.get(count_bytes..).unwrap_or_default())
    }

    /// The first elements of a list. Missing ones are null.
    pub fn fields<const COUNT: usize>(self) -> [Self; COUNT] {
        let mut items = self.items();
        std::array::from_fn(|_| items.next().unwrap_or_default())
    }

    /// The entries of a map.
    pub fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = self.items();
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    /// The value of a map for a string or a symbol, or null.
    pub fn get(self, key: &str) -> Self {
        let found = self.entries().find(|(other, _)| other.bytes == key.as_bytes());
        found.map(|(_, value)| value).unwrap_or_default()
    }
}

/// Reads values one after the other. The field holds the unread bytes.
#[derive(Debug)]
pub struct Values<'a>(pub &'a [u8]);

impl<'a> Iterator for Values<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        let constructor = *self.0.split_off_first()?;
        if constructor == 0 {
            let code = self.next()?.number().and_then(|code| u8::try_from(code).ok());
            return Some(Value { code, ..self.next()? });
        }
        let width = match constructor >> 4 {
            4 => 0,
            category @ 5..=9 => 1 << (category - 5),
            0xa | 0xc | 0xe => big_endian(self.0.split_off(..1)?) as usize,
            0xb | 0xd | 0xf => big_endian(self.0.split_off(..4)?) as usize,
            _ => return None,
        };
        Some(Value { code: None, constructor, bytes: self.0.split_off(..width)? })
    }
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_and_no_part_of_it_is() {
        let (long, mut out) = ("x".repeat(300), Vec::new());
        let map = [Item::Symbol("a"), Item::Uint(70_000), Item::Text("b"), Item::Text(&long)];
        Item::Coded(code::FLOW, &Item::List(&[Item::Bool(true), Item::Map(&map)])).put(&mut out);
        let value = Values(&out).next().unwrap();
        let [flag, map, missing] = value.fields();
        assert!(value.code == Some(code::FLOW) && flag.is_true() && missing.is_null());
        assert_eq!((map.get("a").number(), map.get("b").text()), (Some(70_000), Some(&*long)));
        assert!((0..out.len()).all(|cut| Values(&out[..cut]).next().is_none()));
    }

    #[test]
    fn the_short_forms_of_the_standard_are_read() {
        let list = Values(b"\xc0\x07\x04\x43\x52\x07\x56\x00\x42").next().unwrap();
        let [zero, seven, no, other_no] = list.fields();
        assert_eq!((zero.number(), seven.number()), (Some(0), Some(7)));
        assert!(!no.is_true() && !other_no.is_true());
    }
}
