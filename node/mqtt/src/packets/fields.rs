//! Reads the fields of a packet: numbers, strings and properties.

use bytes::Bytes;
use drover_core::broker::Text;

use super::{Properties, Reason, Version};

pub(super) const PAYLOAD_FORMAT: u8 = 0x01;
pub(super) const MESSAGE_EXPIRY: u8 = 0x02;
pub(super) const CONTENT_TYPE: u8 = 0x03;
pub(super) const RESPONSE_TOPIC: u8 = 0x08;
pub(super) const CORRELATION: u8 = 0x09;
pub(super) const SUBSCRIPTION_ID: u8 = 0x0b;
pub(super) const SESSION_EXPIRY: u8 = 0x11;
pub(super) const ASSIGNED_ID: u8 = 0x12;
pub(super) const SERVER_KEEP_ALIVE: u8 = 0x13;
pub(super) const AUTHENTICATION_METHOD: u8 = 0x15;
pub(super) const AUTHENTICATION_DATA: u8 = 0x16;
pub(super) const REQUEST_PROBLEMS: u8 = 0x17;
pub(super) const WILL_DELAY: u8 = 0x18;
pub(super) const REQUEST_RESPONSES: u8 = 0x19;
pub(super) const REASON_STRING: u8 = 0x1f;
pub(super) const RECEIVE_MAXIMUM: u8 = 0x21;
pub(super) const ALIAS_MAXIMUM: u8 = 0x22;
pub(super) const TOPIC_ALIAS: u8 = 0x23;
pub(super) const USER_PROPERTY: u8 = 0x26;
pub(super) const MAXIMUM_PACKET_SIZE: u8 = 0x27;

/// The same limits as for the properties of a message in Azure's dialect. Each subscriber gets a copy (S-24).
const USER_PROPERTIES_MAX: usize = 128;
const PROPERTY_BYTES_MAX: usize = 32 * 1024;

/// Fails unless a packet keeps a rule of the standard.
pub(super) fn require(holds: bool, rule: &str) -> Result<(), Reason> {
    if holds { Ok(()) } else { Err(Reason::malformed(rule)) }
}

/// The remaining length and its width. It must have at most four bytes, and no more than necessary.
pub(super) fn remaining_length(bytes: &[u8]) -> Result<Option<(usize, usize)>, Reason> {
    let mut length = 0;
    for width in 1..=4 {
        let Some(&byte) = bytes.get(width - 1) else { return Ok(None) };
        length |= usize::from(byte & 0x7f) << (7 * (width - 1));
        if byte & 0x80 == 0 {
            return if byte == 0 && width > 1 {
                Err(Reason::malformed("a remaining length is as short as it can be"))
            } else {
                Ok(Some((length, width)))
            };
        }
    }
    Err(Reason::malformed("a remaining length has at most four bytes"))
}

pub(super) fn check_topic_name(topic: &str) -> Result<(), Reason> {
    require(!topic.is_empty(), "a topic has at least one character")?;
    require(!topic.contains('+') && !topic.contains('#'), "a topic name has no wildcard")
}

/// A wildcard must be alone in its level, and `#` must be in the last level.
pub(super) fn check_filter(filter: &str) -> Result<(), Reason> {
    require(!filter.is_empty(), "a filter has at least one character")?;
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let is_last = levels.peek().is_none();
        if level.contains('+') && level != "+" || level.contains('#') && !(level == "#" && is_last)
        {
            return Err(Reason::malformed("a wildcard stands alone in its level, # in the last"));
        }
    }
    Ok(())
}

