//! Tests users: their roles, passwords and sessions with the command line, and sign-ins in a real browser, also at an identity
//! provider. `tests/clients/console/users.js` has the people at the browser.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use drover_proto::admin::{DeleteDefinitionRequest, WatchDevicesRequest};
use drover_tests::clients::{Admin, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs, until};
use serde_json::{Value, json};
use tokio::process::Command;
use tonic::Code;

use crate::console;
use crate::revocation::{KEY, run};

const PASSWORD: &str = "correct horse battery";
/// The exit code of a command that the hub has refused to this caller.
const REFUSED: i32 = 5;

/// A person's command line, with a folder of its own for the session.
pub(crate) struct Terminal {
    folder: PathBuf,
}

impl Terminal {
    fn new(nodes: &Nodes, name: &str) -> Result<Self> {
        let folder = nodes.folder().join(name);
        fs::create_dir_all(&folder)?;
        Ok(Self { folder })
    }

    /// Creates a user, and signs them in at the first node.
    pub(crate) async fn of(nodes: &Nodes, name: &str, options: &str) -> Result<Self> {
        let (terminal, hub) = (Self::new(nodes, name)?, nodes.cli_arguments(0)?.join(" "));
        let create = format!("users create {name} {options} --password-stdin {hub}");
        let (code, text) = terminal.types(&create, PASSWORD).await?;
        ensure!(code == 0, "{create}: {text}");
        let (code, text) = terminal.log_in(nodes, name, PASSWORD).await?;
        ensure!(code == 0, "{name} cannot sign in: {text}");
        Ok(terminal)
    }

    async fn log_in(&self, nodes: &Nodes, name: &str, password: &str) -> Result<(i32, String)> {
        let hub = nodes.endpoint_arguments(0).join(" ");
        self.types(&format!("login {name} --password-stdin {hub}"), password).await
    }

