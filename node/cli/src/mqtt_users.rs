//! `drover mqtt users`: the logins of back ends, and those that fleets of devices share.

use clap::{Args, Subcommand};
use drover_proto::admin::{
    DeleteMqttUserRequest, ListMqttUsersRequest, MqttUser, PutMqttUserRequest, Secret, SharedLogin,
};
use tonic::Status;

use super::client::{Client, HubArguments};
use super::definitions::ABSENT;
use super::grammar::{Common, about};
use super::login_settings::{self, Example, Login, secret};
use super::output::{Form, Output};
use super::{Failure, json};

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show a user with its topics",
    "List the users with their topics",
    "Delete a user, and end its connections. The devices that it has created stay",
))]
pub(super) enum Command {
    /// Create a back end with its topics, or a login that devices share. Prints its password.
    #[command(alias = "add")]
    Create(Create),
    #[command(flatten)]
    Common(Common),
    /// Change a user's password or topics, and end its connections. Options that are not given keep their values.
    Update(Update),
}

#[derive(Debug, Args)]
pub(super) struct Create {
    name: String,
    /// This text, @FILE, or - for standard input [default: generated].
    #[arg(long, value_name = "TEXT", num_args = 0..=1, default_missing_value = "")]
    password: Option<String>,
    #[command(flatten)]
    access: Access,
}

#[derive(Debug, Args)]
pub(super) struct Update {
    name: String,
    /// A new password: this text, @FILE, or - for standard input [default: generated].
    #[arg(long, value_name = "TEXT", num_args = 0..=1, default_missing_value = "")]
    password: Option<String>,
    /// The present password stays valid beside the new one.
    #[arg(long, requires = "password")]
    keep_former: bool,
    /// End a rotation: only the newest password stays valid.
    #[arg(long, conflicts_with = "password")]
    drop_former: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Debug, Args)]
struct Access {
    /// It may publish on the topics of this filter. Can be repeated.
    #[arg(long, value_name = "FILTER")]
    publish: Vec<String>,
    /// It may receive the topics of this filter. Can be repeated.
    #[arg(long, value_name = "FILTER")]
    subscribe: Vec<String>,
    /// An exception to --publish and --subscribe. Can be repeated.
    #[arg(long, value_name = "FILTER")]
    deny: Vec<String>,
    /// Devices of this type share the login, and are created when they first connect. Can be repeated.
    #[arg(long, value_name = "TYPE")]
    device_type: Vec<String>,
    /// The ids of these devices; * stands for any text. Can be repeated [default: any id].
    #[arg(long, value_name = "PATTERN")]
    ids: Vec<String>,
    /// How many devices the login may create [default: 100].
    #[arg(long, value_name = "COUNT")]
    create_at_most: Option<u32>,
}

impl Access {
    /// The user with the given options in place of its own values.
    fn over(self, user: MqttUser) -> MqttUser {
        let or = |given: Vec<String>, kept| if given.is_empty() { kept } else { given };
        let kept = user.shared_by_devices.unwrap_or_default();
        let shared = SharedLogin {
            types: or(self.device_type, kept.types),
            ids: or(self.ids, kept.ids),
            create_at_most: self.create_at_most.or(kept.create_at_most),
        };
        MqttUser {
            publish: or(self.publish, user.publish),
            subscribe: or(self.subscribe, user.subscribe),
            deny: or(self.deny, user.deny),
            shared_by_devices: Some(shared).filter(|shared| *shared != SharedLogin::default()),
            ..user
        }
    }
}

pub(super) async fn call(
    command: Command,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = connection.client()?;
    let request = match command {
        Command::Common(Common::Get { name }) => return list(&[get(&client, &name).await?], out),
        Command::Common(Common::List) => {
            return list(&client.call(ListMqttUsersRequest {}).await?.users, out);
        }
        Command::Common(Common::Delete { name, if_match }) => {
            client.call(DeleteMqttUserRequest { name, if_match }).await?;
            return Ok(());
        }
        Command::Create(Create { name, password, access }) => {
            let password = Some(secret(&password.unwrap_or_default(), false)?);
            let user = access.over(MqttUser { name, password, ..MqttUser::default() });
            PutMqttUserRequest { user: Some(user), if_match: ABSENT.to_owned() }
        }
        Command::Update(update) => changed(update, &client).await?,
    };
    let user = client.call(request).await?;
    list(std::slice::from_ref(&user), out)?;
    let generated = user.password.as_ref().map_or("", |password| password.secret.as_str());
    if out.form() == Form::Json || generated.is_empty() {
        return Ok(());
    }
    let login = Login::Password { user: &user.name, password: generated };
    let example = user.subscribe.first().cloned().map(Example::Subscribe);
    out.line("")?;
    login_settings::print(login, example, &client, connection, out).await
}

async fn get(client: &Client, name: &str) -> Result<MqttUser, Status> {
    let users = client.call(ListMqttUsersRequest {}).await?.users;
    let known = users.into_iter().find(|user| user.name == name);
    known.ok_or_else(|| Status::not_found(format!("there is no MQTT user {name}")))
}

async fn changed(update: Update, client: &Client) -> Result<PutMqttUserRequest, Failure> {
    let Update { name, password, keep_former, drop_former, access } = update;
    let known = get(client, &name).await?;
    let password = match password {
        Some(argument) => Some(secret(&argument, keep_former)?),
        None => drop_former.then(|| Secret { keep_former: Some(false), ..Secret::default() }),
    };
    let if_match = known.etag.clone();
    Ok(PutMqttUserRequest { user: Some(access.over(MqttUser { password, ..known })), if_match })
}

fn list(users: &[MqttUser], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = ["NAME", "PUBLISH", "SUBSCRIBE", "DENY", "SHARED BY", "PASSWORDS"];
    out.list(users, json::of, &columns, |user, table| {
        let shared = user.shared_by_devices.as_ref().map(|shared| {
            let ids = if shared.ids.is_empty() { "*".to_owned() } else { shared.ids.join(" ") };
            format!("up to {} {}: {ids}", shared.create_at_most(), shared.types.join(", "))
        });
        let passwords = user.password.as_ref().map_or(0, |it| 1 + u8::from(it.keep_former()));
        table.row([
            user.name.clone(),
            user.publish.join(" "),
            user.subscribe.join(" "),
            user.deny.join(" "),
            shared.unwrap_or_default(),
            passwords.to_string(),
        ]);
    })
}
