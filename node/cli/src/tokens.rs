//! `drover devices sas-token`, `connection-string` and `target-token`: make the credentials that a user copies to a
//! device. `drover policies token` makes that of a back end.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use drover_base::clock;
use drover_base::credentials::connection_string::{ConnectionString, Subject};
use drover_base::credentials::{ddi, device_token, policy_token};
use drover_core::device::Key;
use drover_core::ids::{DeviceId, InvalidId};
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{Authentication, GetHubRequest};
use serde_json::json;

use super::client::{Client, HubArguments};
use super::console::link_base;
use super::credentials::Identity;
use super::output::{Form, Output};
use super::{Failure, devices, modules, policies, times};

#[derive(Debug, Args)]
pub(super) struct SasToken {
    /// The device. Its key is read from the hub.
    #[arg(required_unless_present = "device_connection_string")]
    id: Option<String>,
    /// One of its modules, instead of the device itself.
    #[arg(long, value_name = "ID", requires = "id", default_value = "", hide_default_value = true)]
    module: String,
    /// Create the token from this connection string of a device or module, without asking a hub.
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    device_connection_string: Option<String>,
    /// How long it is valid.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = times::whole_seconds)]
    ttl: Duration,
    #[command(flatten)]
    hub: HubName,
    /// Sign with the secondary key.
    #[arg(long)]
    secondary: bool,
}

#[derive(Debug, Args)]
pub(super) struct ShowConnectionString {
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    hub: HubName,
    /// Show the secondary key.
    #[arg(long)]
    secondary: bool,
}

#[derive(Debug, Args)]
pub(super) struct TargetToken {
    /// The device. Its key is read from the hub.
    id: String,
    /// Derive the token from the secondary key.
    #[arg(long)]
    secondary: bool,
}

#[derive(Debug, Args)]
pub(super) struct PolicyToken {
    /// The policy. Its key is read from the hub.
    name: String,
    /// How long it is valid.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = times::whole_seconds)]
    expires: Duration,
    /// Sign with the secondary key.
    #[arg(long)]
    secondary: bool,
}

#[derive(Debug, Args)]
struct HubName {
    /// The host name by which the device connects, if it is not the hub's public one.
    #[arg(long, value_name = "NAME")]
    host_name: Option<String>,
}

pub(super) async fn sas_token(
    arguments: SasToken,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let SasToken { id, module, device_connection_string, ttl, hub, secondary } = arguments;
    let of = match (device_connection_string, id) {
        (Some(text), _) => text.trim().parse().map_err(|problem| {
            Failure::Usage(format!("the connection string is not valid: {problem}"))
        })?,
        (None, Some(id)) => registered(Identity { id, module }, hub, secondary, connection).await?,
        (None, None) => return Err(Failure::Usage("name a device".to_owned())),
    };
    let expires_s = (clock::unix_ms() / 1_000).saturating_add(ttl.as_secs());
    let token = token(&of, expires_s)?;
    out.either(&json!({ "sasToken": token, "expires": expires_s }), &token)
}

fn token(of: &ConnectionString, expires_s: u64) -> Result<String, Failure> {
    let Subject::Device(device) = &of.subject else {
        return Err(Failure::Usage(
            "this is not a device's connection string: it has no DeviceId".to_owned(),
        ));
    };
    Ok(device_token(&of.host_name, device, &of.key, expires_s))
}

pub(super) async fn of_policy(
    PolicyToken { name, expires, secondary }: PolicyToken,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = connection.client()?;
    let policy = policies::get(&client, &name).await?;
    let key = decoded(if secondary { &policy.secondary_key } else { &policy.primary_key })?;
    let hub = client.call(GetHubRequest {}).await?;
    let called = connection.host_name()?;
    let expires_s = (clock::unix_ms() / 1_000).saturating_add(expires.as_secs());
    // The name by which this command has called may be valid at one node only.
    let token = policy_token(hub.host_names.first().unwrap_or(&called), &name, &key, expires_s);
    out.either(&json!({ "token": token, "expires": expires_s }), &token)?;
    if out.form() == Form::People
        && let Some(url) = link_base(&hub.public_url, &called, hub.https_port)
    {
        let quoted = |file: &Path| file.to_string_lossy().replace('\'', r"'\''");
        let trust = connection.ca_file().map(|file| format!("--cacert '{}' ", quoted(&file)));
        eprintln!(
            "drover: with this token in the variable TOKEN, try:\n\
             curl {}-H \"authorization: Bearer $TOKEN\" '{url}/api/v1/Sessions/GetCaller'",
            trust.unwrap_or_default()
        );
    }
    Ok(())
}

