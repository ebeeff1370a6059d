//! Time zones (PostgreSQL: section 8.5.3). Their rules come from the system's database, or from a built-in copy if it has none.

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use super::datetime::{self, SECOND};
use crate::error::{Error, INVALID_PARAMETER, Result};

/// Abbreviations with their hours east of UTC. In values they come before the zones of the same name, so CET has no summer time there.
const ABBREVIATIONS: [(&str, i8); 24] = [
    ("Z", 0),
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("BST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("MET", 1),
    ("MEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("HST", -10),
    ("PST", -8),
    ("PDT", -7),
    ("MST", -7),
    ("MDT", -6),
    ("CST", -6),
    ("CDT", -5),
    ("EST", -5),
    ("EDT", -4),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Zone {
    rules: TimeZone,
    name: String,
}

impl Default for Zone {
    fn default() -> Self {
        Self { rules: TimeZone::UTC, name: "UTC".to_owned() }
    }
}

impl Zone {
    /// The zone of `SET TIME ZONE`: a name, a POSIX specification, or hours east of UTC.
    pub(crate) fn of_setting(text: &str) -> Result<Self> {
        match text.parse::<f64>() {
            Ok(hours) if hours.abs() < 24.0 => Self::fixed((hours * 3600.0) as i64),
            _ => Self::named(text),
        }
    }

    /// The zone of `AT TIME ZONE`: an abbreviation, a name or a POSIX specification.
    pub(crate) fn of_value(text: &str) -> Result<Self> {
        match ABBREVIATIONS.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)) {
            Some((_, hours)) => Self::fixed(i64::from(*hours) * 3600),
            None => Self::named(text),
        }
    }

    /// A zone this many seconds east of UTC.
    pub(crate) fn fixed(seconds: i64) -> Result<Self> {
        let (east, west) = (offset_text(seconds, 1), offset_text(-seconds, 1));
        let west = if seconds == 0 { "-00" } else { &west };
        let offset = i32::try_from(seconds).ok().and_then(|east| Offset::from_seconds(east).ok());
        let rules = TimeZone::fixed(offset.ok_or_else(|| unknown(&east))?);
        Ok(Self { rules, name: format!("<{east}>{west}") })
    }

    fn named(text: &str) -> Result<Self> {
        if let Some(rules) = TimeZone::get(text).ok().filter(|rules| !rules.is_unknown()) {
            let name = rules.iana_name().unwrap_or(text).to_owned();
            return Ok(Self { rules, name });
        }
        // POSIX counts hours to the west: `UTC+2` is two hours behind UTC.
        let offset = match text.split_once('>') {
            Some((name, offset)) if name.starts_with('<') => offset,
            _ => text.trim_start_matches(|letter: char| letter.is_ascii_alphabetic()),
        };
        let rules = TimeZone::posix(&format!("UTC{offset}")).ok();
        let rules = rules.filter(|_| !offset.contains(|letter: char| letter.is_alphabetic()));
        let offset = rules.ok_or_else(|| unknown(text))?.to_offset(Timestamp::UNIX_EPOCH);
        Ok(Self { rules: TimeZone::fixed(offset), name: text.to_uppercase() })
    }

    /// As `SHOW TIME ZONE` returns it.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Whether a day always has 24 hours.
    pub(crate) fn is_fixed(&self) -> bool {
        self.name == "UTC" || self.rules.following(Timestamp::UNIX_EPOCH).next().is_none()
    }

    /// Microseconds east of UTC at an instant.
    pub(crate) fn offset(&self, at: i64) -> i64 {
        i64::from(self.rules.to_offset(instant(at)).seconds()) * SECOND
    }

    /// The last time that the clocks were changed, up to an instant.
    pub(crate) fn changed_at(&self, at: i64) -> Option<i64> {
        Some(self.rules.preceding(instant(at + SECOND)).next()?.timestamp().as_microsecond())
    }

    pub(crate) fn abbreviation(&self, at: i64) -> String {
        if self.rules.iana_name().is_some() {
            return self.rules.to_offset_info(instant(at)).abbreviation().to_owned();
        }
        match self.name.strip_prefix('<').and_then(|name| name.split_once('>')) {
            Some((name, _)) => name.to_owned(),
            None => self.name.chars().take_while(char::is_ascii_alphabetic).collect(),
        }
    }

    pub(crate) fn to_local(&self, at: i64) -> i64 {
        at + self.offset(at)
    }

    /// Of the two readings of a time that is skipped or repeated, PostgreSQL takes the later one (appendix B.2).
    pub(crate) fn to_instant(&self, local: i64) -> Result<i64> {
        let offset = match self.rules.to_ambiguous_timestamp(datetime::civil(local)?).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset,
            AmbiguousOffset::Gap { before, .. } => before,
            AmbiguousOffset::Fold { after, .. } => after,
        };
        Ok(local - i64::from(offset.seconds()) * SECOND)
    }
}

fn instant(at: i64) -> Timestamp {
    Timestamp::from_second(at.div_euclid(SECOND)).unwrap_or(Timestamp::MAX)
}

fn unknown(text: &str) -> Error {
    let text = format!("time zone \"{text}\" is not recognized: use a name such as Europe/Berlin");
    Error::new(INVALID_PARAMETER, text)
}

/// `+02`, `+05:30` or `+00:53:28`, with at least this many parts.
pub(crate) fn offset_text(seconds: i64, parts_min: usize) -> String {
    let parts = [seconds.abs() / 3600, seconds.abs() / 60 % 60, seconds.abs() % 60];
    let count = parts.iter().rposition(|part| *part != 0).map_or(0, |last| last + 1).max(parts_min);
    let parts: Vec<_> = parts[..count].iter().map(|part| format!("{part:02}")).collect();
    format!("{}{}", if seconds < 0 { '-' } else { '+' }, parts.join(":"))
}
