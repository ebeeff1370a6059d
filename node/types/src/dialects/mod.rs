//! Protocols with state or envelopes, which the rows of a type cannot describe. Each is a pure state machine for one connection.

mod aws;
mod chirpstack;
mod dialect;
#[cfg(test)]
mod inventory;
mod lorawan;
mod sparkplug;
mod sparkplug_payload;
mod tasmota;
#[cfg(test)]
mod tests;
mod thingsboard;
mod ttn;
pub(crate) mod values;
mod zigbee2mqtt;

use drover_core::ids::DeviceId;

pub(crate) use self::dialect::{
    Change, Completion, Dialect, Order, Outgoing, Part, Radio, Response,
};
use crate::device_type::{DialectName, Type};

/// The state machine for a new connection of a device, if its type has a dialect.
pub(crate) fn start(device_type: &Type, device: &DeviceId) -> Option<Box<dyn Dialect>> {
    Some(match device_type.dialect? {
        DialectName::Tasmota => Box::new(tasmota::Tasmota),
        DialectName::Thingsboard => Box::new(thingsboard::Thingsboard),
        DialectName::Sparkplug => Box::<sparkplug::Sparkplug>::default(),
        DialectName::Aws => Box::new(aws::Aws::new(device)),
        DialectName::Zigbee2mqtt => Box::new(zigbee2mqtt::Zigbee2mqtt::new(device)),
        DialectName::Chirpstack => Box::new(chirpstack::Chirpstack::new(&device_type.settings)),
        DialectName::Ttn => Box::new(ttn::Ttn::new(device)),
    })
}
