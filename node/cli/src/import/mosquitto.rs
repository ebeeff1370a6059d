//! `drover import mosquitto`: turns the logins of a mosquitto into MQTT users (decision 111).
//!
//! All files are read before the first change. If the meaning of a setting is unknown, users get fewer topics and never more.

mod acl;
mod conf;
#[cfg(test)]
mod tests;
mod users;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use drover_core::definitions::{Change, Kind, MQTT_USERS_MAX, MqttUser};
use drover_core::device::Condition;
use drover_core::document::{Object, Value};
use drover_core::documents::{members, text};
use drover_core::json::{parse_object, render_object};
use serde::Serialize;
use tonic::Code;

use self::users::User;
use crate::client::{Client, HubArguments};
use crate::device_topics::DeviceOptions;
use crate::output::{Form, Output};
use crate::{Failure, definitions, progress};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The main configuration. A file that it names is also looked for beside it.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// The listener whose logins to take, if listeners differ.
    #[arg(long, value_name = "PORT")]
    listener: Option<u16>,
    /// Take entries of the password file that are no hashes as passwords. mosquitto ignores them, unless it was built without TLS.
    #[arg(long)]
    plain_passwords: bool,
    #[command(flatten)]
    devices: DeviceOptions,
}

/// The result of an import. No text contains a password or a hash.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    files: Vec<String>,
    /// Settings and lines that have no effect in the hub, with advice.
    not_carried_over: Vec<String>,
    /// The users that were left out, with the reasons.
    refused: RefCell<Vec<String>>,
    created: Cell<usize>,
    replaced: Cell<usize>,
    unchanged: Cell<usize>,
}

/// The documents of the hub's users, by name.
type Stored = BTreeMap<String, Object>;

impl Report {
    fn refuse(&self, name: &str, reason: impl std::fmt::Display) {
        self.refused.borrow_mut().push(format!("{name}: {reason}"));
    }

    fn summary(&self) -> String {
        let (created, replaced) = (self.created.get(), self.replaced.get());
        let (unchanged, refused) = (self.unchanged.get(), self.refused.borrow().len());
        format!("{created} created, {replaced} replaced, {unchanged} unchanged, {refused} refused")
    }

    fn print(&self, title: &str, out: &mut Output<'_>) -> Result<(), Failure> {
        if out.form() == Form::Json {
            return out.json(self);
        }
        let refused = self.refused.borrow();
        for (heading, lines) in [
            ("Read:", &self.files),
            ("Not carried over:", &self.not_carried_over),
            ("Refused users:", &*refused),
        ] {
            if !lines.is_empty() {
                out.line(heading)?;
                lines.iter().try_for_each(|line| out.line(&format!("  {line}")))?;
            }
        }
        out.line(&format!("{title}: {}", self.summary()))
    }
}

pub(super) async fn call(
    given: Arguments,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut report = Report::default();
    let logins = conf::read(&given.file, given.listener, &mut report)?;
    let users = users::read(&logins, given.plain_passwords, &mut report)?;
    let devices = devices_in_topics(&given.devices)?;
    let (client, mut stored, mut etags) = (connection.client()?, Stored::new(), BTreeMap::new());
    for known in definitions::all(&client, Kind::MqttUser.name()).await? {
        etags.insert(known.name.clone(), known.etag);
        stored.insert(known.name, parse_object(known.document.as_bytes()).unwrap_or_default());
    }
    let users = plan(users, &stored, devices.as_ref(), &mut report);
    if !given.dry_run {
        given.devices.create_types(&client).await?;
    }
    let sending = send(users, &etags, (!given.dry_run).then_some(&client), &report);
    progress::show(|| report.summary(), sending).await.inspect_err(|_| {
        eprintln!(
            "drover: the import broke off with {}: the same command completes it",
            report.summary()
        );
    })?;
    report.print(if given.dry_run { "Users, if this were no dry run" } else { "Users" }, out)?;
    if report.refused.borrow().is_empty() {
        return Ok(());
    }
    Err(Failure::Failed("mend or remove the refused users, and repeat the command".to_owned()))
}

