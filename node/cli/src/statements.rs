//! `drover statements`: SQL under a name, for widgets and reports.

use clap::Subcommand;
use drover_proto::admin::Definition;
use serde_json::json;

use super::Failure;
use super::client::Client;
use super::contacts::given;
use super::definitions::{self, document, text};
use super::grammar::{Common, about};
use super::json::text_argument;
use super::output::{Form, Output};

const KIND: &str = "statement";

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Print the SQL of a saved statement",
    "List the saved statements",
    "Delete a saved statement that no report needs",
))]
pub(super) enum Command {
    /// Create or replace a saved statement. Try it with `drover sql --saved NAME`.
    Put {
        /// The name: 1 to 64 letters, digits, - . _
        name: String,
        /// The statement. @FILE reads a file, - the standard input.
        sql: String,
        /// The subject of its reports [default: the name].
        #[arg(long, value_name = "TEXT")]
        title: Option<String>,
        /// Let users and policies with a scope run it, each on its own devices.
        #[arg(long)]
        shared: bool,
    },
    #[command(flatten)]
    Common(Common),
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Put { name, sql, title, shared } => {
            let (sql, shared) = (text_argument(&sql)?, shared.then_some(true));
            let document = given(json!({ "sql": sql, "title": title, "shared": shared }));
            let stored = definitions::put(client, KIND, name, document.to_string(), String::new());
            list(&[stored.await?], out)
        }
        Command::Common(Common::Get { name }) => {
            let stored = definitions::get(client, KIND, &name).await?;
            if out.form() == Form::Json {
                return list(&[stored], out);
            }
            text(&document(&stored), "sql").lines().try_for_each(|line| out.line(line))
        }
        Command::Common(Common::List) => list(&definitions::all(client, KIND).await?, out),
        Command::Common(Common::Delete { name, if_match }) => {
            definitions::delete(client, KIND, name, if_match).await
        }
    }
}

fn list(all: &[Definition], out: &mut Output<'_>) -> Result<(), Failure> {
    let printed = |it: &Definition| definitions::shown_as(KIND, it);
    out.list(all, printed, &["STATEMENT", "SHARED", "TITLE"], |definition, table| {
        let it = document(definition);
        let shared = if it["shared"] == true { "yes" } else { "no" };
        table.row([definition.name.as_str(), shared, text(&it, "title")]);
    })
}
