//! Contacts: routes that send messages for people. [Notifications](super::Notification) choose their alarms.
//!
//! ```json
//! {"source": "alarms", "url": "smtp://hub@mail.example:587", "password": "…",
//!  "contact": {"type": "mail", "from": "hub@example.com", "to": ["shift@example.com"]}}
//! ```

use super::{Members, Receiver, Route, Start, violation};
use crate::alarm::{Alarm, Step};
use crate::document::{Object, Violation};
use crate::ids::LogTime;
use crate::message::Source;
use crate::named::named;

/// In the URL of a contact, this stands for its password.
pub const PASSWORD_IN_URL: &str = "{password}";
const RECIPIENTS_MAX: usize = 50;
const TEMPLATE_BYTES_MAX: usize = 8 * 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contact {
    pub channel: Channel,
    /// The sender and the recipients of mail. The sink parses the addresses.
    pub from: String,
    pub to: Vec<String>,
    /// The body of a webhook's request, in the syntax of Jinja. It replaces that of a preset.
    pub template: Option<String>,
    /// The URL of the console, for links. `None`: that of the node that sends the message.
    pub console: Option<String>,
}

named! {
    /// The kind of system that a contact is reached through.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Channel {
        Mail = "mail",
        Alertmanager = "alertmanager",
        Slack = "slack",
        Teams = "teams",
        Ntfy = "ntfy",
        PagerDuty = "pagerduty",
        Webhook = "webhook",
    }
}

impl Contact {
    pub(super) fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let names = || Channel::ALL.map(Channel::name).join(", ");
        let channel = members.text("type")?.and_then(Channel::from_name);
        let contact = Self {
            channel: channel.ok_or_else(|| violation("type", format!("use one of {}", names())))?,
            from: members.text("from")?.unwrap_or_default().to_owned(),
            to: members.texts("to")?,
            template: members.text("template")?.map(str::to_owned),
            console: members.text("console")?.map(console).transpose()?,
        };
        members.end()?;
        let is_mail = contact.channel == Channel::Mail;
        if is_mail == contact.from.is_empty() {
            return Err(violation("from", "give a sender for mail, and only for mail"));
        }
        if is_mail == contact.to.is_empty() || contact.to.len() > RECIPIENTS_MAX {
            let problem =
                format!("give 1 to {RECIPIENTS_MAX} addresses for mail, and only for mail");
            return Err(violation("to", problem));
        }
        match (&contact.template, contact.channel) {
            (None, Channel::Webhook) => Err(violation("template", "give the body of the request")),
            (Some(_), Channel::Mail | Channel::Alertmanager) => {
                Err(violation("template", "remove it: only webhooks have a template"))
            }
            (Some(template), _) if template.len() > TEMPLATE_BYTES_MAX => {
                Err(violation("template", format!("use at most {TEMPLATE_BYTES_MAX} bytes")))
            }
            _ => Ok(contact),
        }
    }

    /// Checks that the other members of a route fit its contact, or its lack of one.
    pub(super) fn check(route: &Route) -> Result<(), Violation> {
        let channel = route.contact.as_ref().map(|contact| contact.channel);
        let is_mail = channel == Some(Channel::Mail);
        if is_mail != (route.receiver == Receiver::Mail) {
            let problem = "a contact of the type mail needs a mail server, such as smtp://user@host, and other routes cannot use one";
            return Err(violation("url", problem));
        }
        let Some(channel) = channel else { return Ok(()) };
        let is_plain = route.condition.is_none() && route.enrichments.is_empty() && !route.is_raw;
        let (path, problem) = match channel {
            _ if !is_mail && route.receiver != Receiver::Webhook => ("url", "use a web address"),
            _ if route.source != Source::Alarms => ("source", "a contact needs the source alarms"),
            _ if !is_plain || route.start != Start::Now => (
                "contact",
                "notifications choose the alarms of a contact: remove condition, enrich, raw and start",
            ),
            Channel::Slack | Channel::Teams if !route.url.contains(PASSWORD_IN_URL) => (
                "url",
                "this address is a secret: move the part after the host to password, and write {password} in its place",
            ),
            _ if route.url.matches(PASSWORD_IN_URL).count() > 1 => ("url", "use {password} once"),
            Channel::Ntfy if route.password.is_none() => ("password", "give the topic"),
            Channel::PagerDuty if route.password.is_none() => {
                ("password", "give the integration key")
            }
            _ if route.url.contains(PASSWORD_IN_URL) && route.password.is_none() => {
                ("password", "give the text that replaces {password} in the URL")
            }
            Channel::Mail
            | Channel::Alertmanager
            | Channel::Slack
            | Channel::Teams
            | Channel::Ntfy
            | Channel::PagerDuty
            | Channel::Webhook => return Ok(()),
        };
        Err(violation(path, problem))
    }

    /// Whether it is told of acknowledgements. `PagerDuty` must be, or it would continue to call people.
    pub fn follows_acknowledgements(&self) -> bool {
        self.channel == Channel::PagerDuty
    }

    /// Whether an event of this time may be news for the contact `name`.
    pub fn is_concerned(&self, name: &str, step: Step, alarm: &Alarm, at: LogTime) -> bool {
        let mut calls = alarm.calls_of(name);
        match step {
            Step::Notifying => calls.any(|call| call.at == at),
            Step::Cleared => calls.next().is_some(),
            Step::Escalated => calls.any(|call| !call.is_lapsed),
            // A person who de-escalates an alarm also acknowledges it.
            Step::Acknowledged | Step::Deescalated => {
                self.follows_acknowledgements()
                    && alarm.acknowledged.is_some()
                    && calls.any(|call| !call.is_lapsed)
            }
            Step::Raised
            | Step::Shelved
            | Step::Assigned
            | Step::Commented
            | Step::Held
            | Step::Updated
            | Step::Notified => false,
        }
    }
}

fn console(url: &str) -> Result<String, Violation> {
    let is_legal =
        |character: char| character.is_ascii_graphic() && !"@?#<>|\"".contains(character);
    if Receiver::of(url) == Some(Receiver::Webhook) && url.len() <= 256 && url.chars().all(is_legal)
    {
        return Ok(url.trim_end_matches('/').to_owned());
    }
    Err(violation("console", "use the address of the console, such as https://hub.example"))
}
