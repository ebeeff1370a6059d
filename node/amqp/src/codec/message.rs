//! The sections of a message (AMQP 1.0, §3.2).

use std::borrow::Cow;

use super::{Malformed, Value, Writer};

/// The codes of the sections, in the order in which they must be written.
pub mod section {
    pub const HEADER: u8 = 0x70;
    pub const DELIVERY_ANNOTATIONS: u8 = 0x71;
    pub const ANNOTATIONS: u8 = 0x72;
    pub const PROPERTIES: u8 = 0x73;
    pub const APPLICATION: u8 = 0x74;
    pub const DATA: u8 = 0x75;
    pub const SEQUENCE: u8 = 0x76;
    pub const VALUE: u8 = 0x77;
    pub const FOOTER: u8 = 0x78;
}

/// The format of a transfer whose data sections are messages themselves (Azure Event Hubs: batches).
pub const BATCH_FORMAT: u32 = 0x8001_3700;

/// A message that was received. What it lacks is null.
#[derive(Debug, Default)]
pub struct Message<'a> {
    pub annotations: Value<'a>,
    pub message_id: Value<'a>,
    pub user_id: Value<'a>,
    pub to: Value<'a>,
    pub reply_to: Value<'a>,
    pub correlation_id: Value<'a>,
    pub content_type: Value<'a>,
    pub content_encoding: Value<'a>,
    pub expiry: Value<'a>,
    pub creation: Value<'a>,
    pub application: Value<'a>,
    /// The sections of the body.
    parts: Vec<Value<'a>>,
}

impl<'a> Message<'a> {
    pub fn read(mut payload: &'a [u8]) -> Result<Self, Malformed> {
        let mut message = Self::default();
        while !payload.is_empty() {
            let value = Value::read(&mut payload)?;
            match value.descriptor().and_then(|code| code.try_into().ok()) {
                Some(section::ANNOTATIONS) => message.annotations = value,
                Some(section::APPLICATION) => message.application = value,
                Some(section::PROPERTIES) => {
                    [
                        message.message_id,
                        message.user_id,
                        message.to,
                        _,
                        message.reply_to,
                        message.correlation_id,
                        message.content_type,
                        message.content_encoding,
                        message.expiry,
                        message.creation,
                    ] = value.fields();
                }
                Some(section::DATA | section::SEQUENCE | section::VALUE) => {
                    message.parts.push(value);
                }
                Some(section::HEADER | section::DELIVERY_ANNOTATIONS | section::FOOTER) => {}
                _ => return Err(Malformed("a message has an unknown section")),
            }
        }
        Ok(message)
    }

    /// The bytes of each section of the body.
    pub fn parts(&self) -> impl Iterator<Item = Result<&'a [u8], Malformed>> {
        let other = Malformed("send the body as a data section, a string or a binary");
        let parts = self.parts.iter().filter(|part| !part.is_null());
        parts.map(move |part| part.bytes().ok_or(other))
    }

    pub fn body(&self) -> Result<Cow<'a, [u8]>, Malformed> {
        self.parts().try_fold(Cow::default(), |mut body: Cow<'a, [u8]>, part| {
            if body.is_empty() {
                return part.map(Cow::Borrowed);
            }
            body.to_mut().extend_from_slice(part?);
            Ok(body)
        })
    }

    /// What the response to this request must have as its correlation id, in the same type.
    pub fn request_id(&self) -> Value<'a> {
        if self.message_id.is_null() { self.correlation_id } else { self.message_id }
    }
}

/// The properties of a message that is sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Properties<'a> {
    pub message_id: Option<&'a str>,
    pub user_id: Option<&'a str>,
    pub to: Option<&'a str>,
    pub correlation_id: Option<Id<'a>>,
    pub content_type: Option<&'a str>,
    pub content_encoding: Option<&'a str>,
    /// Milliseconds since 1970.
    pub expiry: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
pub enum Id<'a> {
    Text(&'a str),
    Uuid([u8; 16]),
    /// An id that the client has sent.
    Echo(Value<'a>),
}

impl<'a> Properties<'a> {
    /// Those of a response.
    pub fn correlated(id: Value<'a>) -> Self {
        Self { correlation_id: Some(Id::Echo(id)), ..Self::default() }
    }

    pub fn write(self, message: &mut Writer<'_>) {
        // A symbol must be ASCII. Devices may send anything, and one message must not stop a strict consumer.
        let symbol = |text: Option<&'a str>| text.filter(|text| text.is_ascii());
        message.described(section::PROPERTIES).list(|list| {
            list.maybe(self.message_id, Writer::string);
            list.maybe(self.user_id.map(str::as_bytes), Writer::binary);
            list.maybe(self.to, Writer::string).nulls(2);
            list.maybe(self.correlation_id, |list, id| match id {
                Id::Text(text) => list.string(text),
                Id::Uuid(uuid) => list.uuid(uuid),
                Id::Echo(value) => list.encoded(value.encoded()),
            });
            list.maybe(symbol(self.content_type), Writer::symbol);
            list.maybe(symbol(self.content_encoding), Writer::symbol);
            list.maybe(self.expiry, Writer::timestamp).nulls(4);
        });
    }
}

/// Encodes a message. `sections` writes them in their order.
pub fn encode(sections: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut payload = Vec::with_capacity(1024);
    sections(&mut Writer::new(&mut payload));
    payload
}
