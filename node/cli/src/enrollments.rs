//! `drover enrollments`: manages which devices may register by themselves (Azure: Device Provisioning Service).

use clap::{Args, Subcommand, ValueEnum};
use drover_base::credentials::ddi::gateway_token;
use drover_base::credentials::enrollment::derive_key;
use drover_base::credentials::keys::key_text;
use drover_base::user_input;
use drover_core::definitions::Kind;
use drover_core::device::Key;
use drover_core::provisioning::RegistrationId;
use drover_proto::admin::Definition;
use serde_json::{Value, json};

use super::client::Client;
use super::definitions::{self, document};
use super::output::{Form, Output, Table};
use super::twins::NewTwin;
use super::{Failure, files, json};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create or update an enrollment for a device or a group. By default, the hub generates symmetric keys.
    Put(Box<Put>),
    /// Show an enrollment with its keys.
    Get(Named),
    /// List the enrollments of single devices.
    List {
        /// List the groups instead.
        #[arg(long)]
        groups: bool,
    },
    /// Delete an enrollment. Devices that have registered stay.
    Delete {
        #[command(flatten)]
        named: Named,
        /// Only if the enrollment still has this etag.
        #[arg(long, value_name = "ETAG", default_value = "")]
        if_match: String,
    },
    /// Refuse registrations. Devices that have registered stay.
    Disable(Named),
    /// Accept registrations again.
    Enable(Named),
    /// Print the key by which a device of a group registers. It is derived from the key of the group.
    DeviceKey {
        group: String,
        registration_id: RegistrationId,
        /// Derive it from the secondary key.
        #[arg(long)]
        secondary: bool,
    },
    /// Print the token by which hawkBit clients register in a group and authenticate. It is valid for all its devices.
    GatewayToken {
        group: String,
        /// Derive it from the secondary key.
        #[arg(long)]
        secondary: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Named {
    /// The registration id of the device, or the name of the group.
    name: String,
    /// Select an enrollment group.
    #[arg(long)]
    group: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Reprovisioning {
    /// Reassign the device and keep its twin.
    Keep,
    /// Reassign the device and reset its twin.
    Reset,
    /// Keep the device at its current hub.
    Never,
}

#[derive(Debug, Args)]
pub(super) struct Put {
    #[command(flatten)]
    named: Named,
    /// A whole enrollment as JSON, such as one that Azure has exported; @FILE reads it from a file.
    #[arg(long, value_name = "JSON", group = "attestation")]
    document: Option<String>,
    /// The key: 16 to 64 bytes in Base64. Without it, a new enrollment gets a new key, and an existing one keeps its key.
    #[arg(long, value_name = "BASE64", conflicts_with = "attestation")]
    primary_key: Option<String>,
    /// The key: 16 to 64 bytes in Base64. Without it, a new enrollment gets a new key, and an existing one keeps its key.
    #[arg(long, value_name = "BASE64", conflicts_with = "attestation")]
    secondary_key: Option<String>,
    /// The device has the certificate with this SHA-256 thumbprint. Can be given twice.
    #[arg(long, value_name = "HEX", num_args = 1, group = "attestation", conflicts_with = "group")]
    thumbprint: Vec<String>,
    /// The devices of the group have certificates of this registered authority. Can be given twice.
    #[arg(long, value_name = "NAME", num_args = 1, requires = "group", group = "attestation")]
    authority: Vec<String>,
    /// The devices of the group have certificates of the root or intermediate in this PEM file. Can be given twice.
    #[arg(long, value_name = "FILE", requires = "group", group = "attestation")]
    signed_by: Vec<String>,
    /// All devices of the group have the certificate in this PEM file, and exchange it for their own. Can be given twice.
    #[arg(long, value_name = "FILE", requires_all = ["group", "issuer"], group = "attestation")]
    claim: Vec<String>,
    /// The device has the TPM with this endorsement key.
    #[arg(long, value_name = "BASE64", conflicts_with = "group", group = "attestation")]
    endorsement_key: Option<String>,
    /// Accept the TPM only while it has this storage root key.
    #[arg(long, value_name = "BASE64", requires = "endorsement_key")]
    storage_root_key: Option<String>,
    /// Sign the certificate requests of the devices with this issuer.
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// Assign the devices to this hub: a linked one, or this one. Give several to spread the devices by their weights.
    #[arg(long, value_name = "HOST_NAME")]
    assign_to: Vec<String>,
    /// Ask this URL for the hub and the twin of each device.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// A PEM file with the authority of the webhook's certificate, if the system does not trust it.
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_ca: Option<String>,
    /// The id of the device in the hub, if it is not the registration id.
    #[arg(long, value_name = "ID", conflicts_with = "group")]
    device_id: Option<String>,
    #[command(flatten)]
    twin: NewTwin,
    /// What happens when a device registers again.
    #[arg(long, value_name = "WHAT")]
    again: Option<Reprovisioning>,
    /// Accept only devices with this id scope. Without it, any is accepted.
    #[arg(long, value_name = "SCOPE")]
    id_scope: Option<String>,
    /// Refuse the devices until the enrollment is enabled.
    #[arg(long)]
    disabled: bool,
    /// Only if the enrollment still has this etag.
    #[arg(long, value_name = "ETAG", default_value = "")]
    if_match: String,
}

impl Named {
    fn kind(&self) -> &'static str {
        if self.group { Kind::EnrollmentGroup.name() } else { Kind::Enrollment.name() }
    }

    /// Devices may write their registration id in any case. The hub keeps it in lower case.
    fn stored(&self) -> String {
        if self.group { self.name.clone() } else { self.name.to_ascii_lowercase() }
    }
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Put(put) => show(&self::put(client, *put).await?, out),
        Command::Get(named) => {
            show(&definitions::get(client, named.kind(), &named.stored()).await?, out)
        }
        Command::List { groups } => {
            let kind = if groups { Kind::EnrollmentGroup } else { Kind::Enrollment };
            list(&definitions::all(&client.for_list(out.form()), kind.name()).await?, out)
        }
        Command::Delete { named, if_match } => {
            definitions::delete(client, named.kind(), named.stored(), if_match).await
        }
        Command::Disable(named) => show(&set_status(client, &named, "disabled").await?, out),
        Command::Enable(named) => show(&set_status(client, &named, "enabled").await?, out),
        Command::DeviceKey { group, registration_id, secondary } => {
            let key = group_key(client, &group, secondary).await?;
            let key = key_text(&derive_key(&key, registration_id.as_str()));
            out.either(&json!({ "key": key }), &key)
        }
        Command::GatewayToken { group, secondary } => {
            let token = gateway_token(&group_key(client, &group, secondary).await?);
            out.either(&json!({ "gatewayToken": token }), &token)
        }
    }
}

