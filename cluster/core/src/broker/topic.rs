//! Topics and filters (MQTT 5.0, section 4.7). A wildcard in the first level never matches a topic that begins with `$`.

use super::text::Text;
use crate::ids::DeviceId;

pub const TOPIC_BYTES_MAX: usize = 1024;
pub const LEVELS_MAX: usize = 32;

/// Why a text is not a topic, or not a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopic {
    #[error("the topic is empty")]
    Empty,
    #[error("the topic has more than {TOPIC_BYTES_MAX} bytes")]
    TooLong,
    #[error("the topic has more than {LEVELS_MAX} levels")]
    TooDeep,
    #[error("the topic has a control character or a Unicode noncharacter: remove it")]
    Character,
    #[error("the topic has + or #: use them only in filters")]
    Wildcard,
    #[error("a wildcard must be a whole level, and # must be the last one")]
    MisplacedWildcard,
}

pub fn check_topic(topic: &str) -> Result<(), InvalidTopic> {
    check_text(topic)?;
    if has_wildcard(topic) { Err(InvalidTopic::Wildcard) } else { Ok(()) }
}

pub fn check_filter(filter: &str) -> Result<(), InvalidTopic> {
    check_text(filter)?;
    let mut levels = filter.rsplit('/');
    let is_legal = |level: &str| level == "+" || !has_wildcard(level);
    let is_last_legal = levels.next().is_some_and(|last| last == "#" || is_legal(last));
    if is_last_legal && levels.all(is_legal) {
        Ok(())
    } else {
        Err(InvalidTopic::MisplacedWildcard)
    }
}

pub fn has_wildcard(filter: &str) -> bool {
    filter.contains(['+', '#'])
}

fn check_text(text: &str) -> Result<(), InvalidTopic> {
    if text.is_empty() {
        Err(InvalidTopic::Empty)
    } else if text.len() > TOPIC_BYTES_MAX {
        Err(InvalidTopic::TooLong)
    } else if Text::new(text).is_none() {
        Err(InvalidTopic::Character)
    } else if text.split('/').nth(LEVELS_MAX).is_some() {
        Err(InvalidTopic::TooDeep)
    } else {
        Ok(())
    }
}

pub fn matches(filter: &str, topic: &str) -> bool {
    covers(filter, topic)
}

/// Whether `outer` matches every topic that `inner` matches.
pub fn covers(outer: &str, inner: &str) -> bool {
    if hides(outer, inner) {
        return false;
    }
    // Every topic has a first level.
    let inner = if inner == "#" { "+/#" } else { inner };
    let mut inner = inner.split('/');
    for level in outer.split('/') {
        match (level, inner.next()) {
            ("#", _) => return true,
            (_, None | Some("#")) => return false,
            (level, Some(other)) if level != "+" && level != other => return false,
            (_, Some(_)) => {}
        }
    }
    inner.next().is_none()
}

/// Whether some topic matches both filters.
pub fn overlaps(one: &str, other: &str) -> bool {
    if hides(one, other) || hides(other, one) {
        return false;
    }
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            (_, _) => return false,
        }
    }
}

/// Whether the rule for `$` keeps the filter from these topics.
fn hides(filter: &str, topics: &str) -> bool {
    filter.starts_with(['+', '#']) && topics.starts_with('$')
}

/// The key for the level that names a topic's owner: the level itself if it is a valid id. The shard of the key is the topic's home.
/// A child owns no topics, because its gateway can choose any name for it.
pub fn key_of(level: &str) -> DeviceId {
    let owner = level.parse::<DeviceId>().ok().filter(|id| !id.is_child());
    owner.unwrap_or_else(|| DeviceId::unowned(level))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All texts of up to `depth` of these levels.
    fn all(levels: &[&str], depth: usize) -> Vec<String> {
        let mut found: Vec<_> = levels.iter().map(ToString::to_string).collect();
        if depth > 1 {
            let longer = |start: String| levels.iter().map(move |last| format!("{start}/{last}"));
            found.extend(all(levels, depth - 1).into_iter().flat_map(longer));
        }
        found
    }

    #[test]
    fn filters_match_as_in_the_examples_of_the_standard() {
        for (filter, matched, others) in [
            ("sport/#", &["sport", "sport/", "sport/a/b"][..], &["sports", "a/sport"][..]),
            ("sport/+", &["sport/", "sport/a"], &["sport", "sport/a/b"]),
            ("+/+", &["/finance", "a/$b"], &["a", "$SYS/a"]),
            ("#", &["a", "/"], &["$SYS"]),
            ("$SYS/#", &["$SYS/a"], &["SYS/a"]),
        ] {
            assert!(matched.iter().all(|topic| matches(filter, topic)), "{filter}");
            assert!(!others.iter().any(|topic| matches(filter, topic)), "{filter}");
        }
    }

    #[test]
    fn covering_and_overlapping_agree_with_matching() {
        let topics = all(&["a", "b", "$c", "other"], 4);
        let mut filters = all(&["a", "b", "$c", "+", "#"], 3);
        filters.retain(|filter| check_filter(filter).is_ok());
        let matched = |filter: &String| topics.iter().map(|it| matches(filter, it)).collect();
        let matched: Vec<Vec<bool>> = filters.iter().map(matched).collect();
        for (one, of_one) in filters.iter().zip(&matched) {
            for (other, of_other) in filters.iter().zip(&matched) {
                let both = || of_one.iter().zip(of_other);
                assert_eq!(covers(one, other), both().all(|(a, b)| *a || !b), "{one} {other}");
                assert_eq!(overlaps(one, other), both().any(|(a, b)| *a && *b), "{one} {other}");
            }
        }
    }

    #[test]
    fn topics_and_filters_have_limits() {
        assert_eq!(check_topic(&"/".repeat(31)), Ok(()));
        assert_eq!(check_topic(&"/".repeat(32)), Err(InvalidTopic::TooDeep));
        assert_eq!(check_topic(&"a".repeat(1024)), Ok(()));
        for filter in ["#", "+", "a/+/#", "+/a"] {
            assert_eq!(check_filter(filter), Ok(()), "{filter}");
        }
        assert_eq!(check_topic(&"a".repeat(1025)), Err(InvalidTopic::TooLong));
        assert_eq!(check_topic("a/+"), Err(InvalidTopic::Wildcard));
        for filter in ["a#", "#/a", "a/+b", "", "a\0", "a/\u{1}", "\u{ffff}"] {
            check_filter(filter).expect_err(filter);
        }
        assert_eq!(
            ["plug", "a b", "", "~a~b", "a~b"].map(|level| key_of(level).to_string()),
            ["plug", "~a%20b", "~%", "~%7Ea%7Eb", "~a%7Eb"]
        );
    }
}
