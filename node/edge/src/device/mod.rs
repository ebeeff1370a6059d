//! What MQTT and AMQP do alike for a connected device.

pub mod methods;
pub mod twin;

use drover_core::ids::DeviceId;

/// The path of a device or module in topics and addresses, without a slash at either end.
pub fn path(device: &DeviceId) -> String {
    match device.names() {
        (device, None) => format!("devices/{device}"),
        (device, Some(module)) => format!("devices/{device}/modules/{module}"),
    }
}
