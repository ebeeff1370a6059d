//! `drover console`: prints a link that signs a browser in to the console, once.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use drover_base::clock;
use drover_base::credentials::connection_string::{ConnectionString, Subject};
use drover_base::credentials::console::{Claims, LIFE_S_MAX, Purpose};
use drover_proto::admin::GetHubRequest;
use serde_json::json;

use super::client::HubArguments;
use super::output::Output;
use super::{Failure, times};

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    pub connection: HubArguments,
    /// How long the link can be used.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = times::whole_seconds)]
    ttl: Duration,
}

pub async fn call(arguments: Arguments, out: &mut Output<'_>) -> Result<(), Failure> {
    let Arguments { connection, ttl } = arguments;
    let client = connection.client()?;
    // Also checks the key: a link with a wrong one would only fail in the browser.
    let hub = client.call(GetHubRequest {}).await?;
    let url = link_base(&hub.public_url, &connection.host_name()?, hub.https_port);
    let url = url.ok_or_else(|| {
        Failure::Failed("this node serves no console: listen.https is off".to_owned())
    })?;
    // A user signs in on the page.
    let link = match connection.login()? {
        Some(_) => format!("{url}/"),
        None => link(&connection.connection_string()?, &url, ttl)?,
    };
    out.either(&json!({ "link": link }), &link)
}

/// The start of a printed link: the hub's public URL, or else the host that this command has called. `None`: HTTPS is off.
pub(crate) fn link_base(public_url: &str, called: &str, port: u32) -> Option<String> {
    if public_url.is_empty() {
        return (port != 0).then(|| format!("https://{called}:{port}"));
    }
    Some(public_url.to_owned())
}

/// A link to the console at `url`. Browsers do not send what is behind the #, so the token gets into no log.
pub fn link(by: &ConnectionString, url: &str, ttl: Duration) -> Result<String, Failure> {
    let Subject::Policy(policy) = &by.subject else {
        let text =
            "the console needs an access policy: use a connection string with SharedAccessKeyName";
        return Err(Failure::Usage(text.to_owned()));
    };
    if ttl.as_secs() > LIFE_S_MAX {
        return Err(Failure::Usage("--ttl: use at most 7d".to_owned()));
    }
    let now_s = clock::unix_ms() / 1_000;
    let claims = Claims::new(policy.clone(), by.key.clone(), now_s);
    let token = claims.token(Purpose::Link, now_s + ttl.as_secs());
    Ok(format!("{url}/#sign-in={}", URL_SAFE_NO_PAD.encode(token)))
}
