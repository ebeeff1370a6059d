//! What MQTT and AMQP do alike for a connected device.

pub mod commands;
pub mod methods;
pub mod twin;
