//! `drover config`: checks a configuration, or prints all keys with the values that apply.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use drover_base::clock;
use drover_base::config::{Config, Sources, show};
use drover_cli::Failure;

use crate::error::Error;
use crate::join::identity::Identity;
use crate::run::{self, Findings};
use crate::store;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Check whether a node can run with this configuration, its certificates and its keys. Exit code 2 if it cannot.
    Check { file: PathBuf },
    /// Print all keys with their meaning and values: the defaults, or the values from a file and the environment.
    Show { file: Option<PathBuf> },
}

pub(super) fn call(command: Command) -> Result<(), Failure> {
    match command {
        Command::Check { file } => {
            let config = Sources { file: Some(file.clone()), flags: Vec::new() }.load()?;
            check(&file, config)
        }
        Command::Show { file } => {
            print(&show::to_toml(&Sources { file, flags: Vec::new() }.load()?))
        }
    }
}

fn check(file: &Path, config: Config) -> Result<(), Failure> {
    let identity = Identity::of(&config);
    let config = if identity.is_complete() { identity.apply(config)? } else { config };
    let Findings { mut problems, advice } = run::check(&config, clock::unix_s());
    if let Err(error @ Error::Key(_)) = store::check(&config) {
        problems.push(format!("storage.key_file: {error}"));
    }
    let file = file.display();
    if !problems.is_empty() {
        let all = [problems, advice].concat().join("\n  ");
        return Err(Failure::Usage(format!("{file} cannot work:\n  {all}")));
    }
    let lines = [vec![format!("{file} is valid")], advice].concat();
    print(&(lines.join("\n  ") + "\n"))
}

fn print(text: &str) -> Result<(), Failure> {
    match std::io::stdout().write_all(text.as_bytes()) {
        // A reader that has seen enough (`| head`) closes the pipe. That is no error.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Failure::Failed(format!("cannot print: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
