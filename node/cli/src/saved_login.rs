//! The session that `drover login` has opened, in a file that only its owner can read.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use drover_base::tls::authority::write_secret;
use serde::{Deserialize, Serialize};

use super::Failure;

const FILE: &str = "login.json";

/// A token, and how to reach the hub that it belongs to.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedLogin {
    /// The token is sent to no other address.
    pub(crate) endpoints: Vec<String>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) profile: Option<PathBuf>,
    pub(crate) token: String,
}

impl SavedLogin {
    /// Its place: in the profile if one is given, or else in the user's folder for configuration.
    pub(crate) fn file(profile: Option<&Path>) -> Option<PathBuf> {
        let home = || Some(PathBuf::from(env::var_os("HOME")?).join(".config"));
        let own = || {
            Some(env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home)?.join("drover"))
        };
        Some(profile.map(Path::to_owned).or_else(own)?.join(FILE))
    }

    /// `None`: there is no such file.
    pub(crate) fn read(file: &Path) -> Result<Option<Self>, Failure> {
        let Ok(bytes) = fs::read(file) else { return Ok(None) };
        drover_core::json::from_slice(&bytes).map(Some).map_err(|error| {
            Failure::Usage(format!("cannot read {} ({error}): run drover login", file.display()))
        })
    }

    pub(crate) fn write(&self, file: &Path) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::Failed(format!("{}: {error}", file.display()));
        file.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
        let text = serde_json::to_string(self).map_err(|error| failed(error.into()))?;
        Ok(write_secret(file, &text)?)
    }
}