/// `None`: no option names devices.
fn devices_in_topics(options: &DeviceOptions) -> Result<Option<Value>, Failure> {
    let types = options.types();
    if types.is_empty() && options.ids.is_empty() && options.create_at_most.is_none() {
        return Ok(None);
    }
    if types.is_empty() {
        return Err(Failure::Usage("add --device-topic or --device-type".to_owned()));
    }
    let list = |texts: &[String]| Value::Array(texts.iter().map(text).collect());
    let mut devices = members([("types", list(&types)), ("ids", list(&options.ids))]);
    devices.extend(
        options.create_at_most.map(|it| ("createAtMost".to_owned(), Value::Integer(it.into()))),
    );
    Ok(Some(Value::Object(devices)))
}

/// Only an import sets this key, unless a person does.
fn is_imported(document: &Object) -> bool {
    document.get(MqttUser::ACCEPT_ANY_FILTER) == Some(&Value::Bool(true))
}

/// The users that the hub will accept. Each keeps its devices, unless new ones are given.
fn plan(
    users: BTreeMap<String, Result<User, String>>,
    stored: &Stored,
    devices: Option<&Value>,
    report: &mut Report,
) -> Vec<(String, User)> {
    for (name, known) in stored {
        if is_imported(known) && !users.contains_key(name) {
            let advice = "it keeps its access until you run drover mqtt users delete";
            report
                .not_carried_over
                .push(format!("the user {name} is no longer in the files: {advice}"));
        }
    }
    let (mut planned, mut room) = (Vec::new(), MQTT_USERS_MAX.saturating_sub(stored.len()));
    for (name, user) in users {
        let known = stored.get(&name);
        let checked = user.and_then(|mut user| {
            if known.is_some_and(|known| !is_imported(known)) {
                return Err("the hub has another user of this name: delete it first".to_owned());
            }
            let devices = devices.or_else(|| known?.get(MqttUser::DEVICES_IN_TOPICS));
            user.document
                .extend(devices.map(|it| (MqttUser::DEVICES_IN_TOPICS.to_owned(), it.clone())));
            let document = Some(user.document.clone());
            let change = Change {
                kind: Kind::MqttUser,
                name: name.clone(),
                if_match: Condition::Any,
                document,
            };
            change.validate().map_err(|refusal| refusal.to_string())?;
            let full = || format!("a hub has at most {MQTT_USERS_MAX} MQTT users");
            room = room.checked_sub(usize::from(known.is_none())).ok_or_else(full)?;
            Ok(user)
        });
        match checked {
            Ok(user) => planned.push((name, user)),
            Err(reason) => report.refuse(&name, reason),
        }
    }
    planned
}

/// One after the other, because the hub checks each new user against all others. Without a client, it only counts.
///
/// With its etag, a user that is as before keeps its version.
async fn send(
    users: Vec<(String, User)>,
    etags: &BTreeMap<String, String>,
    client: Option<&Client>,
    report: &Report,
) -> Result<(), Failure> {
    for (name, User { mut document, secret }) in users {
        let etag = etags.get(&name).cloned().unwrap_or_default();
        let mut count = if etag.is_empty() { &report.created } else { &report.replaced };
        if let Some(client) = client {
            document.extend(secret.map(|(key, secret)| (key.to_owned(), text(secret))));
            let (kind, document) = (Kind::MqttUser.name(), render_object(&document));
            match definitions::put(client, kind, name.clone(), document, etag.clone()).await {
                Ok(after) if after.etag == etag => count = &report.unchanged,
                Ok(_) => {}
                Err(Failure::Call(status)) if status.code() == Code::InvalidArgument => {
                    report.refuse(&name, status.message());
                    continue;
                }
                Err(failure) => return Err(failure),
            }
        }
        count.update(|count| count + 1);
    }
    Ok(())
}
