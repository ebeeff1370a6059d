//! Reads the values of AMQP's type system (AMQP 1.0, §1.2 and §1.6).

use std::borrow::Cow;

use drover_core::documents::iso_time;
use drover_core::ids::LogTime;

/// How deeply values may be nested. An attach with a filter has five levels.
const DEPTH_MAX: usize = 32;

const DESCRIBED: u8 = 0x00;

/// The symbols that may stand for the codes of descriptors, without `amqp:` and the type.
const DESCRIPTORS: [(u64, &[&str]); 4] = [
    (
        0x10,
        &["open", "begin", "attach", "flow", "transfer", "disposition", "detach", "end", "close"],
    ),
    (0x23, &["received", "accepted", "rejected", "released", "modified", "source", "target"]),
    (0x40, &["sasl-mechanisms", "sasl-init"]),
    (
        0x70,
        &[
            "header",
            "delivery-annotations",
            "message-annotations",
            "properties",
            "application-properties",
            "data",
            "amqp-sequence",
            "amqp-value",
            "footer",
        ],
    ),
];

/// Why bytes are not what they should be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// A value whose sizes, counts and nesting were checked. An accessor returns `None` for a value of another type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Value<'a> {
    encoded: &'a [u8],
    /// The encoding of the outermost descriptor; empty if there is none.
    descriptor: &'a [u8],
    code: u8,
    /// Without constructor and size.
    data: &'a [u8],
}

impl Default for Value<'_> {
    fn default() -> Self {
        Self::NULL
    }
}

impl<'a> Value<'a> {
    pub const NULL: Self = Self { encoded: &[0x40], descriptor: &[], code: 0x40, data: &[] };

