//! `drover authorities`: certificate authorities whose devices may connect.

use clap::{Args, Subcommand};
use drover_proto::admin::{
    Authority, CreateAuthorityRequest, GenerateVerificationCodeRequest, GetAuthorityRequest,
    ListAuthoritiesRequest, SetAuthorityStatusRequest, VerifyAuthorityRequest,
};

use super::client::Client;
use super::grammar::{Common, about};
use super::output::{Form, Output, Table};
use super::{Failure, definitions, files, json};

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show an authority",
    "List the authorities",
    "Delete an authority, and disconnect its devices",
))]
pub(super) enum Command {
    /// Register a certificate authority. Its devices can connect once it is verified.
    Create(WithCertificate),
    #[command(flatten)]
    Common(Common),
    /// Create a new verification code. The old one is no longer accepted.
    NewCode { name: String },
    /// Prove that you own an authority's key. Pass a certificate that it has signed, with the verification code as common
    /// name.
    Verify(WithCertificate),
    /// Let the devices of an authority connect again.
    Enable { name: String },
    /// Block the devices of an authority, and disconnect them.
    Disable { name: String },
}

#[derive(Debug, Args)]
pub(super) struct WithCertificate {
    name: String,
    /// PEM file with one certificate, or - for standard input.
    #[arg(long, value_name = "FILE")]
    certificate: String,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let authority = match command {
        Command::Create(WithCertificate { name, certificate }) => {
            let certificate_pem = files::read_text(&certificate)?;
            client.call(CreateAuthorityRequest { name, certificate_pem }).await?
        }
        Command::Common(Common::Get { name }) => client.call(GetAuthorityRequest { name }).await?,
        Command::Common(Common::List) => {
            return list(&client.call(ListAuthoritiesRequest {}).await?.authorities, out);
        }
        Command::NewCode { name } => client.call(GenerateVerificationCodeRequest { name }).await?,
        Command::Verify(WithCertificate { name, certificate }) => {
            let certificate_pem = files::read_text(&certificate)?;
            client.call(VerifyAuthorityRequest { name, certificate_pem }).await?
        }
        Command::Enable { name } => {
            client.call(SetAuthorityStatusRequest { name, enabled: true }).await?
        }
        Command::Disable { name } => {
            client.call(SetAuthorityStatusRequest { name, enabled: false }).await?
        }
        Command::Common(Common::Delete { name, if_match }) => {
            return definitions::delete(client, "authority", name, if_match).await;
        }
    };
    show(&authority, out)
}

fn list(authorities: &[Authority], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = ["AUTHORITY", "VERIFIED", "ENABLED", "UNTIL", "SUBJECT"];
    out.list(authorities, json::of, &columns, |authority, table| {
        let until = json::time_cell(authority.not_after);
        let (verified, enabled) = (yes(authority.verified), yes(authority.enabled));
        table.row([&authority.name, verified, enabled, &until, &authority.subject]);
    })
}

fn show(authority: &Authority, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(authority));
    }
    let mut table = Table::new(&["AUTHORITY", &authority.name]);
    table.row(["VERIFIED", yes(authority.verified)]);
    if !authority.verified {
        table.row(["VERIFICATION CODE", &authority.verification_code]);
    }
    table.row(["ENABLED", yes(authority.enabled)]);
    table.row(["SUBJECT", &authority.subject]);
    table.row(["SHA-256", &authority.sha256_thumbprint]);
    table.row(["FROM", &json::time_cell(authority.not_before)]);
    table.row(["UNTIL", &json::time_cell(authority.not_after)]);
    out.table(&table)
}

fn yes(claim: bool) -> &'static str {
    if claim { "yes" } else { "no" }
}
