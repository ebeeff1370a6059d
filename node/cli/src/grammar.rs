//! The commands that all kinds of named things share. `tests/tests/cli_reference.rs` checks the rest of the grammar.

use clap::{Command, Subcommand};

/// A kind flattens these into its commands, and describes them with [`about`].
#[derive(Debug, Subcommand)]
pub(crate) enum Common {
    Get {
        name: String,
    },
    List,
    Delete {
        name: String,
        /// Only if it still has this etag.
        #[arg(long, value_name = "ETAG", default_value = "", hide_default_value = true)]
        if_match: String,
    },
}

/// Gives the shared commands the help texts of one kind.
pub(crate) fn about(
    get: &'static str,
    list: &'static str,
    delete: &'static str,
) -> impl Fn(Command) -> Command {
    move |command| match command.get_name() {
        "get" => command.about(get),
        "list" => command.about(list),
        "delete" => command.about(delete),
        _ => command,
    }
}
