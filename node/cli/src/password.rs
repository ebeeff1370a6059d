//! Asks for passwords. They are never arguments, because other users of a machine can read those.

use std::io::{self, IsTerminal as _};
use std::process::{Command, Stdio};

use clap::Args;

use super::Failure;

/// Reads a line without showing it. The shell restores the terminal, also after Ctrl-C.
const READ_HIDDEN: &str = r#"trap 'stty echo; echo >&2' EXIT; trap 'exit 1' INT; stty -echo && printf %s "$1" >&2 && IFS= read -r line && printf %s "$line""#;

#[derive(Debug, Args)]
pub(super) struct PasswordSource {
    /// Read each password from a line of standard input, instead of asking for it.
    #[arg(long)]
    password_stdin: bool,
}

impl PasswordSource {
    pub(super) fn existing(&self, question: &str) -> Result<String, Failure> {
        let failed = |error: io::Error| Failure::Usage(format!("cannot read a password: {error}"));
        if self.password_stdin {
            let line = io::stdin().lines().next().transpose().map_err(failed)?;
            return line.ok_or_else(|| failed(io::ErrorKind::UnexpectedEof.into()));
        }
        if !io::stdin().is_terminal() {
            let advice = "there is no terminal to ask for a password: use --password-stdin";
            return Err(Failure::Usage(advice.to_owned()));
        }
        let mut shell = Command::new("sh");
        shell.args(["-c", READ_HIDDEN, "sh", question]);
        let typed =
            shell.stdin(Stdio::inherit()).stderr(Stdio::inherit()).output().map_err(failed)?;
        let text = String::from_utf8(typed.stdout).ok().filter(|_| typed.status.success());
        text.ok_or_else(|| failed(io::ErrorKind::Interrupted.into()))
    }

    /// A terminal asks twice.
    pub(super) fn chosen(&self) -> Result<String, Failure> {
        let password = self.existing("New password (at least 12 characters): ")?;
        if !self.password_stdin && self.existing("Repeat it: ")? != password {
            return Err(Failure::Usage("the passwords differ".to_owned()));
        }
        Ok(password)
    }
}
