//! Forms a cluster without an operator (`cluster.bootstrap`, decision 33).
//!
//! Before a node with an empty data folder starts, [`prepare`] gives it an identity: it either founds a cluster or
//! joins one. While the node runs, [`Maintenance`] completes the founding and keeps its credentials current.

mod credentials;
mod discovery;
mod founder;
mod maintenance;

use std::fs;
use std::path::{Path, PathBuf};

use drover_base::tls::authority::make_private_folder;
use tracing::warn;

pub(crate) use credentials::{has_automatic_certificate, main_address};
pub(crate) use maintenance::Maintenance;

use crate::join::identity::{Identity, failed};
use crate::join::{Error, ask};
use drover_base::clock;
use drover_base::config::Config;
use drover_base::credentials::cluster_secret::Secret;

/// Returns the configuration to start with. Waits for the nodes in `cluster.nodes` as long as necessary.
pub(crate) async fn prepare(
    mut config: Config,
    token: Option<String>,
    number: Option<u32>,
) -> Result<Config, Error> {
    config.cluster.secret =
        Secret::from_environment(&config.cluster.nodes).map_err(Error::Settings)?;
    make_private_folder(&config.node.data)?;
    adopt_staged(&config)?;
    let identity = Identity::of(&config);
    if !identity.is_complete() {
        ask::check_empty(&config).await?;
        match (token, &config.cluster.secret) {
            (Some(token), _) => drop(ask::join(config.clone(), &token, number).await?),
            (None, Some(secret)) => discovery::found_or_join(&config, secret).await?,
            (None, None) => founder::begin(&config).await?,
        }
    }
    credentials::configure(identity.apply(config)?)
}

/// The configuration with which `drover cluster join` obtains an identity while the node still runs.
pub(crate) fn staged(config: &Config) -> Config {
    let mut staged = config.clone();
    staged.node.data.push("joined");
    staged
}

/// Moves the node's former hub aside if there is a staged identity. That identity moves last, so the next start
/// completes an interrupted attempt.
fn adopt_staged(config: &Config) -> Result<(), Error> {
    let staged = staged(config);
    if !Identity::of(&staged).is_complete() {
        return Ok(());
    }
    let data = &config.node.data;
    let rename = |from: PathBuf, to: &Path| fs::rename(&from, to).map_err(|e| failed(&from, &e));
    let aside = data.join(format!("replaced-{}", clock::unix_ms()));
    for name in [credentials::CONNECTION, credentials::CA, "store", "identity"] {
        if data.join(name).exists() {
            make_private_folder(&aside)?;
            rename(data.join(name), &aside.join(name))?;
        }
    }
    if aside.exists() {
        warn!(folder = %aside.display(), "moved the data of this node's former hub aside");
    }
    rename(staged.node.data.join("identity"), &data.join("identity"))
}
