//! Frames and the codes of their bodies (AMQP 1.0, §2.3, §2.7 and §5.3).

use super::{Malformed, Value, Writer};

/// The first bytes of a connection, with and without a SASL layer.
pub const SASL_HEADER: &[u8; 8] = b"AMQP\x03\x01\x00\x00";
pub const AMQP_HEADER: &[u8; 8] = b"AMQP\x00\x01\x00\x00";

/// A frame without a body, which keeps a connection alive.
pub const HEARTBEAT: [u8; HEAD_BYTES] = [0, 0, 0, 8, 2, 0, 0, 0];

const HEAD_BYTES: usize = 8;

/// The codes of descriptors.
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
    pub const ERROR: u8 = 0x1d;
    pub const ACCEPTED: u8 = 0x24;
    pub const REJECTED: u8 = 0x25;
    pub const RELEASED: u8 = 0x26;
    pub const MODIFIED: u8 = 0x27;
    pub const SOURCE: u8 = 0x28;
    pub const TARGET: u8 = 0x29;
    pub const SASL_MECHANISMS: u8 = 0x40;
    pub const SASL_INIT: u8 = 0x41;
    pub const SASL_OUTCOME: u8 = 0x44;
}

#[derive(Debug, Clone, Copy)]
pub struct Frame<'a> {
    pub channel: u16,
    /// The performative and its payload. Empty in a heartbeat.
    pub body: &'a [u8],
    /// The length of the whole frame.
    pub bytes: usize,
}

impl<'a> Frame<'a> {
    /// The first frame of the input. `None`: it is not complete yet.
    pub fn read(input: &'a [u8], bytes_max: usize) -> Result<Option<Self>, Malformed> {
        let Some(&[s0, s1, s2, s3, offset, _, c0, c1]) = input.first_chunk() else {
            return Ok(None);
        };
        let (bytes, body) =
            (u32::from_be_bytes([s0, s1, s2, s3]) as usize, 4 * usize::from(offset));
        if bytes > bytes_max {
            return Err(Malformed("a frame is larger than this connection allows"));
        }
        if !(HEAD_BYTES..=bytes).contains(&body) {
            return Err(Malformed("a frame has an impossible size or data offset"));
        }
        let channel = u16::from_be_bytes([c0, c1]);
        Ok(input.get(body..bytes).map(|body| Self { channel, body, bytes }))
    }

    /// The code and the fields of the performative, and the payload after it.
    pub fn performative(self) -> Result<(u8, Value<'a>, &'a [u8]), Malformed> {
        let mut rest = self.body;
        let fields = Value::read(&mut rest)?;
        let code = fields.descriptor().and_then(|code| code.try_into().ok());
        Ok((code.ok_or(Malformed("a frame has no performative"))?, fields, rest))
    }
}

/// Appends a frame. Write all fields of the performative: some clients read them by position.
pub fn write(
    output: &mut Vec<u8>,
    (channel, performative): (u16, u8),
    payload: &[u8],
    fields: impl FnOnce(&mut Writer<'_>),
) {
    let (start, [c0, c1]) = (output.len(), channel.to_be_bytes());
    output.extend([0, 0, 0, 0, 2, u8::from(performative >= code::SASL_MECHANISMS), c0, c1]);
    Writer::new(output).described(performative).list(fields);
    output.extend_from_slice(payload);
    let bytes = (output.len() - start) as u32;
    output[start..start + 4].copy_from_slice(&bytes.to_be_bytes());
}