async fn put(client: &Client, put: Put) -> Result<Definition, Failure> {
    let (kind, name) = (put.named.kind().to_owned(), put.named.stored());
    let if_match = put.if_match.clone();
    let document = match &put.document {
        Some(document) => drover_core::json::from_str(&json::object_argument(document)?)
            .map_err(|error| Failure::Usage(format!("--document: {error}")))?,
        None => json!({ "attestation": attestation(&put)? }),
    };
    let document = with_terms(with_allocation(document, &put)?, put)?;
    definitions::put_keeping_switch(client, &kind, name, document, if_match).await
}

async fn set_status(client: &Client, named: &Named, status: &str) -> Result<Definition, Failure> {
    let members = [("provisioningStatus", status.into())];
    definitions::change(client, named.kind(), &named.stored(), &members).await
}

/// How the devices prove who they are.
fn attestation(put: &Put) -> Result<Value, Failure> {
    if !put.thumbprint.is_empty() {
        let certificate = |thumbprint: &String| {
            let thumbprint = user_input::thumbprint(thumbprint)
                .map_err(|problem| Failure::Usage(format!("--thumbprint: {problem}")))?;
            Ok(json!({ "info": { "sha256Thumbprint": thumbprint } }))
        };
        let certificates =
            put.thumbprint.iter().map(certificate).collect::<Result<_, Failure>>()?;
        let certificates = primary_and_secondary("--thumbprint", certificates)?;
        return Ok(json!({ "type": "x509", "x509": { "clientCertificates": certificates } }));
    }
    if !put.authority.is_empty() {
        let names = put.authority.iter().map(|name| json!(name)).collect();
        let names = primary_and_secondary("--authority", names)?;
        return Ok(json!({ "type": "x509", "x509": { "caReferences": names } }));
    }
    for (option, member, given) in [
        ("--signed-by", "signingCertificates", &put.signed_by),
        ("--claim", "clientCertificates", &put.claim),
    ] {
        if !given.is_empty() {
            let read = |file: &String| Ok(json!({ "certificate": files::read_text(file)? }));
            let certificates = given.iter().map(read).collect::<Result<_, Failure>>()?;
            let certificates = primary_and_secondary(option, certificates)?;
            return Ok(json!({ "type": "x509", "x509": { member: certificates } }));
        }
    }
    if let Some(key) = &put.endorsement_key {
        let keys = json!({ "endorsementKey": key, "storageRootKey": put.storage_root_key });
        return Ok(json!({ "type": "tpm", "tpm": keys }));
    }
    let keys = json!({ "primaryKey": put.primary_key, "secondaryKey": put.secondary_key });
    Ok(json!({ "type": "symmetricKey", "symmetricKey": keys }))
}

