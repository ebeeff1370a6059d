//! Options for passwords and tokens, and the settings that a person enters into an MQTT client.
//!
//! The hub stores only hashes, so a generated secret is printed once, by the command that has asked for it.

use clap::Args;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{Authentication, GetHubRequest, Hub, Secret};

use super::client::{Client, HubArguments};
use super::output::{Output, Table};
use super::{Failure, json};

/// The port that `mosquitto_pub` uses by default.
const PLAIN_PORT: u32 = 1883;
/// The options for the other kinds of credentials.
const OTHERS: [&str; 6] =
    ["primary_key", "secondary_key", "thumbprint", "ca_signed", "authority", "no_proof"];

/// The credentials of a device that does not speak Azure's dialect.
#[derive(Debug, Args)]
pub(super) struct DeviceSecret {
    /// It logs in with its id and a password: this text, @FILE, or - for standard input [default: generated].
    #[arg(long, value_name = "TEXT", num_args = 0..=1, default_missing_value = "", conflicts_with_all = OTHERS, conflicts_with = "token")]
    password: Option<String>,
    /// It logs in with a token as its user name: this text, @FILE, or - for standard input [default: generated].
    #[arg(long, value_name = "TEXT", num_args = 0..=1, default_missing_value = "", conflicts_with_all = OTHERS)]
    token: Option<String>,
}

impl DeviceSecret {
    /// `None` if no option was given.
    pub(super) fn authentication(
        &self,
        keep_former: bool,
    ) -> Result<Option<Authentication>, Failure> {
        let kind = match (&self.password, &self.token) {
            (Some(password), _) => Kind::Password(secret(password, keep_former)?),
            (None, Some(token)) => Kind::Token(secret(token, keep_former)?),
            (None, None) => return Ok(None),
        };
        Ok(Some(Authentication { kind: Some(kind) }))
    }
}

/// The secret of an argument. An empty argument asks the hub to generate one.
pub(super) fn secret(argument: &str, keep_former: bool) -> Result<Secret, Failure> {
    let secret = json::text_argument(argument)?.trim_end_matches(['\r', '\n']).to_owned();
    if secret.is_empty() && !argument.is_empty() {
        return Err(Failure::Usage(format!("{argument} contains no secret")));
    }
    Ok(Secret { generate: secret.is_empty(), secret, keep_former: Some(keep_former) })
}

/// What a client logs in with. An empty secret was chosen by the caller, and is not printed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Login<'a> {
    Password { user: &'a str, password: &'a str },
    Token(&'a str),
}

/// A command that tries the login.
#[derive(Debug, Clone)]
pub(super) enum Example {
    Publish(String),
    Subscribe(String),
}

/// Prints the address of the broker, the login and an example.
pub(super) async fn print(
    login: Login<'_>,
    example: Option<Example>,
    client: &Client,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    // The secret must be printed even if the hub does not answer again.
    let hub = client.call(GetHubRequest {}).await.unwrap_or_default();
    let host = hub.host_names.first().map_or("", String::as_str);
    let mut table = Table::new(&["HOST", host]);
    for (name, port) in [("PORT WITH TLS", hub.mqtts_port), ("PORT WITHOUT TLS", hub.mqtt_port)] {
        if port != 0 {
            table.row([name, &port.to_string()]);
        }
    }
    let (user, password) = login.fields();
    table.row(["USER", user]);
    table.row(["PASSWORD", password.unwrap_or_default()]);
    out.table(&table)?;
    let (Login::Password { password: generated, .. } | Login::Token(generated)) = login;
    if !generated.is_empty() {
        out.line("")?;
        out.line("Copy the secret now: the hub keeps only its hash.")?;
    }
    let Some(example) = example else { return Ok(()) };
    let ca = connection.ca_file().map(|file| file.display().to_string());
    out.line("")?;
    out.line(&command(&hub, ca.as_deref(), login, &example))
}

impl<'a> Login<'a> {
    /// The user name and the password, with placeholders for chosen secrets.
    fn fields(self) -> (&'a str, Option<&'a str>) {
        match self {
            Self::Password { user, password: "" } => (user, Some("YOUR_PASSWORD")),
            Self::Password { user, password } => (user, Some(password)),
            Self::Token("") => ("YOUR_TOKEN", None),
            Self::Token(token) => (token, None),
        }
    }
}

/// It uses TLS, unless the hub is on this machine and has a port without.
fn command(hub: &Hub, ca: Option<&str>, login: Login<'_>, example: &Example) -> String {
    let host = hub.host_names.first().map_or("localhost", String::as_str);
    let is_local = host == "localhost";
    let is_plain = hub.mqtt_port != 0 && (is_local || hub.mqtts_port == 0);
    let port = if is_plain { hub.mqtt_port } else { hub.mqtts_port };
    let port_text = port.to_string();
    let (program, rest) = match example {
        Example::Publish(topic) => ("mosquitto_pub", vec!["-t", topic, "-m", "71.5"]),
        Example::Subscribe(filter) => ("mosquitto_sub", vec!["-t", filter, "-v"]),
    };
    let mut words = vec![program];
    if !is_local {
        words.extend(["-h", host]);
    }
    if port != PLAIN_PORT {
        words.extend(["-p", &port_text]);
    }
    if !is_plain {
        words.extend(ca.map_or(["--capath", "/etc/ssl/certs"], |file| ["--cafile", file]));
    }
    let (user, password) = login.fields();
    words.extend(["-u", user]);
    words.extend(password.into_iter().flat_map(|password| ["-P", password]));
    words.into_iter().chain(rest).map(quoted).collect::<Vec<_>>().join(" ")
}

/// Quotes a word for a shell, if it needs quotes.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+".contains(c);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_sends_a_secret_to_another_machine_only_over_tls() {
        let hub = |name: &str| Hub {
            host_names: vec![name.to_owned()],
            mqtt_port: 1883,
            mqtts_port: 8883,
            ..Hub::default()
        };
        let login = Login::Password { user: "boiler", password: "drv_x" };
        assert_eq!(
            command(&hub("localhost"), Some("ca.pem"), login, &Example::Publish("boiler/t".into())),
            "mosquitto_pub -u boiler -P drv_x -t boiler/t -m 71.5"
        );
        assert_eq!(
            command(&hub("hub"), Some("ca.pem"), Login::Token(""), &Example::Subscribe("#".into())),
            "mosquitto_sub -h hub -p 8883 --cafile ca.pem -u YOUR_TOKEN -t '#' -v"
        );
    }

    #[test]
    fn a_path_is_one_word_to_a_shell() {
        assert_eq!(quoted("/srv/drover-dev"), "/srv/drover-dev");
        assert_eq!(quoted("/srv/my hub"), "'/srv/my hub'");
        assert_eq!(quoted("/srv/o'hare"), r"'/srv/o'\''hare'");
    }
}