    /// Takes one value from the front of the input.
    pub fn read(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        let value = Self::take(input)?;
        value.check(DEPTH_MAX)?;
        Ok(value)
    }

    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        let start = *input;
        let (descriptor, code) = constructor(input)?;
        let data = data(code, input)?;
        Ok(Self { encoded: &start[..start.len() - input.len()], descriptor, code, data })
    }

    fn check(self, depth: usize) -> Result<(), Malformed> {
        let Some(mut items) = self.try_items()? else { return Ok(()) };
        let depth = depth.checked_sub(1).ok_or(Malformed("values are nested too deeply"))?;
        if self.is_map() && items.left % 2 == 1 {
            return Err(Malformed("a map has a key without a value"));
        }
        while let Some(item) = items.try_next()? {
            item.check(depth)?;
        }
        Ok(())
    }

    /// The bytes that the value was read from. An element of an array has no constructor there.
    pub fn encoded(self) -> &'a [u8] {
        self.encoded
    }

    /// The code of its descriptor.
    pub fn descriptor(self) -> Option<u64> {
        let descriptor = Self::take(&mut &*self.descriptor).ok()?;
        descriptor.uint().or_else(|| {
            let name = descriptor.text()?.strip_prefix("amqp:")?.split(':').next()?;
            DESCRIPTORS.iter().find_map(|(first, names)| {
                Some(first + names.iter().position(|known| *known == name)? as u64)
            })
        })
    }

    pub fn is_null(self) -> bool {
        self.code == 0x40
    }

    fn is_map(self) -> bool {
        matches!(self.code, 0xc1 | 0xd1)
    }

    pub fn bool(self) -> Option<bool> {
        match self.code {
            0x41 => Some(true),
            0x42 => Some(false),
            0x56 => Some(self.data != [0]),
            _ => None,
        }
    }

    /// An integer of any type that is not negative. Clients differ in the types that they choose.
    pub fn uint(self) -> Option<u64> {
        self.integer()?.try_into().ok()
    }

    /// An integer of any type, or a timestamp in milliseconds since 1970.
    pub fn int(self) -> Option<i64> {
        self.integer()?.try_into().ok()
    }

    fn integer(self) -> Option<i128> {
        let sign = match self.code {
            0x43 | 0x44 | 0x50 | 0x52 | 0x53 | 0x60 | 0x70 | 0x80 => 0,
            0x51 | 0x54 | 0x55 | 0x61 | 0x71 | 0x81 | 0x83 => -i128::from(*self.data.first()? >> 7),
            _ => return None,
        };
        Some(self.data.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte)))
    }

    /// The bytes of a binary, a string or a symbol.
    pub fn bytes(self) -> Option<&'a [u8]> {
        matches!(self.code, 0xa0 | 0xa1 | 0xa3 | 0xb0 | 0xb1 | 0xb3).then_some(self.data)
    }

    /// The same, if they are UTF-8.
    pub fn text(self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    pub fn uuid(self) -> Option<[u8; 16]> {
        self.data.try_into().ok().filter(|_| self.code == 0x98)
    }

    /// A value of a simple type as text. A binary that is not UTF-8 becomes hexadecimal.
    pub fn to_text(self) -> Option<Cow<'a, str>> {
        if let Some(text) = self.text() {
            return Some(text.into());
        }
        let text = match self.code {
            0x41 | 0x42 | 0x56 => self.bool()?.to_string(),
            0x72 => f32::from_be_bytes(self.data.try_into().ok()?).to_string(),
            0x82 => f64::from_be_bytes(self.data.try_into().ok()?).to_string(),
            0x73 => char::from_u32(u32::from_be_bytes(self.data.try_into().ok()?))?.to_string(),
            0x83 => iso_time(LogTime::new(self.uint()?)),
            0x98 => {
                [0..4, 4..6, 6..8, 8..10, 10..16].map(|it| hex::encode(&self.data[it])).join("-")
            }
            0xa0 | 0xb0 => hex::encode(self.data),
            _ => self.integer()?.to_string(),
        };
        Some(text.into())
    }

    /// The elements of a list or an array, or the keys and values of a map in turn. Other values have none.
    pub fn items(self) -> Items<'a> {
        self.try_items().ok().flatten().unwrap_or_default()
    }

    /// The first elements of a list. Missing ones are null, as the standard says for composite types.
    pub fn fields<const N: usize>(self) -> [Self; N] {
        let mut items = self.items();
        std::array::from_fn(|_| items.next().unwrap_or_default())
    }

    /// The keys and values of a map.
    pub fn pairs(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = if self.is_map() { self.items() } else { Items::default() };
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    /// The value under a string or symbol in a map, or null. Case does not matter.
    pub fn get(self, key: &str) -> Self {
        let is_key =
            |known: Self| known.bytes().is_some_and(|it| it.eq_ignore_ascii_case(key.as_bytes()));
        self.pairs().find(|(known, _)| is_key(*known)).map_or(Self::NULL, |(_, value)| value)
    }

    fn try_items(self) -> Result<Option<Items<'a>>, Malformed> {
        if self.code < 0xc0 || self.data.is_empty() {
            return Ok(None);
        }
        let mut rest = self.data;
        let left = size(self.code, &mut rest)?;
        // This also limits arrays whose elements have no width.
        if left > rest.len() {
            return Err(Malformed("a list, map or array claims more elements than it has bytes"));
        }
        let is_array = self.code >= 0xe0 && left > 0;
        let constructor = is_array.then(|| constructor(&mut rest)).transpose()?;
        Ok(Some(Items { rest, left, constructor }))
    }
}

/// The elements of a compound value.
#[derive(Debug, Clone, Default)]
pub struct Items<'a> {
    rest: &'a [u8],
    left: usize,
    /// The elements of an array share one.
    constructor: Option<(&'a [u8], u8)>,
}

impl<'a> Items<'a> {
    fn try_next(&mut self) -> Result<Option<Value<'a>>, Malformed> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        let Some((descriptor, code)) = self.constructor else {
            return Value::take(&mut self.rest).map(Some);
        };
        let data = data(code, &mut self.rest)?;
        Ok(Some(Value { encoded: data, descriptor, code, data }))
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        self.try_next().ok().flatten()
    }
}

