//! Combines the settings that `drover dev` generates with the user's edits of `node.toml`.
//!
//! An edited file is never rewritten. A copy of the original shows which keys were edited. All other keys follow the
//! current start, so `--ports` still works and the folder can be moved.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use drover_base::config::{Config, show};
use drover_base::tls::authority::write_secret;
use drover_base::user_input;
use toml::{Table, Value};

pub(super) const EDITABLE: &str = "node.toml";
const ORIGINAL: &str = ".original.toml";
const MERGED: &str = ".merged.toml";

/// The settings of one node, before the environment is applied.
pub(super) struct Settings {
    home: PathBuf,
    generated: String,
    is_edited: bool,
    pub(super) merged: String,
}

impl Settings {
    pub(super) fn read(home: &Path, generated: &Config) -> Result<Self> {
        let read = |name| {
            let file = home.join(name);
            let text = file.exists().then(|| user_input::read_text(&file)).transpose();
            text.with_context(|| format!("cannot read {}", file.display()))
        };
        let generated = show::to_toml(generated);
        let original = read(ORIGINAL)?.unwrap_or_else(|| generated.clone());
        let edited = read(EDITABLE)?.filter(|text| *text != original);
        let mut merged = generated.parse()?;
        if let Some(edited) = &edited {
            let invalid = || format!("{} is not valid TOML", home.join(EDITABLE).display());
            apply_edits(&mut merged, &original.parse()?, edited.parse().with_context(invalid)?);
        }
        let (is_edited, merged) = (edited.is_some(), merged.to_string());
        Ok(Self { home: home.to_owned(), generated, is_edited, merged })
    }

    /// Writes the files, and returns the one to start the node with.
    pub(super) fn write(&self) -> Result<PathBuf> {
        let [editable, original, merged] = [EDITABLE, ORIGINAL, MERGED].map(|n| self.home.join(n));
        if !self.is_edited {
            write_secret(&editable, &self.generated)?;
        }
        if !self.is_edited || !original.exists() {
            write_secret(&original, &self.generated)?;
        }
        write_secret(&merged, &self.merged)?;
        Ok(merged)
    }
}

fn apply_edits(target: &mut Table, original: &Table, edited: Table) {
    for (key, value) in edited {
        match (target.get_mut(&key), original.get(&key), value) {
            (Some(Value::Table(target)), Some(Value::Table(original)), Value::Table(edited)) => {
                apply_edits(target, original, edited);
            }
            // The original has only comments for this section.
            (Some(Value::Table(target)), None, Value::Table(edited)) => {
                apply_edits(target, &Table::new(), edited);
            }
            (_, original, value) if original == Some(&value) => {}
            (_, _, value) => drop(target.insert(key, value)),
        }
    }
}
