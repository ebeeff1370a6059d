//! `drover policies`: manages access policies, which say who may use the API and for what.

use std::net::IpAddr;

use clap::{Args, Subcommand, ValueEnum};
use drover_proto::admin::{
    GetHubRequest, ListPoliciesRequest, Permission, Policy, PutPolicyRequest,
};
use tonic::{Code, Status};

use super::client::{Client, HubArguments, without_port};
use super::grammar::{Common, about};
use super::output::Output;
use super::tokens::{self, show_connection_string};
use super::{Failure, definitions, json};

/// The ports that Azure's SDKs use unless a connection string names another.
const HTTPS_PORT: u32 = 443;
const AMQPS_PORT: u32 = 5671;

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show a policy; keys are shown with --json",
    "List the policies; keys are shown with --json",
    "Delete a policy. Its tokens are no longer accepted",
))]
pub(super) enum Command {
    #[command(flatten)]
    Common(Common),
    /// Create or update a policy.
    Put(Put),
    /// Print the connection string of a policy, for a back end, a dashboard or another operator.
    ConnectionString {
        name: String,
        /// The host name by which its user connects to the hub [default: that of `node.public_url`, or else of your connection string].
        #[arg(long, value_name = "NAME")]
        host_name: Option<String>,
        /// Show the secondary key.
        #[arg(long)]
        secondary: bool,
        /// For Azure's service SDKs: add the hub's HTTPS port to the host name, unless it is 443.
        #[arg(long)]
        https: bool,
        /// For the SDKs of Azure Event Hubs, which read telemetry: print the string of the built-in endpoint.
        #[arg(long, conflicts_with = "https")]
        event_hubs: bool,
    },
    /// Print a token of a policy for the JSON API, and a call with curl that uses it. A new key revokes it.
    Token(tokens::PolicyToken),
}

