//! The settings of one session (PostgreSQL: `SET`). They change with transactions and savepoints.
//!
//! A value that would change answers in a way that the engine does not implement is refused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{Error, INVALID_PARAMETER, NOT_SUPPORTED, Result, TOO_LARGE};
use crate::values::Zone;

/// All names and values of a session together.
const BYTES_MAX: usize = 16 * 1024;

const USER: &str = "session_authorization";

/// Which values a client may set.
#[derive(Clone, Copy)]
enum Rule {
    Fixed,
    /// The setting has no effect.
    Any,
    /// The default, or one of these, which mean the same here.
    Same(&'static [&'static str]),
    /// Returns the value as `SHOW` spells it.
    Checked(fn(&str) -> Result<String>),
}
use Rule::{Any, Checked, Fixed, Same};
use parking_lot::Mutex;

const ON: Rule = Same(&["true", "yes", "1"]);
/// Sessions are always read-only, even if a client sets another value.
const READ_ONLY: Rule = Same(&["off", "true", "false"]);
/// Drivers ask for these levels by themselves. Each query still reads the newest data.
const ISOLATION: Rule = Same(&["read uncommitted", "repeatable read", "serializable"]);

/// The settings whose changes are reported to the client, with their defaults.
const REPORTED: &[(&str, &str, Rule)] = &[
    ("application_name", "", Any),
    ("client_encoding", "UTF8", Same(&["utf-8", "'utf-8'", "unicode", "sql_ascii"])),
    ("DateStyle", "ISO, MDY", Same(&["iso", "iso,mdy", "mdy"])),
    ("default_transaction_read_only", "on", READ_ONLY),
    ("in_hot_standby", "off", Fixed),
    ("integer_datetimes", "on", Fixed),
    ("IntervalStyle", "postgres", Same(&[])),
    ("is_superuser", "off", Fixed),
    ("server_encoding", "UTF8", Fixed),
    ("server_version", "16.6", Fixed),
    (USER, "", Fixed),
    ("standard_conforming_strings", "on", ON),
    ("TimeZone", "UTC", Checked(time_zone)),
];

const OTHERS: &[(&str, &str, Rule)] = &[
    ("bytea_output", "hex", Same(&[])),
    ("client_min_messages", "notice", Any),
    ("default_table_access_method", "heap", Same(&[])),
    ("default_tablespace", "", Same(&[])),
    ("default_transaction_isolation", "read committed", ISOLATION),
    ("enable_seqscan", "on", Any),
    ("extra_float_digits", "1", Same(&["2", "3"])),
    ("geqo", "off", Any),
    ("idle_in_transaction_session_timeout", "0", Any),
    ("idle_session_timeout", "0", Any),
    ("jit", "off", Any),
    ("lc_collate", "C.UTF-8", Fixed),
    ("lc_ctype", "C.UTF-8", Fixed),
    ("lc_messages", "C", Any),
    ("lc_monetary", "C", Any),
    ("lock_timeout", "0", Any),
    ("max_identifier_length", "63", Fixed),
    ("max_index_keys", "32", Fixed),
    ("max_parallel_workers_per_gather", "2", Any),
    ("role", "none", Same(&[])),
    ("row_security", "on", Any),
    ("search_path", "public", Checked(search_path)),
    ("server_version_num", "160006", Fixed),
    ("statement_timeout", "0", Checked(timeout)),
    ("synchronous_commit", "on", Any),
    ("transaction_isolation", "read committed", ISOLATION),
    ("transaction_read_only", "on", READ_ONLY),
    ("work_mem", "4MB", Any),
];

/// Values by the lower-case names of their settings.
type Values = BTreeMap<String, String>;

/// How long a value lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Session,
    Transaction,
}

/// The values that a rollback restores.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    session: Values,
    local: Values,
}

#[derive(Debug, Default)]
struct Layers {
    /// From the client's first message. `RESET` returns to these.
    startup: Values,
    committed: Values,
    current: Snapshot,
}

/// Clones share their values.
#[derive(Debug, Clone)]
pub(crate) struct Settings(Arc<Mutex<Layers>>);

