//! Finds the filters that match a topic in any sorted collection, by walking it like a trie.

/// Calls `visit` once for each matching filter. `first_from` returns the first filter that is not less than a text.
pub(super) fn each<'a>(
    topic: &str,
    first_from: &dyn Fn(&str) -> Option<&'a str>,
    visit: &mut dyn FnMut(&'a str),
) {
    let mut walk = Walk { path: String::with_capacity(topic.len() + 8), first_from, visit };
    walk.descend(Some(topic), !topic.starts_with('$'));
}

struct Walk<'a, 'w> {
    /// The levels so far, each followed by a slash.
    path: String,
    first_from: &'w dyn Fn(&str) -> Option<&'a str>,
    visit: &'w mut dyn FnMut(&'a str),
}

impl Walk<'_, '_> {
    /// `rest`: the levels of the topic after the path. `None`: there are none.
    fn descend(&mut self, rest: Option<&str>, takes_wildcards: bool) {
        let length = self.path.len();
        if takes_wildcards {
            self.path.push('#');
            self.visit_path();
        }
        let Some(rest) = rest else { return };
        let (level, rest) =
            rest.split_once('/').map_or((rest, None), |(it, rest)| (it, Some(rest)));
        for step in [Some(level), takes_wildcards.then_some("+")].into_iter().flatten() {
            self.path.truncate(length);
            self.path.push_str(step);
            if rest.is_none() {
                self.visit_path();
            }
            self.path.push('/');
            if (self.first_from)(&self.path).is_some_and(|it| it.starts_with(&self.path)) {
                self.descend(rest, true);
            }
        }
    }

    fn visit_path(&mut self) {
        if let Some(filter) = (self.first_from)(&self.path).filter(|it| *it == self.path) {
            (self.visit)(filter);
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_core::broker::topic::{check_filter, matches};

    use super::*;

    /// All texts of one to three of these levels, sorted.
    fn all(levels: &[&str]) -> Vec<String> {
        let mut texts: Vec<String> = levels.iter().map(ToString::to_string).collect();
        for first in levels {
            for second in levels {
                texts.push(format!("{first}/{second}"));
                texts.extend(levels.iter().map(|third| format!("{first}/{second}/{third}")));
            }
        }
        texts.sort();
        texts
    }

    #[test]
    fn the_walk_finds_exactly_the_filters_that_match() {
        let mut filters = all(&["a", "a!", "", "$s", "+", "#"]);
        filters.retain(|filter| check_filter(filter).is_ok());
        for step in [1, 2, 7] {
            let filters: Vec<&str> = filters.iter().step_by(step).map(String::as_str).collect();
            let first_from =
                |text: &str| filters.get(filters.partition_point(|it| *it < text)).copied();
            for topic in all(&["a", "a!", "b", "", "$s"]) {
                let mut found = Vec::new();
                each(&topic, &first_from, &mut |filter| found.push(filter));
                found.sort_unstable();
                let expected: Vec<_> =
                    filters.iter().copied().filter(|it| matches(it, &topic)).collect();
                assert_eq!(found, expected, "{topic}");
            }
        }
    }
}
