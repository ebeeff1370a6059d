//! Counts what a protobuf message takes in memory, before it is decoded (P6).
//!
//! An empty message in a list has two bytes, and takes hundreds once it is decoded. So a limit on the encoded size is not enough.

use std::marker::PhantomData;
use std::sync::LazyLock;

use prost::bytes::Buf as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// For the messages and the items of lists. Texts and bytes do not count, because decoding does not make them longer.
const BYTES_MAX: usize = 16 << 20;
/// A message of this length is within the budget, whatever it contains.
const ALWAYS_DECODED_BYTES: usize = 16 << 10;
const ITEM_BYTES: usize = 32;
/// The decoder has the same limit.
const DEPTH_MAX: usize = 100;

/// What a message is decoded into.
#[derive(Debug, Clone, Copy)]
pub enum Layout {
    /// A generated struct. Unknown fields are skipped.
    Generated,
    /// A `DynamicMessage`, which keeps its known and unknown fields in a B-tree.
    Dynamic,
}

/// Refuses a message that is over the budget, or too malformed to be counted.
pub fn check(schema: &MessageDescriptor, layout: Layout, mut encoded: &[u8]) -> Result<(), String> {
    let mut counter = Counter { layout, bytes: 0 };
    if encoded.len() <= ALWAYS_DECODED_BYTES
        || counter.message(Some(schema), &mut encoded, 0).is_some()
    {
        return Ok(());
    }
    if counter.bytes <= BYTES_MAX {
        return Err(format!("the message is not a valid {}", schema.name()));
    }
    let limit = BYTES_MAX >> 20;
    Err(format!(
        "the decoded message is larger than {limit} MiB: send fewer items, or send it in parts"
    ))
}

struct Counter {
    layout: Layout,
    bytes: usize,
}

impl Counter {
    /// Reads fields to the end of the input or of a group. `None`: they are over the budget, or malformed.
    fn message(
        &mut self,
        schema: Option<&MessageDescriptor>,
        input: &mut &[u8],
        depth: usize,
    ) -> Option<()> {
        let (own, of_unknown) = match self.layout {
            Layout::Generated => (schema.map_or(0, |it| 24 * it.fields().len()), 0),
            Layout::Dynamic => (768, 256),
        };
        self.spend(own).filter(|_| depth <= DEPTH_MAX)?;
        while !input.is_empty() {
            let (number, wire_type) = decode_key(input).ok()?;
            let known = schema.and_then(|schema| field(schema, number));
            self.spend(known.as_ref().map_or(of_unknown, |(_, bytes)| *bytes))?;
            let kind = known.as_ref().map(|(kind, _)| kind);
            match wire_type {
                WireType::Varint => _ = decode_varint(input).ok()?,
                WireType::ThirtyTwoBit => _ = input.split_off(..4)?,
                WireType::SixtyFourBit => _ = input.split_off(..8)?,
                WireType::StartGroup => {
                    self.message(kind.and_then(Kind::as_message), input, depth + 1)?;
                }
                WireType::EndGroup => break,
                WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(input).ok()?).ok()?;
                    let mut content = input.split_off(..length)?;
                    match kind {
                        Some(Kind::Message(inner)) => {
                            self.message(Some(inner), &mut content, depth + 1)?;
                        }
                        Some(Kind::String | Kind::Bytes) | None => {}
                        // Each byte of a packed list can be a number.
                        Some(_) => self.spend(length * ITEM_BYTES)?,
                    }
                }
            }
        }
        Some(())
    }

    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.bytes += bytes;
        (self.bytes <= BYTES_MAX).then_some(())
    }
}

/// The type of a field, and the bytes that each of its occurrences adds.
fn field(schema: &MessageDescriptor, number: u32) -> Option<(Kind, usize)> {
    let Some(field) = schema.get_field(number) else {
        return Some((schema.get_extension(number)?.kind(), ITEM_BYTES));
    };
    Some((field.kind(), if field.is_list() || field.is_map() { ITEM_BYTES } else { 0 }))
}

/// The codec of the admin API. It encodes `T` and decodes `U` as prost does, but [checks](check) each request first.
pub(crate) struct Budgeted<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Budgeted<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + Send + 'static, U: Name + Default + Send + 'static> Codec for Budgeted<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Self;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T, U: Name + Default> Decoder for Budgeted<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // The buffer is one chunk.
        check_request(U::NAME, buffer.chunk())?;
        ProstDecoder::<U>::default().decode(buffer)
    }
}

/// Does nothing for a response.
fn check_request(name: &str, encoded: &[u8]) -> Result<(), Status> {
    static REQUESTS: LazyLock<Vec<MessageDescriptor>> = LazyLock::new(|| {
        let pool = DescriptorPool::decode(crate::admin::SCHEMA).expect("the schema is our own");
        let mut requests = Vec::new();
        for service in pool.services() {
            requests.extend(service.methods().map(|method| method.input()));
        }
        requests
    });
    if encoded.len() > ALWAYS_DECODED_BYTES
        && let Some(schema) = REQUESTS.iter().find(|schema| schema.name() == name)
    {
        check(schema, Layout::Generated, encoded).map_err(Status::invalid_argument)?;
    }
    Ok(())
}