/// Takes the descriptors and the format code of a value. Returns the first descriptor and the code.
fn constructor<'a>(input: &mut &'a [u8]) -> Result<(&'a [u8], u8), Malformed> {
    let mut first = None;
    for _ in 0..DEPTH_MAX {
        let code = bytes(1, input)?[0];
        if code != DESCRIBED {
            return Ok((first.unwrap_or_default(), code));
        }
        let start = *input;
        data(bytes(1, input)?[0], input)?;
        first.get_or_insert(&start[..start.len() - input.len()]);
    }
    Err(Malformed("descriptors are nested too deeply"))
}

/// The upper half of a format code says how wide the value is.
fn data<'a>(code: u8, input: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let width = match code >> 4 {
        0x4 => 0,
        fixed @ 0x5..=0x9 => 1 << (fixed - 5),
        0xa.. => size(code, input)?,
        _ => return Err(Malformed("a value has an unknown format code")),
    };
    bytes(width, input)
}

fn size(code: u8, input: &mut &[u8]) -> Result<usize, Malformed> {
    let width = if code & 0x10 == 0 { 1 } else { 4 };
    Ok(bytes(width, input)?.iter().fold(0, |size, byte| size << 8 | usize::from(*byte)))
}

fn bytes<'a>(count: usize, input: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    input.split_off(..count).ok_or(Malformed("a value is longer than the bytes that contain it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mut bytes: &[u8]) -> Result<Value<'_>, Malformed> {
        Value::read(&mut bytes)
    }

    #[test]
    fn simple_values_become_text() {
        let uuid = [&[0x98][..], &std::array::from_fn::<u8, 16, _>(|index| index as u8)].concat();
        let cases: [(&[u8], &str); 8] = [
            (&[0x54, 0xff], "-1"),
            (&[0x52, 0xff], "255"),
            (&[0x80, 255, 255, 255, 255, 255, 255, 255, 255], "18446744073709551615"),
            (&[0x44], "0"),
            (&[0x56, 1], "true"),
            (&[0x72, 0x3f, 0xc0, 0, 0], "1.5"),
            (&[0xa0, 2, 0xff, 0], "ff00"),
            (&uuid, "00010203-0405-0607-0809-0a0b0c0d0e0f"),
        ];
        for (bytes, text) in cases {
            assert_eq!(read(bytes).map(Value::to_text), Ok(Some(text.into())));
        }
    }

    #[test]
    fn a_descriptor_may_be_a_symbol_and_trailing_fields_may_be_missing() {
        let bytes = [b"\x00\xa3\x0eamqp:flow:list", &[0xc0, 3, 1, 0x52, 7][..]].concat();
        let flow = read(&bytes).expect("legal");
        assert_eq!(flow.descriptor(), Some(0x13));
        assert_eq!(flow.fields().map(Value::uint), [Some(7), None]);
    }

    #[test]
    fn sizes_counts_and_nesting_that_lie_are_refused() {
        let wrap = |inner: Vec<u8>, _| {
            [&[0xd0][..], &(inner.len() as u32 + 4).to_be_bytes(), &[0, 0, 0, 1], &inner].concat()
        };
        assert!(read(&(0..DEPTH_MAX).fold(vec![0x40], wrap)).is_ok());
        let lies: [&[u8]; 7] = [
            &[0xb0, 0xff, 0xff, 0xff, 0xff, 1],
            &[0xd0, 0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff],
            &[0xf0, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, 0x40],
            &[0xc0, 3, 1, 0xa1, 9],
            &[0xc1, 2, 1, 0x40],
            &[0x00, 0x44].repeat(10_000),
            &(0..=DEPTH_MAX).fold(vec![0x40], wrap),
        ];
        for lie in lies {
            assert!(read(lie).is_err(), "{:x?}", &lie[..4]);
        }
    }
}
