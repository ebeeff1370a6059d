//! Reads `mosquitto.conf` and its `include_dir`. Finds the settings that decide about logins, and notes the others.

use std::fs;
use std::path::{Path, PathBuf};

use super::Report;
use crate::{Failure, files};

const PORT_DEFAULT: u16 = 1883;
/// Settings of mosquitto's own process, which no client notices. So are those that begin with `log_`.
const OF_PROCESS: [&str; 8] = [
    "autosave_interval",
    "autosave_on_changes",
    "connection_messages",
    "persistence_file",
    "persistence_location",
    "pid_file",
    "set_tcp_nodelay",
    "user",
];
/// The note about a `connection` covers these, and those that begin with `bridge_`, `local_` or `remote_`.
const OF_BRIDGE: [&str; 17] = [
    "address",
    "addresses",
    "cleansession",
    "clientid",
    "idle_timeout",
    "keepalive_interval",
    "notification_topic",
    "notifications",
    "notifications_local_only",
    "password",
    "restart_timeout",
    "round_robin",
    "start_type",
    "threshold",
    "topic",
    "try_private",
    "username",
];

/// The settings that decide who may log in at a listener, and with which topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Logins {
    pub(super) password_file: Option<PathBuf>,
    pub(super) acl_file: Option<PathBuf>,
    pub(super) allows_anonymous: Option<bool>,
    /// A plugin may deny topics.
    pub(super) has_plugin: bool,
    /// `%c` then stands for the user name, too.
    pub(super) is_user_the_client_id: bool,
}

#[derive(Debug, Default)]
struct Conf {
    /// That of the main file.
    folder: PathBuf,
    is_per_listener: bool,
    /// With `per_listener_settings`, only those before the first `listener`.
    general: Logins,
    /// The listener that `port` or `bind_address` opens.
    default_port: Option<u16>,
    listeners: Vec<(u16, Logins)>,
    has_global_plugin: bool,
}

/// The logins of the listener with this port. Without a port, all listeners must agree.
pub(super) fn read(main: &Path, port: Option<u16>, report: &mut Report) -> Result<Logins, Failure> {
    let folder = main.parent().map(Path::to_path_buf).unwrap_or_default();
    let mut conf = Conf { folder, ..Conf::default() };
    conf.read_file(main, main, report)?;
    let mut all = conf.by_listener();
    let ports: Vec<_> = all.iter().map(|(port, _)| port.to_string()).collect();
    all.retain(|(own, _)| port.is_none_or(|port| port == *own));
    match all.split_first() {
        Some(((_, first), others)) if others.iter().all(|(_, other)| other == first) => {
            if all.len() < ports.len() {
                let note = "the logins of the other listeners: the hub has the same at all ports";
                report.not_carried_over.push(note.to_owned());
            }
            Ok(first.clone())
        }
        Some(_) | None => Err(Failure::Usage(format!(
            "the hub has the same logins at all ports: choose one of {} with --listener",
            ports.join(", ")
        ))),
    }
}

/// The text of a file, which the report then lists.
pub(super) fn read_text(path: &Path, report: &mut Report) -> Result<String, Failure> {
    report.files.push(path.display().to_string());
    files::read_text(&path.to_string_lossy())
}