#[derive(Debug, Args)]
pub(super) struct Put {
    name: String,
    /// The permissions that it grants, such as registry-read,service-read. Without it, an existing policy keeps its permissions.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    permissions: Vec<Allowed>,
    /// Limit it to the devices that match a condition, such as "tags.site = 'north'". Without it, an existing policy keeps its scope. "" removes the scope.
    #[arg(long, value_name = "CONDITION")]
    scope: Option<String>,
    /// The key: 16 to 64 bytes in Base64. Without it, a new policy gets a new key, and an existing one keeps its key.
    #[arg(long, value_name = "BASE64", default_value = "")]
    primary_key: String,
    /// The key: 16 to 64 bytes in Base64. Without it, a new policy gets a new key, and an existing one keeps its key.
    #[arg(long, value_name = "BASE64", default_value = "")]
    secondary_key: String,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Allowed {
    /// Read device identities, keys included.
    RegistryRead,
    /// Create, change and delete device identities.
    RegistryWrite,
    /// See telemetry, twins, presence and the state of commands. No changes, no keys.
    ServiceRead,
    /// The same as service-read; also handle alarms, send commands, call methods, patch desired properties.
    ServiceOperate,
    /// The same as service-operate; also change tags, rules, dashboards, jobs and firmware, and commit cursors.
    ServiceConnect,
    /// Connect as any device.
    DeviceConnect,
    /// Manage policies and the cluster.
    ClusterAdmin,
}

impl From<Allowed> for Permission {
    fn from(allowed: Allowed) -> Self {
        match allowed {
            Allowed::RegistryRead => Self::RegistryRead,
            Allowed::RegistryWrite => Self::RegistryWrite,
            Allowed::ServiceRead => Self::ServiceRead,
            Allowed::ServiceOperate => Self::ServiceOperate,
            Allowed::ServiceConnect => Self::ServiceConnect,
            Allowed::DeviceConnect => Self::DeviceConnect,
            Allowed::ClusterAdmin => Self::ClusterAdmin,
        }
    }
}

pub(super) async fn call(
    command: Command,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = connection.client()?;
    match command {
        Command::Common(Common::Get { name }) => {
            print(&[get(&client.for_list(out.form()), &name).await?], out)
        }
        Command::Common(Common::List) => {
            let client = client.for_list(out.form());
            print(&client.call(ListPoliciesRequest {}).await?.policies, out)
        }
        Command::Put(put) => {
            let permissions = permissions(&client, &put).await?;
            let policy = Policy {
                name: put.name,
                primary_key: put.primary_key,
                secondary_key: put.secondary_key,
                permissions,
                scope: put.scope,
            };
            let policy = client.call(PutPolicyRequest { policy: Some(policy) }).await?;
            print(&[policy], out)
        }
        Command::ConnectionString { name, host_name, secondary, https, event_hubs } => {
            let policy = get(&client, &name).await?;
            let hub = client.call(GetHubRequest {}).await?;
            let public = hub.host_names.first().filter(|_| !hub.public_url.is_empty()).cloned();
            let host = host_name.or(public).map_or_else(|| connection.host_name(), Ok)?;
            let key = if secondary { policy.secondary_key } else { policy.primary_key };
            let text = if event_hubs {
                let host = with_port(host, "amqps", hub.amqps_port, AMQPS_PORT)?;
                event_hubs_connection_string(&host, &name, &key)
            } else if https {
                connection_string(
                    &with_port(host, "https", hub.https_port, HTTPS_PORT)?,
                    &name,
                    &key,
                )
            } else {
                connection_string(&host, &name, &key)
            };
            show_connection_string(&text, out)
        }
        Command::Token(arguments) => tokens::of_policy(arguments, connection, out).await,
        Command::Common(Common::Delete { name, if_match }) => {
            definitions::delete(&client, "policy", name, if_match).await
        }
    }
}

/// The permissions that a put names, or else those that the policy has.
async fn permissions(client: &Client, put: &Put) -> Result<Vec<i32>, Failure> {
    if !put.permissions.is_empty() {
        return Ok(put.permissions.iter().map(|it| Permission::from(*it).into()).collect());
    }
    match get(&client.without_secrets(), &put.name).await {
        Err(status) if status.code() == Code::NotFound => {
            Err(Failure::Usage("a new policy needs --permissions".to_owned()))
        }
        found => Ok(found?.permissions),
    }
}

pub(super) async fn get(client: &Client, name: &str) -> Result<Policy, Status> {
    let policies = client.call(ListPoliciesRequest {}).await?.policies;
    policies.into_iter().find(|policy| policy.name == name).ok_or_else(|| {
        Status::not_found(format!("there is no policy {name}: drover policies list shows them"))
    })
}

/// A port that the host has already stays: it may be that of a load balancer.
fn with_port(host: String, listener: &str, port: u32, usual: u32) -> Result<String, Failure> {
    if port == 0 {
        let protocol = listener.to_uppercase();
        let problem = format!("this node serves no {protocol}: set listen.{listener}");
        return Err(Failure::Failed(problem));
    }
    let is_complete = port == usual || without_port(&host) != host;
    Ok(if is_complete { host } else { format!("{host}:{port}") })
}

/// The string for the built-in endpoint. The hub accepts any entity name. As at Azure, this one is the name of the hub.
pub fn event_hubs_connection_string(host: &str, policy: &str, key: &str) -> String {
    let name = without_port(host);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let entity = if is_address { "events" } else { name.split('.').next().unwrap_or(name) };
    format!(
        "Endpoint=sb://{host}/;SharedAccessKeyName={policy};SharedAccessKey={key};EntityPath={entity}"
    )
}

pub(super) fn connection_string(host: &str, policy: &str, key: &str) -> String {
    format!("HostName={host};SharedAccessKeyName={policy};SharedAccessKey={key}")
}

pub(super) fn print(policies: &[Policy], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = ["POLICY", "PERMISSIONS", "SCOPE"];
    out.list(policies, json::of, &columns, |policy, table| {
        let permissions = policy.permissions().map(|one| json::label(one.as_str_name()));
        let permissions = permissions.collect::<Vec<_>>().join(", ");
        table.row([policy.name.as_str(), &permissions, policy.scope()]);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_for_event_hubs_has_an_unusual_port_and_the_name_of_the_hub() {
        for (host, port, endpoint, entity) in [
            ("plant.example", 5671, "plant.example", "plant"),
            ("localhost", 20_007, "localhost:20007", "localhost"),
            ("10.0.0.5:5671", 20_007, "10.0.0.5:5671", "events"),
            ("[::1]", 5671, "[::1]", "events"),
        ] {
            let host = with_port(host.to_owned(), "amqps", port, AMQPS_PORT).expect("it is on");
            let rest = format!("SharedAccessKeyName=p;SharedAccessKey=k;EntityPath={entity}");
            let text = event_hubs_connection_string(&host, "p", "k");
            assert_eq!(text, format!("Endpoint=sb://{endpoint}/;{rest}"));
        }
        with_port("hub".to_owned(), "amqps", 0, AMQPS_PORT).expect_err("it is off");
    }
}
