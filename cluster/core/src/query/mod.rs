//! The query language: fleet queries, and conditions of routes and rules (Azure IoT Hub: query language, routing query syntax).
//!
//! All uses share [`Expression`], and each has its own names: [`fleet`] those of devices and their twins, [`routing`] those of
//! messages, [`rule_condition`] those of rules, which also have functions over time ([`window`]). [`Query`] is a whole `SELECT`.
//! An error has its position in the text, and says how to fix it.

pub mod baseline;
pub mod budget;
mod datum;
mod expression;
pub(crate) mod firmware;
pub mod fleet;
pub mod formula;
pub(crate) mod formula_check;
mod functions;
pub mod holds;
pub mod index;
mod jobs;
pub mod latest;
mod parser;
mod partial;
mod path;
pub mod plan;
pub mod records;
pub mod routing;
mod rows;
pub mod rule_condition;
pub mod signal;
mod statement;
mod target;
pub mod window;

use std::fmt;

pub use datum::Datum;
pub(crate) use datum::number_of;
pub use expression::{Expression, Scope};
pub use jobs::JobQuery;
pub use parser::{NESTING_MAX, TEXT_CHARACTERS_MAX};
pub use partial::Partial;
pub use path::{Path, Segment};
pub use rows::{Found, Group, Groups, Page};
pub use statement::{AssetUse, Collection, Column, Item, Query, Select, Selectable};
pub use target::Target;

/// An error in a text of the query language.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseError {
    /// Its position in characters, counted from 1.
    pub at: usize,
    pub problem: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "character {}: {}", self.at, self.problem)
    }
}

/// A name in an expression, resolved from its path.
pub trait Name: Sized {
    /// An error says which names there are.
    fn resolve(path: &[Segment]) -> Result<Self, String>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_its_position() {
        let error = ParseError { at: 7, problem: "write a name".to_owned() };
        assert_eq!(error.to_string(), "character 7: write a name");
    }
}