impl Settings {
    pub(crate) fn new(user: &str) -> Self {
        let startup = Values::from([(USER.to_owned(), user.to_owned())]);
        Self(Arc::new(Mutex::new(Layers { startup, ..Layers::default() })))
    }

    /// The access policy of the session.
    pub(crate) fn user(&self) -> String {
        self.get(USER).unwrap_or_default()
    }

    pub(crate) fn get(&self, name: &str) -> Result<String> {
        let (key, layers) = (name.to_lowercase(), self.0.lock());
        let set = [&layers.current.local, &layers.current.session].map(|values| values.get(&key));
        let value = set.into_iter().flatten().next().cloned();
        value.or_else(|| layers.default_of(&key)).ok_or_else(|| unknown(name))
    }

    /// `None` sets the default.
    pub(crate) fn set(&self, name: &str, value: Option<&str>, scope: Scope) -> Result<()> {
        let (key, mut layers) = (name.to_lowercase(), self.0.lock());
        let value = match value {
            Some(value) => check(&key, value)?,
            None if key.contains('.') => layers.default_of(&key).unwrap_or_default(),
            None => layers.default_of(&key).ok_or_else(|| unknown(name))?,
        };
        let mut next = layers.current.clone();
        next.local.remove(&key);
        let values = if scope == Scope::Session { &mut next.session } else { &mut next.local };
        values.insert(key, value);
        let all = next.session.iter().chain(&next.local);
        if all.map(|(name, value)| name.len() + value.len()).sum::<usize>() > BYTES_MAX {
            let text = format!("settings can have {BYTES_MAX} bytes together: use RESET ALL");
            return Err(Error::new(TOO_LARGE, text));
        }
        layers.current = next;
        Ok(())
    }

    /// All built-in settings with their values.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, String)> {
        let names = REPORTED.iter().chain(OTHERS).map(|(name, ..)| *name);
        names.map(|name| (name, self.get(name).unwrap_or_default()))
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.all().take(REPORTED.len())
    }

    pub(crate) fn statement_timeout(&self) -> Option<Duration> {
        let time = milliseconds(&self.get("statement_timeout").ok()?)?;
        (time > 0).then(|| Duration::from_millis(time.into()))
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.0.lock().current.clone()
    }

    pub(crate) fn restore(&self, snapshot: Snapshot) {
        self.0.lock().current = snapshot;
    }

    pub(crate) fn commit(&self) {
        let mut layers = self.0.lock();
        layers.current.local.clear();
        layers.committed = layers.current.session.clone();
    }

    pub(crate) fn roll_back(&self) {
        let mut layers = self.0.lock();
        layers.current = Snapshot { session: layers.committed.clone(), local: Values::new() };
    }

    /// All values, for [`Self::load`] at another engine.
    pub(crate) fn save(&self) -> Values {
        let Layers { startup, committed, current } = &*self.0.lock();
        let layers = [
            ("", startup),
            ("committed ", committed),
            ("session ", &current.session),
            ("local ", &current.local),
        ];
        let entries = layers.into_iter().flat_map(|(layer, values)| {
            values.iter().map(move |(name, value)| (format!("{layer}{name}"), value.clone()))
        });
        entries.filter(|(key, _)| key != USER).collect()
    }

    /// A plain name is a setting of the client's first message. A new session has only these.
    pub(crate) fn load(&self, saved: &Values) -> Result<()> {
        let mut layers = self.0.lock();
        for (key, value) in saved {
            let key = key.to_lowercase();
            let (values, name) = match key.split_once(' ') {
                Some(("committed", name)) => (&mut layers.committed, name),
                Some(("session", name)) => (&mut layers.current.session, name),
                Some(("local", name)) => (&mut layers.current.local, name),
                _ => (&mut layers.startup, key.as_str()),
            };
            // RESET has stored the default of a fixed setting.
            if name == key || !matches!(known(name), Some((_, _, Fixed))) {
                values.insert(name.to_owned(), check(name, value)?);
            }
        }
        Ok(())
    }
}

impl Layers {
    fn default_of(&self, key: &str) -> Option<String> {
        self.startup.get(key).cloned().or_else(|| built_in_default(key).map(str::to_owned))
    }
}

