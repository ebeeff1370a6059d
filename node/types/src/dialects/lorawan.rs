//! Uplinks and downlinks of a LoRaWAN sensor, for any network server. The server is the gateway, and the sensor is its child.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::dialect::{Order, Part, Radio};
use super::values::{self, Json};

/// For downlinks whose codec or command names no port.
const DEFAULT_PORT: u8 = 1;

/// The members of a server's message. A missing one is `null`.
pub(super) struct Uplink<'a> {
    pub(super) time: &'a Json,
    pub(super) port: &'a Json,
    /// In base64.
    pub(super) data: &'a Json,
    /// The server lacks the key, so a codec would decode noise.
    pub(super) is_encrypted: bool,
    /// The result of the server's own codec.
    pub(super) decoded: &'a Json,
    /// An object with `rssi` and `snr` for each gateway that has received the uplink.
    pub(super) receptions: &'a Json,
}

/// The part for the sensor with this `DevEUI`.
pub(super) fn sensor(eui: &str) -> Result<Part, String> {
    if eui.len() != 16 || !eui.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err("a DevEUI has 16 hexadecimal digits".to_owned());
    }
    Ok(Part::of(&eui.to_ascii_lowercase()))
}

/// The members of a downlink, with the server's names for the port, the bytes, and an object for the server's own codec.
pub(super) fn downlink(order: &Order<'_>, [port, data, object]: [&str; 3]) -> Result<Json, String> {
    let given = (order.value["fPort"].as_u64(), order.value["data"].as_str());
    let members: [(&str, Json); 2] = match (&order.encoded, given) {
        (Some(encoded), _) => [
            (port, encoded.port.unwrap_or(DEFAULT_PORT).into()),
            (data, STANDARD.encode(&encoded.payload).into()),
        ],
        (None, (Some(number), Some(bytes))) => [(port, number.into()), (data, bytes.into())],
        (None, _) => [(port, DEFAULT_PORT.into()), (object, order.members()?.into())],
    };
    Ok(values::given(members).into())
}

impl Uplink<'_> {
    pub(super) fn add_to(&self, sensor: Part) -> Result<Part, String> {
        let [rssi, snr] = ["rssi", "snr"].map(|key| self.best(key));
        let reception = values::given([("time", self.time.clone()), ("rssi", rssi), ("snr", snr)]);
        let mut readings = reception.clone();
        readings.extend(self.decoded.as_object().cloned().unwrap_or_default());
        let payload = STANDARD.decode(self.data.as_str().unwrap_or_default());
        let payload = payload.map_err(|_| "the payload of the uplink is not base64")?;
        // Port 0 carries only commands of the network.
        let port = self.port.as_u64().and_then(|port| u8::try_from(port).ok()).filter(|it| *it > 0);
        let radio = port.filter(|_| !self.is_encrypted).map(|port| Radio {
            payload: payload.into(),
            port,
            reception,
        });
        Ok(Part { readings: Some(readings.into()), radio, ..sensor })
    }

    fn best(&self, key: &str) -> Json {
        let all = self.receptions.as_array().into_iter().flatten().map(|it| &it[key]);
        let numbers = all.filter_map(|json| Some((json.as_f64()?, json)));
        let best = numbers.max_by(|one, other| one.0.total_cmp(&other.0));
        best.map(|(_, json)| json.clone()).unwrap_or_default()
    }
}