fn primary_and_secondary(option: &str, given: Vec<Value>) -> Result<Value, Failure> {
    let mut given = given.into_iter();
    let (primary, secondary) = (given.next(), given.next());
    if given.next().is_some() {
        return Err(Failure::Usage(format!("{option} can be given at most twice")));
    }
    Ok(json!({ "primary": primary, "secondary": secondary }))
}

fn with_allocation(mut document: Value, put: &Put) -> Result<Value, Failure> {
    if !put.assign_to.is_empty() {
        document["iotHubs"] = json!(put.assign_to);
        document["allocationPolicy"] =
            if put.assign_to.len() == 1 { "static" } else { "hashed" }.into();
    }
    if let Some(url) = &put.webhook {
        let ca = put.webhook_ca.as_deref().map(files::read_text).transpose()?;
        document["allocationPolicy"] = "custom".into();
        document["customAllocationDefinition"] = json!({ "webhookUrl": url, "ca": ca });
    }
    Ok(document)
}

fn with_terms(mut document: Value, put: Put) -> Result<Value, Failure> {
    let (tags, desired) = put.twin.sections()?;
    for (path, text) in [("/initialTwin/tags", tags), ("/initialTwin/properties/desired", desired)]
    {
        if !text.is_empty() {
            let section = drover_core::json::from_str(&text)
                .map_err(|error| Failure::Usage(format!("{path}: {error}")))?;
            let place = path.split('/').skip(1).fold(&mut document, |place, key| &mut place[key]);
            *place = section;
        }
    }
    // The hub keeps the registration id in lower case. The device shall be called as it was written here.
    let is_respelled = document["deviceId"].is_null() && put.named.stored() != put.named.name;
    if let Some(id) = put.device_id.or_else(|| is_respelled.then(|| put.named.name.clone())) {
        document["deviceId"] = id.into();
    }
    if let Some(scope) = put.id_scope {
        document["idScope"] = scope.into();
    }
    if let Some(issuer) = put.issuer {
        document["credentialPolicyName"] = issuer.into();
    }
    if put.disabled {
        document["provisioningStatus"] = "disabled".into();
    }
    if let Some(again) = put.again {
        let (updates, keeps) = match again {
            Reprovisioning::Keep => (true, true),
            Reprovisioning::Reset => (true, false),
            Reprovisioning::Never => (false, true),
        };
        document["reprovisionPolicy"] =
            json!({ "updateHubAssignment": updates, "migrateDeviceData": keeps });
    }
    Ok(document)
}

async fn group_key(client: &Client, name: &str, secondary: bool) -> Result<Key, Failure> {
    let group = definitions::get(client, Kind::EnrollmentGroup.name(), name).await?;
    let member = if secondary { "secondaryKey" } else { "primaryKey" };
    let document = document(&group);
    let key = document["attestation"]["symmetricKey"][member].as_str();
    key.and_then(user_input::base64).and_then(Key::new).ok_or_else(|| {
        Failure::Failed(format!("the devices of {name} register by certificates, not by keys"))
    })
}

fn list(enrollments: &[Definition], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = ["ENROLLMENT", "ATTESTATION", "STATUS", "CHANGED"];
    out.list(enrollments, whole, &columns, |enrollment, table| {
        let document = document(enrollment);
        let changed = json::time_cell(enrollment.changed);
        table.row([&enrollment.name, kind(&document), status(&document), &changed]);
    })
}

fn kind(document: &Value) -> &str {
    document["attestation"]["type"].as_str().unwrap_or_default()
}

fn status(document: &Value) -> &str {
    document["provisioningStatus"].as_str().unwrap_or("enabled")
}

fn show(enrollment: &Definition, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&whole(enrollment));
    }
    let document = document(enrollment);
    let mut table = Table::new(&["ENROLLMENT", &enrollment.name]);
    table.row(["ATTESTATION", kind(&document)]);
    let keys = &document["attestation"]["symmetricKey"];
    for (title, member) in [("PRIMARY KEY", "primaryKey"), ("SECONDARY KEY", "secondaryKey")] {
        if let Some(key) = keys[member].as_str() {
            table.row([title, key]);
        }
    }
    let hubs = document["iotHubs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let hubs = hubs.collect::<Vec<_>>().join(", ");
    let [policy, issuer] = ["allocationPolicy", "credentialPolicyName"]
        .map(|member| definitions::text(&document, member));
    for row in [["ALLOCATION", policy], ["HUBS", &hubs], ["ISSUER", issuer]] {
        if !row[1].is_empty() {
            table.row(row);
        }
    }
    table.row(["STATUS", status(&document)]);
    table.row(["ETAG", &enrollment.etag]);
    out.table(&table)
}

fn whole(enrollment: &Definition) -> json::Printed {
    definitions::shown_as("enrollment", enrollment)
}
