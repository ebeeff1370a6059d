//! [`Decoders`]: runs any format in either direction. Only JavaScript ever waits.

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::{IN_PARTS, parse_value, render_value};

use super::format::Format;
use super::output::BYTES_MAX;
use super::{cbor, protobuf, senml, text};
use crate::javascript::{Call, Runner};
use crate::up::{PAYLOAD_BYTES_MAX, check_decoded};

/// One for each node. It owns the process that runs JavaScript, which starts on first use.
#[derive(Debug, Default)]
pub struct Decoders {
    pub(crate) runner: Runner,
}

/// The device that a payload comes from or goes to.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub device: &'a DeviceId,
    pub now: LogTime,
    /// The twin's `tags.codec`.
    pub variables: Option<&'a Value>,
}

#[derive(Debug, Clone, Copy)]
pub struct Input<'a> {
    pub topic: &'a str,
    pub payload: &'a Bytes,
    /// LoRaWAN's `fPort`.
    pub port: Option<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encoded {
    pub payload: Bytes,
    /// LoRaWAN's `fPort`, if a codec has chosen one.
    pub port: Option<u8>,
}

impl Decoders {
    /// `None`: the payload has no value, such as `nan`.
    pub async fn decode(
        &self,
        format: &Format,
        input: Input<'_>,
        context: Context<'_>,
    ) -> Result<Option<Value>, String> {
        let json = self.transcode(format, input, context).await?;
        json.map(|json| parse_value(&json).map_err(|wrong| wrong.problem)).transpose()
    }

    /// The same as JSON text. Most messages are stored without ever being parsed here.
    pub(crate) async fn transcode(
        &self,
        format: &Format,
        Input { topic, payload, port }: Input<'_>,
        Context { device, now, variables }: Context<'_>,
    ) -> Result<Option<Bytes>, String> {
        // A long text or an image has no readings that could be lost.
        let is_nested = || matches!(payload.trim_ascii_start().first(), Some(b'{' | b'['));
        let (bytes_max, advice) = match format {
            Format::Json => (PAYLOAD_BYTES_MAX, IN_PARTS),
            Format::Text if is_nested() => (PAYLOAD_BYTES_MAX, IN_PARTS),
            Format::Text | Format::String => (BYTES_MAX, "it is no reading"),
            Format::Cbor | Format::Senml | Format::Protobuf(_) | Format::Js(_) => {
                (BYTES_MAX, IN_PARTS)
            }
        };
        if payload.len() > bytes_max {
            return Err(format!("the payload is larger than {bytes_max} bytes: {advice}"));
        }
        let json = match format {
            Format::Json => text::json(payload)?,
            Format::Text => text::decode(payload)?,
            Format::String => Some(text::string(payload)?),
            // An empty payload deletes a retained message.
            Format::Cbor | Format::Senml if payload.is_empty() => None,
            Format::Cbor => Some(cbor::decode(payload)?.into()),
            Format::Senml => Some(senml::decode(payload, now)?.into()),
            Format::Protobuf(schema) => Some(protobuf::decode(schema, payload)?.into()),
            Format::Js(script) => {
                let call = Call { script, device, now, variables };
                // Boxed, so that the futures of other formats stay small.
                Box::pin(self.runner.decode(call, topic, payload, port)).await?
            }
        };
        Ok(json)
    }

    pub async fn encode(
        &self,
        format: &Format,
        value: &Value,
        Context { device, now, variables }: Context<'_>,
    ) -> Result<Encoded, String> {
        let (payload, port) = match format {
            Format::Json => (render_value(value).into_bytes(), None),
            Format::Text | Format::String => (text::encode(value).into_bytes(), None),
            Format::Cbor => (cbor::encode(value), None),
            Format::Senml => return Err("SenML is only decoded".to_owned()),
            Format::Protobuf(schema) => (protobuf::encode(schema, value)?, None),
            Format::Js(script) => {
                Box::pin(self.runner.encode(Call { script, device, now, variables }, value)).await?
            }
        };
        Ok(Encoded { payload: payload.into(), port })
    }

    /// Returns the body that is stored beside a payload. `None`: it is the payload itself.
    pub(crate) fn body(json: Bytes, payload: &Bytes) -> Result<Option<Bytes>, String> {
        if json == *payload {
            return Ok(None);
        }
        check_decoded(payload, &json).map(|()| Some(json))
    }
}
