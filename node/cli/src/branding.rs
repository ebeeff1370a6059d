//! `drover branding`: the name, the logo and the streets of maps that the console shows.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use drover_core::definitions::Branding;
use serde_json::Value;

use super::client::Client;
use super::definitions::ABSENT;
use super::output::Output;
use super::{Failure, definitions, files};

const KIND: &str = "branding";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show the name, the logo and the streets of maps, as a document.
    Get,
    /// Set the name, the logo or the streets of maps. Options that are not given keep their values, and an empty text removes one.
    Set {
        /// At most 40 characters, such as "Polar Freight".
        #[arg(long, value_name = "TEXT", required_unless_present_any = ["logo", "tiles", "attribution"])]
        name: Option<String>,
        /// An SVG, PNG, JPEG or WebP file of at most 32 KiB; - reads standard input.
        #[arg(long, value_name = "FILE")]
        logo: Option<String>,
        /// The server of map tiles, such as `https://tile.openstreetmap.org/{z}/{x}/{y}.png`. Browsers will contact it.
        #[arg(long, value_name = "URL")]
        tiles: Option<String>,
        /// The credit that the tile server requires, as plain text.
        #[arg(long, value_name = "TEXT")]
        attribution: Option<String>,
    },
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let Command::Set { name, logo, tiles, attribution } = command else {
        return definitions::show(&definitions::get(client, KIND, Branding::NAME).await?, out);
    };
    let known = definitions::all(client, KIND).await?.pop();
    let document = known.as_ref().map(definitions::document).unwrap_or_default();
    let mut members = document.as_object().cloned().unwrap_or_default();
    for (key, text) in [("name", name), ("tiles", tiles), ("attribution", attribution)] {
        members.extend(text.map(|text| (key.to_owned(), Value::String(text))));
    }
    if let Some(file) = logo {
        members.retain(|key, _| key != "svg" && key != "base64");
        if !file.is_empty() {
            let (key, image) = match String::from_utf8(files::read(&file)?) {
                Ok(svg) => ("svg", svg),
                Err(binary) => ("base64", STANDARD.encode(binary.as_bytes())),
            };
            members.insert(key.to_owned(), Value::String(image));
        }
    }
    let if_match = known.map_or_else(|| ABSENT.to_owned(), |known| known.etag);
    let (name, document) = (Branding::NAME.to_owned(), Value::Object(members).to_string());
    definitions::list(&[definitions::put(client, KIND, name, document, if_match).await?], out)
}
