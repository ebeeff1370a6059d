//! A twin that waits in memory with many others: in the outcomes of a log entry, or in the records of deletions.
//!
//! A decoded twin can take 300 times its encoded size, and a request of a few bytes copies it. So a large one stays encoded.

use std::fmt;
use std::sync::Arc;

use crate::document::Object;
use crate::encoding::{Decode, Decoded, Decoder, Encode, Encoded, Encoder, Write};
use crate::twin::Twin;

/// A twin up to this footprint stays decoded, which is faster.
const SMALL_BYTES: usize = 32 * 1024;

/// It has the encoding of a [`Twin`].
#[derive(Clone, PartialEq)]
pub struct PackedTwin(Form);

#[derive(Clone, PartialEq)]
enum Form {
    Small(Box<Twin>),
    Large(Vec<u8>),
}

impl PackedTwin {
    pub fn new(twin: Twin) -> Self {
        Self(if twin.footprint() <= SMALL_BYTES {
            Form::Small(Box::new(twin))
        } else {
            Form::Large(minicbor::to_vec(twin).expect("memory does not fail"))
        })
    }

    pub fn unpack(self) -> Twin {
        match self.0 {
            Form::Small(twin) => *twin,
            Form::Large(bytes) => minicbor::decode(&bytes).expect("this process has encoded it"),
        }
    }

    pub fn tags(&self) -> Arc<Object> {
        self.clone().unpack().tags
    }
}

impl fmt::Debug for PackedTwin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.clone().unpack(), f)
    }
}

impl<C> Encode<C> for PackedTwin {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, context: &mut C) -> Encoded<W> {
        match &self.0 {
            Form::Small(twin) => Twin::encode(twin, encoder, context),
            Form::Large(bytes) => {
                encoder.writer_mut().write_all(bytes).map_err(minicbor::encode::Error::write)
            }
        }
    }
}

impl<'b, C> Decode<'b, C> for PackedTwin {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Decoded<Self> {
        Twin::decode(decoder, context).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Value;
    use crate::ids::{Etag, LogTime};
    use crate::testing::object;

    #[test]
    fn only_a_large_twin_stays_encoded_and_both_have_the_bytes_of_a_twin() {
        for (count, is_large) in [(1, false), (1_000, true)] {
            let items = Value::Array(vec![Value::Object(object("{a:1}")); count]);
            let (tags, desired) = (object("{b:2}"), Object::from([("a".to_owned(), items)]));
            let twin = Twin::new(Etag::new(1), &tags, &desired, LogTime::new(1)).unwrap();
            let bytes = minicbor::to_vec(&twin).unwrap();
            let packed: PackedTwin = minicbor::decode(&bytes).unwrap();
            assert_eq!(matches!(packed.0, Form::Large(_)), is_large);
            assert_eq!(minicbor::to_vec(&packed).unwrap(), bytes);
            assert_eq!(*packed.tags(), tags);
            assert_eq!(format!("{packed:?}"), format!("{twin:?}"));
            assert_eq!(packed.unpack(), twin);
        }
    }
}
