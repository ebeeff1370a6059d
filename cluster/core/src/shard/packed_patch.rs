//! A patch on its way through the log, with the patches of many other devices.
//!
//! Retries, the log entry and apply each copy it, and a decoded patch can take 300 times its encoded size. So it stays encoded,
//! and is decoded one at a time (decision 85).

use std::fmt;
use std::sync::Arc;

use crate::document::Object;
use crate::encoding::{Decode, Decoded, Decoder, Encode, Encoded, Encoder, Write};

/// It has the encoding of an [`Object`]. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct PackedPatch(Arc<[u8]>);

impl PackedPatch {
    pub fn new(patch: &Object) -> Self {
        Self(minicbor::to_vec(patch).expect("memory does not fail").into())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    pub fn unpack(&self) -> Object {
        minicbor::decode(&self.0).expect("this process has encoded it")
    }
}

impl fmt::Debug for PackedPatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.unpack(), f)
    }
}

impl<C> Encode<C> for PackedPatch {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        encoder.writer_mut().write_all(&self.0).map_err(minicbor::encode::Error::write)
    }
}

impl<'b, C> Decode<'b, C> for PackedPatch {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Decoded<Self> {
        let patch: Object = decoder.decode_with(context)?;
        Ok(Self::new(&patch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse_object;
    use crate::testing::object;
    use crate::twin::check_reported;

    #[test]
    fn a_packed_patch_has_the_bytes_of_an_object_and_stays_invalid_if_it_is_too_deep() {
        let patch = object("{a:{b:1},c:null}");
        let bytes = minicbor::to_vec(&patch).unwrap();
        let packed: PackedPatch = minicbor::decode(&bytes).unwrap();
        assert_eq!(minicbor::to_vec(&packed).unwrap(), bytes);
        assert_eq!(packed.unpack(), patch);
        assert_eq!(packed.bytes(), bytes.len() as u64);
        assert_eq!(format!("{packed:?}"), format!("{patch:?}"));

        let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(100), "]".repeat(100));
        let deep = PackedPatch::new(&parse_object(deep.as_bytes()).unwrap());
        assert!(check_reported(&deep.unpack()).is_err());
    }
}