    /// The exit code and all output of a command.
    async fn types(&self, line: &str, input: &str) -> Result<(i32, String)> {
        let mut command = Command::new("sh");
        command.args(["-c", r#"printf '%s\n' "$0" | "$@""#, input]).arg(program()?);
        command.args(line.split(' ')).env("DROVER_PROFILE", &self.folder);
        let output = programs::output(&mut command).await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        Ok((output.status.code().context("it was killed")?, text))
    }

    async fn runs(&self, line: &str) -> Result<(i32, String)> {
        self.types(line, "").await
    }

    pub(crate) fn authorization(&self) -> Result<String> {
        let file = self.folder.join("login.json");
        ensure!(fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600, "others can read it");
        let saved: Value = serde_json::from_slice(&fs::read(file)?)?;
        Ok(format!("Session {}", saved["token"].as_str().context("a token")?))
    }
}

#[tokio::test]
async fn each_role_may_do_more_than_the_last_and_keys_need_a_right_of_their_own() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    run(&nodes, &format!("devices create pump --primary-key {KEY}")).await?;
    run(&nodes, &format!("modules create pump ai --primary-key {KEY}")).await?;
    let mut people = Vec::new();
    for role in ["viewer", "operator", "engineer", "administrator"] {
        people.push(Terminal::of(&nodes, role, &format!("--role {role}")).await?);
    }
    for (least, line) in [
        (0, "twins get pump"),
        (1, "commands send pump stop"),
        (1, r#"twins patch pump --desired {"rate":5}"#),
        (2, r#"twins patch pump --tags {"site":"north"}"#),
        (
            2,
            r#"twins patch pump --desired {"firmware":{"fwVersion":"2","fwPackageURI":"https://a"}}"#,
        ),
        (2, r#"definitions put dashboard shift {"widgets":[]}"#),
        (2, "rules put hot --when t>9 --alarm high"),
        (2, "devices create fan"),
        (3, "users list"),
        (3, "policies list"),
        (3, "enrollments list"),
        (3, "sessions end --user nobody"),
    ] {
        for (rank, person) in people.iter().enumerate().take(least + 1) {
            let (code, text) = person.runs(line).await?;
            assert_eq!(code, if rank < least { REFUSED } else { 0 }, "{rank}, {line}: {text}");
        }
    }

    let (engineer, trusted) =
        (&people[2], Terminal::of(&nodes, "kim", "--role viewer --device-keys").await?);
    for line in [
        "devices get pump".to_owned(),
        "devices list".to_owned(),
        "devices disable pump".to_owned(),
        "devices rotate-keys pump --secondary".to_owned(),
        format!("devices create lamp --primary-key {KEY}"),
        "modules list pump".to_owned(),
        "modules rotate-keys pump ai --secondary".to_owned(),
        format!("modules create pump ml --primary-key {KEY}"),
        "devices log pump".to_owned(),
    ] {
        let (code, text) = engineer.runs(&format!("{line} --json")).await?;
        assert!(code == 0 && !text.contains(KEY), "{line}: {text}");
    }
    assert_eq!(engineer.runs("devices sas-token pump").await?.0, REFUSED);
    assert!(trusted.runs("devices connection-string pump").await?.1.contains(KEY));
    // The REST API returns keys to every caller who may write, so it takes no user.
    let header = format!("Authorization: {}", engineer.authorization()?);
    let mut rest = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let answer = rest.ask("GET /devices/pump?api-version=2021-04-12", &[&header], b"").await?;
    assert_eq!(answer.status, 401);
    let users = run(&nodes, "definitions list user --json").await?;
    assert!(users.contains("kim") && !users.contains("argon2"), "{users}");
    run(&nodes, r#"definitions put session a {"expires":0,"ends":0}"#).await.expect_err("forged");
    Ok(())
}

#[tokio::test]
async fn users_set_their_own_preferences_and_stay_signed_in_and_apply_keeps_them() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let ada = Terminal::of(&nodes, "ada", "--role viewer --scope tags.site=1").await?;
    let folder = nodes.folder().join("files").display().to_string();
    run(&nodes, &format!("export {folder} --kind user")).await?;
    let (code, text) = ada.runs("users preferences --time-zone Asia/Tokyo").await?;
    assert!(code == 0 && text.contains("Asia/Tokyo"), "{text}");
    let (code, text) = ada.runs("users preferences --time-zone Mars").await?;
    assert!(code != 0 && text.contains("there is no time zone Mars"), "{text}");
    run(&nodes, "users update ada --time-zone Mars").await.expect_err("there is no such zone");
    let missing = ada.runs("users preferences --start-dashboard trucks").await?;
    assert!(missing.0 != 0 && missing.1.contains("there is no such dashboard"), "{missing:?}");
    nodes.drover(0, &["definitions", "put", "dashboard", "trucks", r#"{"widgets":[]}"#]).await?;
    assert_eq!(ada.runs("users preferences --start-dashboard trucks").await?, missing);
    run(&nodes, "users update ada --start-dashboard trucks").await.expect_err("it is not shared");
    let shared = r#"{"shared":true,"widgets":[]}"#;
    nodes.drover(0, &["definitions", "put", "dashboard", "trucks", shared]).await?;
    run(&nodes, "users update ada --start-dashboard trucks").await?;
    // A deleted start dashboard prevents no other change of its user.
    run(&nodes, "definitions delete dashboard trucks").await?;
    run(&nodes, "users update ada --time-zone Asia/Tokyo").await?;
    run(&nodes, &format!("apply -f {folder}")).await?;
    let (code, text) = ada.runs("whoami --json").await?;
    assert!(code == 0 && text.contains("Asia/Tokyo") && text.contains("trucks"), "{text}");
    let log = async || run(&nodes, "audit --json").await.unwrap_or_default();
    until("the audit log", log, |log| log.contains("Asia/Tokyo")).await;

    let change = format!("{PASSWORD}\n{PASSWORD} staple");
    assert_eq!(ada.types("users password --password-stdin", &change).await?.0, 0);
    assert_eq!(ada.runs("whoami").await?.0, REFUSED, "a new password still ends the session");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_session_ends_at_every_node_with_its_streams_and_one_administrator_stays() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let (ada, mut streams) = (Terminal::of(&nodes, "ada", "--role engineer").await?, Vec::new());
    let change = format!("{PASSWORD}\n{PASSWORD} staple");
    for (line, input, password) in [
        ("logout", "", PASSWORD),
        ("sessions end --user ada", "", PASSWORD),
        ("users update ada --role viewer", "", PASSWORD),
        ("users password --password-stdin", &*change, "correct horse battery staple"),
        ("users disable ada", "", ""),
    ] {
        let there =
            Admin::with_credential(&nodes.ca(), nodes.grpc(2), Some(&ada.authorization()?))?;
        let watch =
            async || there.devices.clone().watch_devices(WatchDevicesRequest::default()).await;
        let opened =
            until("another node to know the session", async || watch().await.ok(), Option::is_some);
        streams.push(opened.await.context("it is open")?.into_inner());
        if line.contains("ada") {
            run(&nodes, line).await?;
        } else {
            assert_eq!(ada.types(line, input).await?.0, 0, "{line}");
        }
        let code = async || watch().await.err().map(|status| status.code());
        until(line, code, |code| *code == Some(Code::Unauthenticated)).await;
        if !password.is_empty() {
            assert_eq!(ada.log_in(&nodes, "ada", password).await?.0, 0, "after {line}");
        }
    }
    nodes.admin(0)?.create_device("pump").await?;
    for mut stream in streams {
        assert_eq!(stream.message().await.expect_err("it has ended").code(), Code::Unauthenticated);
    }

    let disabled = ada.log_in(&nodes, "ada", &format!("{PASSWORD} staple")).await?;
    run(&nodes, "users enable ada").await?;
    assert_eq!(ada.runs("whoami").await?.0, REFUSED, "enabling brings no session back");
    assert_eq!(disabled.0, REFUSED);
    for name in ["ada", "nobody"] {
        assert_eq!(ada.log_in(&nodes, name, PASSWORD).await?, disabled, "{name}");
    }
    let log = async || run(&nodes, "audit --json").await.unwrap_or_default();
    let wanted = [
        "user.create",
        "session.sign-in",
        "session.sign-out",
        "session.delete",
        "the user is disabled",
    ];
    until("the audit log", log, |log| wanted.iter().all(|text| log.contains(text))).await;

    let one = Terminal::of(&nodes, "one", "--role administrator").await?;
    let two = Terminal::of(&nodes, "two", "--role administrator").await?;
    let delete = async |node, name: &str| {
        let (kind, name) = ("user".to_owned(), name.to_owned());
        let request = DeleteDefinitionRequest { kind, name, if_match: String::new() };
        let answer = nodes.admin(node)?.definitions.delete_definition(request).await;
        anyhow::Ok(answer.map_or_else(|status| status.code(), |_| Code::Ok))
    };
    let codes = <[Code; 2]>::from(tokio::try_join!(delete(1, "one"), delete(2, "two"))?);
    assert!(codes.contains(&Code::Ok) && codes.contains(&Code::FailedPrecondition), "{codes:?}");
    let deleted = if codes[0] == Code::Ok { one } else { two };
    let code = async || deleted.runs("whoami").await.ok().map(|(code, _)| code);
    until("the end of the deleted user's session", code, |code| *code == Some(REFUSED)).await;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn people_sign_in_with_a_password_or_at_a_provider_and_histories_name_them() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let mut pump = console::pump(&nodes).await?;
    console::put_rule(&nodes).await?;
    console::raise(&nodes, &mut pump, r#"{"temperature":21.5}"#).await?;
    let mut given = console::given(&nodes)?;
    let mut login = nodes.endpoint_arguments(0);
    login.extend([
        "--profile".to_owned(),
        Terminal::new(&nodes, "grace")?.folder.display().to_string(),
    ]);
    given["login"] = json!(login);
    given["otherUrl"] = json!(format!("https://{HOST}:{}", nodes.https(1).port()));
    for scenario in ["accounts", "provider"] {
        let mut person = console::person(scenario, &given)?;
        while person.says("seen").await? != "all" {}
        person.says("done").await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_scoped_user_sees_and_commands_only_the_devices_of_their_site() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    for (device, site) in [("pump", "north"), ("boiler", "south")] {
        nodes.admin(0)?.create_device(device).await?;
        run(&nodes, &format!(r#"twins patch {device} --tags {{"site":"{site}"}}"#)).await?;
    }
    let ada = Terminal::of(&nodes, "ada", "--role operator --scope tags.site='north'").await?;
    let (_, listed) = ada.runs("devices list").await?;
    assert!(listed.contains("pump") && !listed.contains("boiler"), "{listed}");
    assert_eq!(ada.runs("commands send pump stop").await?.0, 0);
    assert_ne!(ada.runs("commands send boiler stop").await?.0, 0);
    Ok(())
}