/// The name of a setting as PostgreSQL spells it.
pub(crate) fn spelling(name: &str) -> &str {
    known(name).map_or(name, |(name, ..)| name)
}

pub(crate) fn built_in_default(name: &str) -> Option<&'static str> {
    known(name).map(|(_, default, _)| *default)
}

fn known(name: &str) -> Option<&'static (&'static str, &'static str, Rule)> {
    REPORTED.iter().chain(OTHERS).find(|(known, ..)| known.eq_ignore_ascii_case(name))
}

fn unknown(name: &str) -> Error {
    Error::new("42704", format!("there is no setting {name}: SHOW ALL lists them"))
}

fn check(name: &str, value: &str) -> Result<String> {
    let is = |other: &str| other.eq_ignore_ascii_case(value);
    match known(name) {
        _ if value.contains('\0') => {
            Err(Error::new(INVALID_PARAMETER, "a setting cannot contain a zero byte"))
        }
        // A name with a dot belongs to the application.
        None if name.contains('.') => Ok(value.to_owned()),
        None => Err(unknown(name)),
        Some((_, _, Any)) => Ok(value.to_owned()),
        Some((_, _, Checked(check))) => check(value),
        Some((_, default, Same(others))) if is(default) || others.iter().copied().any(is) => {
            Ok((*default).to_owned())
        }
        Some((name, default, Same(_))) => {
            Err(Error::new(NOT_SUPPORTED, format!("{name} can only be '{default}' here")))
        }
        Some((name, _, Fixed)) => Err(Error::new("55P02", format!("{name} cannot be changed"))),
    }
}

fn time_zone(zone: &str) -> Result<String> {
    Zone::of_setting(zone).map(|zone| zone.name().to_owned())
}

/// Tables are always looked up in `pg_catalog` and `public`.
fn search_path(path: &str) -> Result<String> {
    let schemas = || path.split(',').map(|schema| schema.trim().trim_matches('"'));
    if schemas().any(|schema| schema == "public") {
        return Ok(path.to_owned());
    }
    let text = "search_path must contain public: write SCHEMA.TABLE for tables of other schemas";
    Err(Error::new(NOT_SUPPORTED, text))
}

const UNITS: [(&str, u32); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000), ("ms", 1)];

fn timeout(text: &str) -> Result<String> {
    let time = milliseconds(text).ok_or_else(|| {
        Error::new(INVALID_PARAMETER, format!("'{text}' is not a time: write 500, '5s' or '2min'"))
    })?;
    let unit = UNITS.iter().find(|(_, unit)| time > 0 && time % unit == 0);
    Ok(unit.map_or_else(|| "0".to_owned(), |(name, unit)| format!("{}{name}", time / unit)))
}

fn milliseconds(text: &str) -> Option<u32> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let name = if number == text { "ms" } else { &text[number.len()..] };
    let (_, unit) = UNITS.iter().find(|(known, _)| *known == name)?;
    number.trim().parse::<u32>().ok()?.checked_mul(*unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_limit_is_read_and_shown_as_postgresql_does() {
        let shown = ["0", "5000", "5 s", "120s", "250ms", "x"].map(|text| timeout(text).ok());
        let expected = [Some("0"), Some("5s"), Some("5s"), Some("2min"), Some("250ms"), None];
        assert_eq!(shown.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn an_open_transaction_keeps_its_settings_at_another_engine() -> Result<()> {
        let (old, new) = (Settings::new("reader"), Settings::new("reader"));
        old.load(&Values::from([("my.a".to_owned(), "startup".to_owned())]))?;
        old.set("my.a", Some("committed"), Scope::Session)?;
        old.set(USER, None, Scope::Session)?;
        old.commit();
        old.set("my.a", Some("pending"), Scope::Session)?;
        old.set("my.a", Some("local"), Scope::Transaction)?;
        new.load(&old.save())?;
        assert_eq!(new.get("my.a")?, "local");
        new.roll_back();
        assert_eq!(new.get("my.a")?, "committed");
        new.set("my.a", None, Scope::Session)?;
        assert_eq!([new.get("my.a")?, new.user()], ["startup", "reader"]);
        Ok(())
    }
}
