//! The station's dosing pump, which adds an inhibitor to the oil. It is a Modbus server on loopback, and the hub polls it.

use std::future::{Ready, ready};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_modbus::server::Service;
use tokio_modbus::server::tcp::Server;
use tokio_modbus::{ExceptionCode, Request, Response};
use tracing::{debug, warn};

pub(super) const DEVICE: &str = "oil-plc~dosing-pump";
/// In tenths of a per cent. The type allows 100 %, so a visitor can see a refused setpoint.
const SPEED_MAX: u16 = 800;

#[derive(Debug)]
pub struct DosingPump {
    listener: TcpListener,
    address: SocketAddr,
}

impl DosingPump {
    /// Takes any free port, so each start has another address.
    pub async fn listen() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Self { address: listener.local_addr()?, listener })
    }

    /// The name and the document of its `modbus-host`.
    pub fn host(&self) -> (&'static str, Value) {
        let unit = json!({ "id": 1, "type": "dosing-pump", "every": "2s" });
        (
            "oil-plc",
            json!({ "address": self.address.to_string(), "units": { "dosing-pump": unit } }),
        )
    }

    /// Serves until the future is dropped.
    pub async fn serve(self) {
        let drive = Arc::new(Drive::new());
        let connected = |stream: TcpStream, _: SocketAddr| {
            ready(io::Result::Ok(Some((Arc::clone(&drive), stream))))
        };
        let lost = |error: io::Error| debug!("the dosing pump lost a connection: {error}");
        if let Err(error) = Server::new(self.listener).serve(&connected, lost).await {
            warn!("the dosing pump has stopped: {error}");
        }
    }
}

/// The document of its device type.
pub(super) fn type_document() -> Value {
    json!({
        "description": "A dosing pump that speaks Modbus",
        "modbus": { "base": 0, "order": "CDAB", "registers": {
            "flow": { "input": 0, "type": "float32" },
            "speed": { "holding": 0, "type": "uint16", "scale": 0.1, "write": 6 },
            "running": { "coil": 0, "write": 5 },
        } },
        "main": "flow",
        "readings": { "flow": { "unit": "l/h", "decimals": 1 }, "speed": { "unit": "%" } },
        "desired": {
            "speed": { "type": "number", "unit": "%", "minimum": 0, "maximum": 100 },
            "running": { "type": "boolean" },
        },
    })
}

struct Drive {
    started: Instant,
    speed: Mutex<u16>,
    is_running: Mutex<bool>,
}

impl Drive {
    fn new() -> Self {
        Self { started: Instant::now(), speed: Mutex::new(500), is_running: Mutex::new(true) }
    }

    /// The flow as a float, with its low word first.
    fn flow(&self) -> Vec<u16> {
        let speed = if *self.is_running.lock() { *self.speed.lock() } else { 0 };
        let ripple = (self.started.elapsed().as_secs_f32() / 20.0).sin() * 0.02;
        let bytes = (f32::from(speed) * 0.04 * (1.0 + ripple)).to_be_bytes();
        vec![u16::from_be_bytes([bytes[2], bytes[3]]), u16::from_be_bytes([bytes[0], bytes[1]])]
    }
}

impl Service for Drive {
    type Request = Request<'static>;
    type Response = Response;
    type Exception = ExceptionCode;
    type Future = Ready<Result<Response, ExceptionCode>>;

    #[allow(clippy::wildcard_enum_match_arm, reason = "the pump has no other registers")]
    fn call(&self, request: Self::Request) -> Self::Future {
        ready(match request {
            Request::ReadInputRegisters(0, 2) => Ok(Response::ReadInputRegisters(self.flow())),
            Request::ReadHoldingRegisters(0, 1) => {
                Ok(Response::ReadHoldingRegisters(vec![*self.speed.lock()]))
            }
            Request::ReadCoils(0, 1) => Ok(Response::ReadCoils(vec![*self.is_running.lock()])),
            Request::WriteSingleRegister(0, speed) => {
                *self.speed.lock() = speed.min(SPEED_MAX);
                Ok(Response::WriteSingleRegister(0, speed))
            }
            Request::WriteSingleCoil(0, is_running) => {
                *self.is_running.lock() = is_running;
                Ok(Response::WriteSingleCoil(0, is_running))
            }
            _ => Err(ExceptionCode::IllegalDataAddress),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_pump_limits_its_speed_and_has_no_flow_while_it_stands() {
        let drive = Drive::new();
        drive.call(Request::WriteSingleRegister(0, 950)).await.expect("it is writable");
        let speed = drive.call(Request::ReadHoldingRegisters(0, 1)).await;
        assert_eq!(speed, Ok(Response::ReadHoldingRegisters(vec![SPEED_MAX])));
        assert_ne!(drive.flow(), [0, 0]);
        drive.call(Request::WriteSingleCoil(0, false)).await.expect("it is writable");
        assert_eq!(drive.flow(), [0, 0]);
    }
}