pub(super) async fn target_token(
    TargetToken { id, secondary }: TargetToken,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let device: DeviceId = id.parse().map_err(not_an_id)?;
    let authentication = devices::get(&connection.client()?, &id).await?.authentication;
    let token = ddi::target_token(&device, &key(&device, authentication, secondary)?);
    out.either(&json!({ "targetToken": token }), &token)
}

pub(super) async fn connection_string(
    arguments: ShowConnectionString,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let ShowConnectionString { identity, hub, secondary } = arguments;
    let text = registered(identity, hub, secondary, connection).await?.to_string();
    show_connection_string(&text, out)
}

pub(super) fn show_connection_string(text: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    out.either(&json!({ "connectionString": text }), text)
}

/// The connection string of a device or module. Its key is read from the hub.
async fn registered(
    Identity { id, module }: Identity,
    hub: HubName,
    secondary: bool,
    connection: &HubArguments,
) -> Result<ConnectionString, Failure> {
    let client = connection.client()?;
    let device: DeviceId = id.parse().map_err(not_an_id)?;
    let (subject, authentication) = if module.is_empty() {
        (device, devices::get(&client, &id).await?.authentication)
    } else {
        let subject = device.module(&module.parse().map_err(not_an_id)?);
        (subject, modules::get(&client, &id, &module).await?.authentication)
    };
    let host_name = match hub.host_name {
        Some(name) => name,
        None => public_name(&client, connection).await?,
    };
    let key = key(&subject, authentication, secondary)?;
    Ok(ConnectionString { host_name, subject: Subject::Device(subject), key })
}

/// The host name for devices. The operator's own connection string may name a single node.
async fn public_name(client: &Client, connection: &HubArguments) -> Result<String, Failure> {
    let hub = client.call(GetHubRequest {}).await?;
    match hub.host_names.into_iter().next() {
        Some(name) => Ok(name),
        None => connection.host_name(),
    }
}

fn not_an_id(problem: InvalidId) -> Failure {
    Failure::Usage(problem.to_string())
}

fn key(
    of: &DeviceId,
    authentication: Option<Authentication>,
    secondary: bool,
) -> Result<Key, Failure> {
    let kind = authentication.and_then(|authentication| authentication.kind);
    let Some(Kind::Sas(keys)) = kind else {
        return Err(Failure::Failed(format!(
            "{of} has no keys: its credential is of another kind"
        )));
    };
    let text = if secondary { &keys.secondary_key } else { &keys.primary_key };
    if text.is_empty() {
        let advice = "you may not see the keys of devices: a user needs --device-keys, and a policy registry-read";
        return Err(tonic::Status::permission_denied(advice).into());
    }
    decoded(text)
}

fn decoded(text: &str) -> Result<Key, Failure> {
    let key = STANDARD.decode(text).ok().and_then(Key::new);
    key.ok_or_else(|| Failure::Failed("the hub sent an invalid key".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_made_from_a_devices_connection_string_alone() {
        let of = "HostName=hub;DeviceId=pump;SharedAccessKey=MDEyMzQ1Njc4OWFiY2RlZg==";
        let of: ConnectionString = of.parse().expect("it is valid");
        let token = token(&of, 1_700_000_000).expect("a device's");
        assert!(token.starts_with("SharedAccessSignature sr=hub%2Fdevices%2Fpump&sig="), "{token}");
        assert!(token.contains("&se=1700000000"), "{token}");
    }

    #[test]
    fn a_modules_token_names_the_module() {
        let of = "HostName=hub;DeviceId=pump;ModuleId=ai;SharedAccessKey=MDEyMzQ1Njc4OWFiY2RlZg==";
        let token = token(&of.parse().expect("it is valid"), 1_700_000_000).expect("a module's");
        assert!(token.contains(" sr=hub%2Fdevices%2Fpump%2Fmodules%2Fai&"), "{token}");
    }

    #[test]
    fn a_policys_connection_string_makes_no_token_for_a_device() {
        let of =
            "HostName=hub;SharedAccessKeyName=service;SharedAccessKey=MDEyMzQ1Njc4OWFiY2RlZg==";
        let of: ConnectionString = of.parse().expect("it is valid");
        assert!(matches!(token(&of, 1), Err(Failure::Usage(_))));
    }
}
