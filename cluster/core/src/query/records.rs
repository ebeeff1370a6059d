//! Queries over plain JSON records, such as enrollments: `*`, or `SELECT *` with an optional `FROM name` and `WHERE`.

use super::budget::OverBudget;
use super::parser::Parser;
use super::path::Path;
use super::{Datum, Expression, Name, ParseError, Scope, Segment};
use crate::document::Object;

/// The condition of such a query. Its names are paths in the record.
#[derive(Debug)]
pub struct Filter(Expression<Member>);

#[derive(Debug)]
struct Member(Vec<Segment>);

impl Name for Member {
    fn resolve(path: &[Segment]) -> Result<Self, String> {
        Ok(Self(path.to_vec()))
    }
}

impl Scope<Member> for Object {
    fn get<'a>(&'a self, Member(path): &'a Member) -> Datum<'a> {
        Segment::find(self, path).map_or(Datum::Undefined, Datum::from)
    }
}

impl Filter {
    /// The caller knows which records are meant, so any name may follow `FROM`.
    pub fn parse(query: &str) -> Result<Self, ParseError> {
        let mut parser = Parser::new(query)?;
        let mut condition = Expression::condition("*")?;
        if !query.trim().is_empty() && !parser.symbol("*") {
            let begins = parser.word("SELECT") && parser.symbol("*");
            if !begins || (parser.word("FROM") && parser.name(&[]).is_none()) {
                return parser.wrong("write * or SELECT * FROM name WHERE condition");
            }
            if parser.word("WHERE") {
                condition = parser
                    .expression()?
                    .resolved(&|path: &Path| Member::resolve(&path.segments))?;
            }
        }
        parser.end()?;
        Ok(Self(condition))
    }

    pub fn holds(&self, record: &Object) -> Result<bool, OverBudget> {
        self.0.holds(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn a_filter_is_a_star_or_a_select_with_optional_parts() {
        let record = object("{a:{b:1}}");
        for (query, expected) in [
            (" ", Some(true)),
            ("*", Some(true)),
            ("select *", Some(true)),
            ("SELECT * FROM enrollments", Some(true)),
            ("SELECT * FROM enrollments WHERE a.b = 1", Some(true)),
            ("SELECT * WHERE a.b = 2", Some(false)),
            ("SELECT", None),
            ("SELECT a FROM enrollments", None),
            ("SELECT * FROM", None),
            ("WHERE a.b = 1", None),
            ("* WHERE a.b = 1", None),
        ] {
            let found = Filter::parse(query).ok().map(|filter| filter.holds(&record));
            assert_eq!(found, expected.map(Ok), "{query}");
        }
    }
}
