//! Targets: the devices or modules that a job or a configuration is for.

use std::sync::Arc;

use super::{AssetUse, Collection, Expression, ParseError, Query, Select};

/// A condition on devices, `*` for all of them, or `FROM devices.modules WHERE …`. A whole `SELECT` is accepted, too.
#[derive(Debug, Clone)]
pub struct Target {
    text: String,
    query: Arc<Query>,
}

impl Target {
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Self::parse_with(text, AssetUse::IfNamed)
    }

    pub fn parse_with(text: &str, assets: AssetUse) -> Result<Self, ParseError> {
        const SELECT: &str = "SELECT * ";
        let first = text.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
        let (collection, condition) = if matches!(first.as_str(), "SELECT" | "FROM") {
            let added = if first == "FROM" { SELECT } else { "" };
            let query = Query::parse(&format!("{added}{text}")).map_err(|wrong| ParseError {
                at: wrong.at.saturating_sub(added.len()),
                ..wrong
            })?;
            if query.top.is_some() || query.aggregates() {
                let problem = "a target has neither TOP nor groups: give a condition".to_owned();
                return Err(ParseError { at: 1, problem });
            }
            (query.collection, query.condition)
        } else {
            (Collection::Devices, Expression::condition(text)?)
        };
        let (select, group_by) = (Select::Items(Vec::new()), Vec::new());
        let query = Query { top: None, select, collection, condition, group_by, assets };
        Ok(Self { text: text.to_owned(), query: Arc::new(query) })
    }

    /// As it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Finds the devices. Its rows have no columns.
    pub fn query(&self) -> &Query {
        &self.query
    }
}

impl PartialEq for Target {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_placed_in_the_text_as_it_was_written() {
        for (text, at) in [
            ("site = 1", 1),
            ("from devices.modules where site = 1", 28),
            ("SELECT * FROM devices WHERE site = 1", 29),
            ("SELECT COUNT() FROM devices", 1),
            ("SELECT TOP 1 * FROM devices", 1),
        ] {
            assert_eq!(Target::parse(text).expect_err(text).at, at, "{text}");
        }
    }

    #[test]
    fn a_target_keeps_its_text_and_is_compared_by_it() {
        let [one, same, other] = ["*", "*", "true"].map(|text| Target::parse(text).expect(text));
        assert!(one == same && one != other);
        assert_eq!(other.text(), "true");
    }
}
