//! The webhooks of The Things Stack. They carry uplinks only.

use bytes::Bytes;
use drover_core::ids::LogTime;

use super::dialect::{Dialect, Heard, Part};
use super::lorawan::{self, Uplink};
use super::values::{self, Json};

pub(super) struct Ttn;

impl Dialect for Ttn {
    fn hear(&mut self, _: &str, payload: &Bytes, _: LogTime) -> Result<Option<Heard>, String> {
        let body = Json::Object(values::parse(payload)?);
        let Some(message) = body.get("uplink_message") else { return Ok(None) };
        let ids = &body["end_device_ids"];
        let application = ids["application_ids"]["application_id"].clone();
        let about = [("applicationId", application), ("deviceId", ids["device_id"].clone())];
        let sensor = Part {
            profile: message["version_ids"]["model_id"].as_str().map(str::to_owned),
            reported: Some(values::given(about)),
            ..lorawan::sensor(ids["dev_eui"].as_str().unwrap_or_default())?
        };
        let uplink = Uplink {
            time: &body["received_at"],
            port: &message["f_port"],
            data: &message["frm_payload"],
            decoded: &message["decoded_payload"],
            receptions: &message["rx_metadata"],
        };
        Ok(Some(Heard::of([uplink.add_to(sensor)?])))
    }
}
