//! Helpers for the encoding of core types: CBOR (RFC 8949), derived with `minicbor` (decision 45).
//!
//! `#[n(…)]` numbers a field or a variant. The numbers are on disk: never change or reuse one. A new field of an existing type
//! is an `Option` with the next number, so that stored values keep their bytes.

use std::borrow::Borrow;
use std::sync::Arc;

use ::bytes::Bytes;
pub(crate) use minicbor::encode::Write;
pub(crate) use minicbor::{Decode, Decoder, Encode, Encoder};

pub(crate) type Encoded<W> = Result<(), minicbor::encode::Error<<W as Write>::Error>>;
pub(crate) type Decoded<T> = Result<T, minicbor::decode::Error>;

/// The context of a decoder: the buffer that it reads. Telemetry is decoded as a view of that buffer, without a copy.
pub trait Input: Borrow<Bytes> {}

impl Input for Bytes {}

/// Encodes a type as another one, and checks it when it is decoded. The last function returns `None` for an invalid value.
macro_rules! encoded_as {
    ($type:ty, $stored:ty, $to:expr, $from:expr) => {
        impl<C> minicbor::Encode<C> for $type {
            fn encode<W: minicbor::encode::Write>(
                &self,
                encoder: &mut minicbor::Encoder<W>,
                context: &mut C,
            ) -> $crate::encoding::Encoded<W> {
                let to: fn(&Self) -> $stored = $to;
                encoder.encode_with(to(self), context)?.ok()
            }
        }

        impl<'b, C> minicbor::Decode<'b, C> for $type {
            fn decode(
                decoder: &mut minicbor::Decoder<'b>,
                context: &mut C,
            ) -> $crate::encoding::Decoded<Self> {
                let from: fn($stored) -> Option<Self> = $from;
                let invalid =
                    || minicbor::decode::Error::message(concat!("invalid ", stringify!($type)));
                from(decoder.decode_with(context)?).ok_or_else(invalid)
            }
        }
    };
}
pub(crate) use encoded_as;

/// For fields of the type `Bytes`.
pub mod bytes {
    use super::{Bytes, Decoded, Decoder, Encoded, Encoder, Write};

    pub fn encode<C, W: Write>(bytes: &[u8], encoder: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        encoder.bytes(bytes)?.ok()
    }

    pub fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Decoded<Bytes> {
        decoder.bytes().map(Bytes::copy_from_slice)
    }
}

/// For long arrays of `f32`, with four bytes for each number instead of five.
pub(crate) mod packed {
    use super::{Decoded, Decoder, Encoded, Encoder, Write};

    pub(crate) fn encode<C, W: Write, const N: usize>(
        numbers: &[f32; N],
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Encoded<W> {
        encoder.bytes(numbers.map(f32::to_le_bytes).as_flattened())?.ok()
    }

    pub(crate) fn decode<C, const N: usize>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Decoded<[f32; N]> {
        let numbers = <[[u8; 4]; N]>::try_from(decoder.bytes()?.as_chunks().0);
        Ok(numbers.map_err(minicbor::decode::Error::message)?.map(f32::from_le_bytes))
    }
}

/// For fields of the type `Arc<T>`.
pub(crate) mod arc {
    use super::{Arc, Decode, Decoded, Decoder, Encode, Encoded, Encoder, Write};

    pub(crate) fn encode<C, T: Encode<C>, W: Write>(
        value: &Arc<T>,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Encoded<W> {
        T::encode(value, encoder, context)
    }

    pub(crate) fn decode<'b, C, T: Decode<'b, C>>(
        decoder: &mut Decoder<'b>,
        context: &mut C,
    ) -> Decoded<Arc<T>> {
        T::decode(decoder, context).map(Arc::new)
    }
}

/// For fields of the type `Option<Option<T>>`, whose `None` and `Some(None)` would otherwise both be `null`.
#[expect(clippy::option_option, clippy::ref_option, reason = "the derive dictates the signatures")]
pub(crate) mod nested_option {
    use super::{Decode, Decoded, Decoder, Encode, Encoded, Encoder, Write};

    pub(crate) fn encode<C, T: Encode<C>, W: Write>(
        value: &Option<Option<T>>,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Encoded<W> {
        value.as_ref().map(|inner| (inner,)).encode(encoder, context)
    }

    pub(crate) fn decode<'b, C, T: Decode<'b, C>>(
        decoder: &mut Decoder<'b>,
        context: &mut C,
    ) -> Decoded<Option<Option<T>>> {
        Ok(Option::<(Option<T>,)>::decode(decoder, context)?.map(|(inner,)| inner))
    }
}

/// Decodes a byte string as a view of the input.
pub(crate) fn view(decoder: &mut Decoder<'_>, input: &impl Input) -> Decoded<Bytes> {
    Ok(Borrow::<Bytes>::borrow(input).slice_ref(decoder.bytes()?))
}

/// Checks the length in the head of an array or a map. Drover never writes one of indefinite length.
pub(crate) fn length(head: Option<u64>) -> Decoded<u64> {
    head.ok_or_else(|| minicbor::decode::Error::message("the length is missing"))
}

/// Limits the recursion of a decoder, so that damaged input cannot overflow the stack.
pub(crate) fn check_depth(depth: usize) -> Decoded<()> {
    const DEPTH_MAX: usize = 64;
    if depth > DEPTH_MAX {
        Err(minicbor::decode::Error::message("nested too deep"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decoder_goes_64_levels_deep() {
        assert_eq!(
            [0, 64, 65, 66].map(|depth| check_depth(depth).is_ok()),
            [true, true, false, false]
        );
    }
}
