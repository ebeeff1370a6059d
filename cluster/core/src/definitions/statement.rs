//! Saved statements: SQL under a name, for widgets and [reports](super::Report). The node never parses it.
//!
//! ```json
//! {"title": "Devices that are offline", "sql": "SELECT device FROM devices WHERE NOT connected", "shared": true}
//! ```

use super::{
    Define, Definition, Existing, Kind, Members, Properties, Report, Spec, WrittenBy, check_room,
    violation,
};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::meta::MetaRefusal;

/// Back ends may make them, and must not use up the room of other definitions.
const STATEMENTS_MAX: usize = 500;
/// A title becomes the subject of a mail.
const TITLE_CHARACTERS_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// Empty if it has none.
    pub title: String,
    pub sql: String,
    /// Whether callers with a scope may run it. Its columns, constants and errors could tell one customer of another.
    pub is_shared: bool,
}

impl Define for Statement {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead, Permission::ClusterAdmin],
        write: &[Permission::ServiceConnect, Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(2),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let title = members.text("title")?.unwrap_or_default().to_owned();
        let sql = members.text("sql")?.unwrap_or_default().to_owned();
        let is_shared = members.flag("shared", false)?;
        members.end()?;
        if sql.trim().is_empty() {
            return Err(violation("sql", "give a statement, such as SELECT device FROM devices"));
        }
        if title.chars().count() > TITLE_CHARACTERS_MAX || title.contains(char::is_control) {
            let advice = format!("use at most {TITLE_CHARACTERS_MAX} characters, on one line");
            return Err(violation("title", advice));
        }
        Ok(Self { title, sql, is_shared })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::Statement, name, STATEMENTS_MAX)
    }

    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        Report::release(all, |report| report.statement == name)
    }
}

impl Definition {
    /// `None`: it is not a saved statement.
    pub fn statement(&self) -> Option<&Statement> {
        if let Spec::Statement(found) = self.content.spec() { Some(found) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::{assert_room, definition, json};

    #[test]
    fn a_hub_has_at_most_500_statements_and_a_title_one_line_of_200_characters() {
        let text = |title: &str| format!(r#"{{"title":"{title}","sql":"SELECT 1"}}"#);
        let (title, sql) = ("ä".repeat(200), "SELECT 1".to_owned());
        let stored = definition(Kind::Statement, "s", &text(&title));
        assert_eq!(stored.statement(), Some(&Statement { title, sql, is_shared: false }));
        for title in [&"a".repeat(201), r"a\nb"] {
            assert_eq!(Statement::read(&json(&text(title))).expect_err(title).path, "title");
        }
        assert_room(Kind::Statement, [&json(&text("")); 2], 500);
    }
}
