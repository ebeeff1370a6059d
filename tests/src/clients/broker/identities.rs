//! Creates the identities that clients of the broker log in as.

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use drover_chaos::mqtt::broker::PASSWORD;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{Authentication, CreateDeviceRequest, PutDefinitionRequest, Secret};
use serde_json::{Value, json};

use super::packets::Connect;
use crate::nodes::Nodes;

/// Creates a device of this type with [`PASSWORD`]. Returns its CONNECT in version 5.
pub async fn create_device(nodes: &Nodes, id: &str, device_type: &str) -> Result<Connect> {
    let kind = Kind::Password(Secret { secret: PASSWORD.to_owned(), ..Secret::default() });
    let request = CreateDeviceRequest {
        id: id.to_owned(),
        authentication: Some(Authentication { kind: Some(kind) }),
        tags: json!({ "deviceType": device_type }).to_string(),
        ..CreateDeviceRequest::default()
    };
    nodes.admin(0)?.devices.create_device(request).await?;
    Ok(Connect::new(5, id, PASSWORD))
}

/// Creates or replaces an MQTT user with [`PASSWORD`], at the first node. Returns its CONNECT in version 5. Other nodes learn of
/// the user a moment later, so retry the first login there.
pub async fn create_user(nodes: &Nodes, name: &str, mut document: Value) -> Result<Connect> {
    document["password"] = PASSWORD.into();
    let request = PutDefinitionRequest {
        kind: "mqtt-user".to_owned(),
        name: name.to_owned(),
        document: document.to_string(),
        if_match: String::new(),
    };
    nodes.admin(0)?.definitions.put_definition(request).await?;
    Ok(Connect::new(5, name, PASSWORD))
}

/// The HTTP header with which a device from [`create_device`] logs in.
pub fn basic_header(id: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(format!("{id}:{PASSWORD}")))
}