impl Conf {
    fn read_file(&mut self, path: &Path, main: &Path, report: &mut Report) -> Result<(), Failure> {
        let content = read_text(path, report)?;
        for (line, number) in content.lines().map(str::trim).zip(1_usize..) {
            let (key, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
            // A value may be a password, so no text repeats one.
            let at_line = |text: &str| format!("{}:{number}: {key}: {text}", path.display());
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if key != "include_dir" {
                let note = self.set(key, value.trim()).map_err(|it| Failure::Usage(at_line(it)))?;
                report.not_carried_over.extend(note.map(at_line));
            } else if path == main {
                let included = included(&self.find(value.trim()));
                for file in included.map_err(|it| Failure::Usage(at_line(&it.to_string())))? {
                    if file != main {
                        self.read_file(&file, main, report)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns a note if the hub does not get the setting.
    fn set(&mut self, key: &str, value: &str) -> Result<Option<&'static str>, &'static str> {
        let flag = || value.parse::<bool>().map_err(|_| "write true or false");
        let port = || {
            let first = value.split_whitespace().next().unwrap_or_default();
            first.parse::<u16>().map_err(|_| "write a port")
        };
        let is_of_file = value.contains("acl_file") || value.contains("password_file");
        match key {
            "per_listener_settings" => self.is_per_listener = flag()?,
            "allow_anonymous" => self.security().allows_anonymous = Some(flag()?),
            "listener_allow_anonymous" => self.listener().allows_anonymous = Some(flag()?),
            "use_username_as_clientid" => {
                self.listener().is_user_the_client_id = flag()?;
                return Ok(flag()?.then_some("it applies only to %c in the ACL"));
            }
            "password_file" | "plugin_opt_password_file" => {
                let path = self.find(value);
                set_once(&mut self.security().password_file, path)?;
            }
            "acl_file" | "plugin_opt_acl_file" => {
                let path = self.find(value);
                set_once(&mut self.security().acl_file, path)?;
            }
            // Since version 2.1, plugins can read the two files.
            "plugin" | "global_plugin" | "plugin_load" if is_of_file => {}
            "plugin" | "auth_plugin" => {
                self.security().has_plugin = true;
                return Ok(advice(key, value));
            }
            _ => {
                match key {
                    "listener" => self.listeners.push((port()?, Logins::default())),
                    "port" => self.default_port = Some(port()?),
                    "bind_address" => self.default_port = self.default_port.or(Some(PORT_DEFAULT)),
                    "global_plugin" | "plugin_load" => self.has_global_plugin = true,
                    _ => {}
                }
                return Ok(advice(key, value));
            }
        }
        Ok(None)
    }

    fn listener(&mut self) -> &mut Logins {
        self.listeners.last_mut().map_or(&mut self.general, |(_, logins)| logins)
    }

    fn security(&mut self) -> &mut Logins {
        if self.is_per_listener { self.listener() } else { &mut self.general }
    }

    fn by_listener(self) -> Vec<(u16, Logins)> {
        let default_port = self.default_port.or(self.listeners.is_empty().then_some(PORT_DEFAULT));
        let mut all: Vec<_> =
            default_port.map(|port| (port, self.general.clone())).into_iter().collect();
        for (port, own) in self.listeners {
            let shared = Logins {
                allows_anonymous: own.allows_anonymous.or(self.general.allows_anonymous),
                is_user_the_client_id: own.is_user_the_client_id,
                ..self.general.clone()
            };
            all.push((port, if self.is_per_listener { own } else { shared }));
        }
        for (_, logins) in &mut all {
            logins.allows_anonymous.get_or_insert(false);
            logins.has_plugin |= self.has_global_plugin;
        }
        all
    }

    /// The configuration may have been copied from another machine or from a container, with its files beside it.
    fn find(&self, named: &str) -> PathBuf {
        let path = self.folder.join(named);
        let beside = path.file_name().map(|name| self.folder.join(name));
        beside.filter(|beside| !path.exists() && beside.exists()).unwrap_or(path)
    }
}

fn set_once(setting: &mut Option<PathBuf>, path: PathBuf) -> Result<(), &'static str> {
    if *setting.get_or_insert_with(|| path.clone()) == path {
        Ok(())
    } else {
        Err("an earlier line names another file: keep one")
    }
}

/// The files of a folder in mosquitto's order: by letter, and capitals first.
fn included(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        paths.push(entry?.path());
    }
    paths.retain(|path| path.extension().is_some_and(|ending| ending == "conf"));
    paths.sort_by_cached_key(|path| {
        let bytes = path.as_os_str().as_encoded_bytes().iter();
        bytes.map(|byte| (byte.to_ascii_uppercase(), *byte)).collect::<Vec<_>>()
    });
    Ok(paths)
}

/// What to do about a setting that is not imported. `None`: nothing.
fn advice(key: &str, value: &str) -> Option<&'static str> {
    let is_covered = OF_PROCESS.contains(&key)
        || OF_BRIDGE.contains(&key)
        || ["log_", "bridge_", "local_", "remote_"].iter().any(|start| key.starts_with(*start));
    Some(match (key, value) {
        _ if is_covered => return None,
        (
            "persistence"
            | "require_certificate"
            | "use_identity_as_username"
            | "use_subject_as_username",
            "false",
        )
        | ("protocol", "mqtt") => return None,
        ("listener" | "port" | "bind_address", _) => "set listen.mqtt or listen.mqtts on each node",
        ("protocol", "websockets") => {
            "set listen.ws for ws:// on each node. wss:// is on listen.https"
        }
        ("certfile" | "keyfile", _) => "set tls.certificate and tls.key on each node",
        (
            "cafile"
            | "capath"
            | "require_certificate"
            | "use_identity_as_username"
            | "use_subject_as_username",
            _,
        ) => {
            "imported users need no certificate. To log in with one, a client must be a device: see drover authorities"
        }
        ("persistence", _) => "retained messages and stored sessions are not copied",
        ("connection", _) => {
            "the hub opens no bridges: let the other broker connect, or use drover routes"
        }
        ("mount_point", _) => {
            "topics get no prefix, so the clients of this listener are not kept apart"
        }
        ("plugin" | "auth_plugin" | "global_plugin" | "plugin_load", _) => {
            "the users and the denials of a plugin are unknown. Without an acl_file, users get no topics"
        }
        _ => "the hub has no such setting",
    })
}