/// The part of a packet that was not read yet.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Reason> {
        self.0
            .split_off(..length)
            .ok_or_else(|| Reason::malformed("fields end within their packet"))
    }

    pub(super) fn byte(&mut self) -> Result<u8, Reason> {
        Ok(self.take(1)?[0])
    }

    pub(super) fn short(&mut self) -> Result<u16, Reason> {
        Ok(u16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    fn long(&mut self) -> Result<u32, Reason> {
        Ok((u32::from(self.short()?) << 16) | u32::from(self.short()?))
    }

    fn variable(&mut self) -> Result<usize, Reason> {
        // An incomplete number is longer than the rest, so `take` fails.
        let (number, width) = remaining_length(self.0)?.unwrap_or((0, usize::MAX));
        self.take(width).map(|_| number)
    }

    fn flag(&mut self) -> Result<bool, Reason> {
        let byte = self.byte()?;
        require(byte <= 1, "a flag is 0 or 1").map(|()| byte == 1)
    }

    pub(super) fn packet_id(&mut self) -> Result<u16, Reason> {
        let id = self.short()?;
        require(id != 0, "a packet id is not zero").map(|()| id)
    }

    pub(super) fn binary(&mut self) -> Result<&'a [u8], Reason> {
        let length = self.short()?;
        self.take(length.into())
    }

    pub(super) fn text(&mut self) -> Result<String, Reason> {
        let text = str::from_utf8(self.binary()?).ok().and_then(Text::new);
        text.map(Text::into_string).ok_or_else(|| {
            Reason::malformed("a string is UTF-8 without control characters and noncharacters")
        })
    }

    pub(super) fn end(&self) -> Result<(), Reason> {
        require(self.0.is_empty(), "nothing follows the fields of a packet")
    }

    /// Every packet may have user properties, and those in `allowed` once each.
    pub(super) fn properties(
        &mut self,
        version: Version,
        allowed: &[u8],
    ) -> Result<Properties, Reason> {
        let mut properties = Properties::default();
        if version != Version::V5 {
            return Ok(properties);
        }
        let length = self.variable()?;
        let (mut list, mut seen) = (Fields(self.take(length)?), 0_u64);
        while !list.0.is_empty() {
            let id = list.byte()?;
            if id == USER_PROPERTY {
                properties.user.push((list.text()?, list.text()?));
            } else {
                require(allowed.contains(&id), "a packet has only the properties of its type")?;
                require(seen & (1 << id) == 0, "a property occurs once")?;
                seen |= 1 << id;
                list.property(id, &mut properties)?;
            }
            if length > PROPERTY_BYTES_MAX || properties.user.len() > USER_PROPERTIES_MAX {
                return Err(Reason::new(0x97, "a packet has at most 128 properties with 32 KiB"));
            }
        }
        let zero = [properties.subscription_id, properties.packet_bytes_max].contains(&Some(0));
        if zero || properties.receive_max == Some(0) {
            return Err(Reason::protocol_error("a maximum or a subscription id is not zero"));
        }
        Ok(properties)
    }

    fn property(&mut self, id: u8, into: &mut Properties) -> Result<(), Reason> {
        match id {
            PAYLOAD_FORMAT => into.is_utf8 = self.flag()?,
            MESSAGE_EXPIRY => into.message_expiry_s = Some(self.long()?),
            CONTENT_TYPE => into.content_type = Some(self.text()?),
            RESPONSE_TOPIC => check_topic_name(into.response_topic.insert(self.text()?))?,
            CORRELATION => into.correlation = Some(Bytes::copy_from_slice(self.binary()?)),
            SUBSCRIPTION_ID => into.subscription_id = Some(self.variable()? as u32),
            SESSION_EXPIRY => into.session_expiry_s = Some(self.long()?),
            AUTHENTICATION_METHOD | AUTHENTICATION_DATA => {
                self.binary()?;
                into.has_authentication = true;
            }
            REQUEST_PROBLEMS => into.is_terse = !self.flag()?,
            WILL_DELAY => into.will_delay_s = self.long()?,
            RECEIVE_MAXIMUM => into.receive_max = Some(self.short()?),
            TOPIC_ALIAS => into.topic_alias = Some(self.short()?),
            MAXIMUM_PACKET_SIZE => into.packet_bytes_max = Some(self.long()?),
            // The hub uses none of the others, and only checks their form.
            REQUEST_RESPONSES => self.flag().map(drop)?,
            ALIAS_MAXIMUM => self.short().map(drop)?,
            _ => self.text().map(drop)?,
        }
        Ok(())
    }
}
