//! `drover login`, `logout` and `whoami`: later commands act as a user, instead of an access policy.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use drover_base::credentials::session;
use drover_proto::admin::{
    Caller, CheckApprovalRequest, EndSessionsRequest, GetCallerRequest, GetSignInOptionsRequest,
    SignInWithPasswordRequest,
};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::client::{Client, HubArguments, host_of};
use super::console::link_base;
use super::output::Output;
use super::password::PasswordSource;
use super::saved_login::SavedLogin;
use super::{Failure, json};

const APPROVAL_WAIT: Duration = Duration::from_mins(10);
const APPROVAL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct Login {
    /// A local user, who gives a password. Without a name, you confirm the sign-in in a browser, as single sign-on requires.
    user: Option<String>,
    #[command(flatten)]
    password: PasswordSource,
    #[command(flatten)]
    connection: HubArguments,
}

pub(super) async fn login(Login { user, password, connection }: Login) -> Result<(), Failure> {
    let file = connection.login_file().ok_or_else(|| {
        Failure::Usage("there is no place for the session: set HOME, or give --profile".to_owned())
    })?;
    let mut login = connection.new_login()?;
    let anonymous = connection.client_of(&login)?;
    login.token = match user {
        Some(user) => {
            let password = password.existing(&format!("Password of {user}: "))?;
            anonymous.call(SignInWithPasswordRequest { user, password }).await?.token
        }
        None => approved(&anonymous, host_of(&login.endpoints[0])).await?,
    };
    login.write(&file)?;
    if connection.has_connection_string() {
        eprintln!("warning: commands use DROVER_CONNECTION_STRING instead, until you unset it");
    }
    show(&connection.client_of(&login)?.call(GetCallerRequest {}).await?, &connection)
}

/// Generates a token, and waits until a person approves its digest in the console. The browser may be on another machine.
async fn approved(client: &Client, host: &str) -> Result<String, Failure> {
    let options = client.call(GetSignInOptionsRequest {}).await?;
    let Some(url) = link_base(&options.public_url, host, options.https_port) else {
        let advice = "this node serves no console: use another node, or drover login USER";
        return Err(Failure::Failed(advice.to_owned()));
    };
    let token = session::generate();
    let digest = session::digest(&token);
    let code = format!("{}-{}", &digest[..4], &digest[4..8]).to_uppercase();
    eprintln!("Open this link, and confirm the code {code}:\n");
    eprintln!("  {url}/account?approve={digest}\n");
    let deadline = Instant::now() + APPROVAL_WAIT;
    while !client.call(CheckApprovalRequest { token: token.clone() }).await?.approved {
        if Instant::now() > deadline {
            return Err(Failure::Failed("the sign-in was not confirmed in time".to_owned()));
        }
        sleep(APPROVAL_INTERVAL).await;
    }
    Ok(token)
}

/// Forgets the token even if the hub cannot be told.
pub(super) async fn logout(connection: HubArguments) -> Result<(), Failure> {
    let Some(file) = connection.login_file() else { return Ok(()) };
    let Some(login) = SavedLogin::read(&file)? else { return Ok(()) };
    forget(&file)?;
    let client = connection.client_of(&login)?;
    let ended = async {
        let id = client.call(GetCallerRequest {}).await?.session;
        client.call(EndSessionsRequest { id, user: String::new() }).await
    };
    match ended.await {
        Err(status) if status.code() != Code::Unauthenticated => Err(Failure::Failed(format!(
            "this machine has forgotten the session, but the hub could not end it: {}",
            Failure::from(status)
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn forget(file: &Path) -> Result<(), Failure> {
    fs::remove_file(file).map_err(|error| Failure::Failed(format!("{}: {error}", file.display())))
}

pub(super) async fn whoami(connection: HubArguments) -> Result<(), Failure> {
    show(&connection.client()?.call(GetCallerRequest {}).await?, &connection)
}

fn show(caller: &Caller, connection: &HubArguments) -> Result<(), Failure> {
    let Caller { name, role, scope, .. } = caller;
    let who = if role.is_empty() {
        format!("the access policy {name}, with {}", caller.permissions.join(", "))
    } else {
        format!("{name}, with the role {role}")
    };
    let scope = if scope.is_empty() { String::new() } else { format!(", limited to {scope}") };
    let keys = if caller.device_keys { "may" } else { "may not" };
    let text = format!("You are {who}{scope}. You {keys} see the keys of devices.");
    Output::new(&mut io::stdout(), connection.form()).either(&json::of(caller), &text)
}
