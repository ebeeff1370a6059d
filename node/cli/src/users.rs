//! `drover users` and `drover sessions`: the people who may sign in, and where they have.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use drover_core::definitions::UserRole;
use drover_proto::admin::{
    ChangePasswordRequest, Definition, EndSessionsRequest, GetCallerRequest, ListSessionsRequest,
    SetPreferencesRequest,
};
use serde_json::{Map, Value, json};

use super::client::Client;
use super::definitions::{self, ABSENT, text};
use super::grammar::{Common, about};
use super::output::{Output, counted};
use super::password::PasswordSource;
use super::{Failure, json as printed};

const KIND: &str = "user";

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show a user",
    "List the users, also those of identity providers",
    "Delete a user. A user of an identity provider returns at their next sign-in, so disable those instead",
))]
pub(super) enum Command {
    /// Create a local user. Asks for the password.
    Create {
        /// 1 to 64 lower-case letters, digits, - . _ @
        name: String,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        password: PasswordSource,
    },
    #[command(flatten)]
    Common(Common),
    /// Change a user. Options that are not given keep their values. Their sessions end, unless only the time zone or the start dashboard changes.
    Update {
        name: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change your own password, or set that of another user. This ends the user's sessions.
    Password {
        /// The user [default: you; your current password is asked for first].
        name: Option<String>,
        #[command(flatten)]
        password: PasswordSource,
    },
    /// Show or set your own time zone and start dashboard.
    Preferences {
        #[command(flatten)]
        preferences: Preferences,
    },
    /// End a user's sessions, and refuse their sign-ins.
    Disable { name: String },
    /// Allow a disabled user to sign in again.
    Enable { name: String },
}

#[derive(Debug, Args)]
pub(super) struct Settings {
    /// What the user may do. A new user needs one.
    #[arg(long, value_parser = PossibleValuesParser::new(UserRole::ALL.map(UserRole::name)))]
    role: Option<String>,
    /// The name in the history of alarms, such as "Ada Byron".
    #[arg(long, value_name = "TEXT")]
    full_name: Option<String>,
    /// Limit the user to part of the fleet, such as "tags.site = 'north'". An empty text removes the limit.
    #[arg(long, value_name = "CONDITION")]
    scope: Option<String>,
    /// Whether the user may see the keys of devices. Administrators always may.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    device_keys: Option<bool>,
    #[command(flatten)]
    preferences: Preferences,
}

#[derive(Debug, Args)]
pub(super) struct Preferences {
    /// The zone of times in the console, such as Europe/Berlin. An empty text stands for the zone of the hub.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// The dashboard that the console opens first. An empty text stands for the Overview.
    #[arg(long, value_name = "DASHBOARD")]
    start_dashboard: Option<String>,
}

impl Settings {
    /// The members that were given. An empty text is `null`, which removes a member.
    fn members(self) -> Vec<(&'static str, Value)> {
        let text = |text: String| if text.is_empty() { Value::Null } else { text.into() };
        let all = [
            ("role", self.role.map(text)),
            ("fullName", self.full_name.map(text)),
            ("scope", self.scope.map(text)),
            ("deviceKeys", self.device_keys.map(Value::Bool)),
            ("timeZone", self.preferences.time_zone.map(text)),
            ("startDashboard", self.preferences.start_dashboard.map(text)),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum SessionCommand {
    /// List your sessions. Administrators see those of all users.
    List {
        /// Only those of this user.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// End a session, or all sessions of a user.
    End {
        #[arg(required_unless_present = "user")]
        id: Option<String>,
        /// End all sessions of this user.
        #[arg(long, value_name = "NAME", conflicts_with = "id")]
        user: Option<String>,
    },
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let (name, members) = match command {
        Command::Common(Common::Get { name }) => {
            return print(&[definitions::get(client, KIND, &name).await?], out);
        }
        Command::Common(Common::List) => return print(&definitions::all(client, KIND).await?, out),
        Command::Common(Common::Delete { name, if_match }) => {
            return definitions::delete(client, KIND, name, if_match).await;
        }
        Command::Create { settings: Settings { role: None, .. }, .. } => {
            let roles = UserRole::ALL.map(UserRole::name).join(", ");
            return Err(Failure::Usage(format!("give --role with one of {roles}")));
        }
        Command::Create { name, settings, password } => {
            let members =
                settings.members().into_iter().chain([("password", password.chosen()?.into())]);
            let document: Map<_, _> = members.map(|(key, value)| (key.to_owned(), value)).collect();
            let document = Value::Object(document).to_string();
            let user = definitions::put(client, KIND, name, document, ABSENT.to_owned()).await?;
            return print(&[user], out);
        }
        Command::Password { name: None, password } => {
            let current_password = password.existing("Current password: ")?;
            let new_password = password.chosen()?;
            client.call(ChangePasswordRequest { current_password, new_password }).await?;
            let text = "The password was changed. Run drover login to sign in again.";
            return out.either(&json!({}), text);
        }
        Command::Password { name: Some(name), password } => {
            (name, vec![("password", password.chosen()?.into())])
        }
        Command::Preferences { preferences } => return prefer(preferences, client, out).await,
        Command::Update { name, settings } => (name, settings.members()),
        Command::Disable { name } => (name, vec![("disabled", true.into())]),
        Command::Enable { name } => (name, vec![("disabled", false.into())]),
    };
    print(&[definitions::change(client, KIND, &name, &members).await?], out)
}

async fn prefer(
    Preferences { time_zone, start_dashboard }: Preferences,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    client.call(SetPreferencesRequest { time_zone, start_dashboard }).await?;
    let caller = client.call(GetCallerRequest {}).await?;
    let zone = if caller.time_zone.is_empty() { "that of the hub" } else { &caller.time_zone };
    let dashboard =
        if caller.start_dashboard.is_empty() { "the Overview" } else { &caller.start_dashboard };
    let text = format!("Your time zone is {zone}. The console starts with {dashboard}.");
    out.either(&printed::of(&caller), &text)
}

fn print(users: &[Definition], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = ["USER", "FULL NAME", "ROLE", "SCOPE", "DEVICE KEYS", "SIGN-IN"];
    let shown = |user: &Definition| definitions::shown_as(KIND, user);
    out.list(users, shown, &columns, |user, table| {
        let document = definitions::document(user);
        let [full_name, role, scope, provider] =
            ["fullName", "role", "scope", "provider"].map(|member| text(&document, member));
        let sees_keys = document["deviceKeys"] == true || role == UserRole::Administrator.name();
        let sign_in = match provider {
            _ if document["disabled"] == true => "disabled",
            "" => "password",
            provider => provider,
        };
        let keys = if sees_keys { "yes" } else { "no" };
        table.row([user.name.as_str(), full_name, role, scope, keys, sign_in]);
    })
}

pub(super) async fn sessions(
    command: SessionCommand,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        SessionCommand::List { user } => {
            let found = client.call(ListSessionsRequest { user: user.unwrap_or_default() }).await?;
            let columns = ["SESSION", "USER", "CLIENT", "ADDRESS", "SIGNED IN", "EXPIRES"];
            out.list(&found.sessions, printed::of, &columns, |it, table| {
                let [created, expires] = [it.created, it.expires].map(printed::time_cell);
                table.row([&it.id, &it.user, &it.client, &it.address, &created, &expires]);
            })
        }
        SessionCommand::End { id, user } => {
            let (id, user) = (id.unwrap_or_default(), user.unwrap_or_default());
            let answer = client.call(EndSessionsRequest { id, user }).await?;
            let text = format!("Ended {}.", counted(answer.ended.into(), "session"));
            out.either(&printed::of(&answer), &text)
        }
    }
}
