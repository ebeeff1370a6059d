//! Errors of queries, with PostgreSQL's codes (PostgreSQL: appendix A), which clients and drivers rely on.

use std::fmt;

use datafusion::arrow::error::ArrowError;
use datafusion::common::{Column, SchemaError};
use datafusion::error::DataFusionError;
use sqlparser::parser::ParserError;

/// The reason why a statement was refused or a query failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Error {
    /// The SQLSTATE.
    pub(crate) code: &'static str,
    /// What happened, and what to do next.
    pub(crate) text: String,
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) const CANCELLED: &str = "57014";
pub(crate) const SYNTAX: &str = "42601";
pub(crate) const TOO_COMPLEX: &str = "54001";
pub(crate) const TOO_LARGE: &str = "54000";
pub(crate) const NOT_SUPPORTED: &str = "0A000";
pub(crate) const OUT_OF_MEMORY: &str = "53200";
pub(crate) const TOO_MANY: &str = "53300";
pub(crate) const UNAVAILABLE: &str = "57P03";
pub(crate) const INTERNAL: &str = "XX000";
const LIMIT_REACHED: &str = "53400";
pub(crate) const UNKNOWN_TABLE: &str = "42P01";
pub(crate) const UNKNOWN_COLUMN: &str = "42703";
pub(crate) const AMBIGUOUS_COLUMN: &str = "42702";
pub(crate) const UNKNOWN_FUNCTION: &str = "42883";
pub(crate) const WRONG_TYPE: &str = "42804";
pub(crate) const WRONG_GROUPING: &str = "42803";
pub(crate) const OUT_OF_RANGE: &str = "22003";
pub(crate) const INVALID_PARAMETER: &str = "22023";
const WRONG_STATEMENT: &str = "42000";
const WRONG_DATA: &str = "22000";

impl Error {
    pub(crate) fn new(code: &'static str, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    pub(crate) fn panicked() -> Self {
        Self::new(INTERNAL, "the query failed: try to write it in another way")
    }

    pub(crate) fn too_many_rows(limit: u64) -> Self {
        let text = format!(
            "the result has more than {limit} rows: add a LIMIT or a condition, aggregate, or raise sql.rows"
        );
        Self::new(LIMIT_REACHED, text)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Error {}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        Self::External(Box::new(error))
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        let code = match status.code() {
            tonic::Code::Unavailable => UNAVAILABLE,
            tonic::Code::InvalidArgument => INVALID_PARAMETER,
            _ => INTERNAL,
        };
        Self::new(code, status.message())
    }
}

impl From<ParserError> for Error {
    fn from(error: ParserError) -> Self {
        match error {
            ParserError::TokenizerError(text) | ParserError::ParserError(text) => {
                Self::new(SYNTAX, format!("syntax error: {text}"))
            }
            ParserError::RecursionLimitExceeded => too_deep(),
        }
    }
}

pub(crate) fn invalid_input(of: impl fmt::Display, text: &str) -> Error {
    Error::new("22P02", format!("invalid input syntax for type {of}: \"{text:.80}\""))
}

pub(crate) fn division_by_zero() -> Error {
    Error::new("22012", "division by zero: write x / nullif(y, 0) to get NULL")
}

pub(crate) fn unknown_table(name: &str) -> Error {
    if matches!(name, "audit" | "public.audit") {
        return Error::new(
            "42501",
            "only administrators read the table audit: it needs cluster-admin",
        );
    }
    let known = "use devices, modules, assets, asset_members, messages, readings, readings_hourly, latest, alarms, events, commands or geofences";
    Error::new(UNKNOWN_TABLE, format!("there is no table {name}: {known}"))
}

pub(crate) fn too_deep() -> Error {
    Error::new(
        TOO_COMPLEX,
        "the statement is nested too deeply: use fewer brackets, operators and subqueries",
    )
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        match error.find_root() {
            DataFusionError::External(cause) => match cause.downcast_ref::<Self>() {
                Some(error) => error.clone(),
                None => Self::new(INTERNAL, cause.to_string()),
            },

            DataFusionError::SchemaError(error, _) => of_schema(error),
            DataFusionError::Plan(text) => of_plan(text),
            DataFusionError::NotImplemented(text) => {
                Self::new(NOT_SUPPORTED, format!("this is not supported: {text}"))
            }
            DataFusionError::ResourcesExhausted(_) => Self::new(
                OUT_OF_MEMORY,
                "the query needs more memory than a query may have: ask for a shorter time or fewer devices, aggregate \
                 more, or raise sql.memory",
            ),
            DataFusionError::ArrowError(error, _) => of_arrow(error),
            DataFusionError::Execution(text) => Self::new(WRONG_DATA, text.clone()),
            other => Self::new(INTERNAL, other.strip_backtrace()),
        }
    }
}

fn of_schema(error: &SchemaError) -> Error {
    match error {
        SchemaError::FieldNotFound { field, valid_fields } => {
            let mut known: Vec<_> = valid_fields.iter().map(Column::name).collect();
            known.dedup();
            let text =
                format!("there is no column {}: use {}", field.flat_name(), known.join(", "));
            Error::new(UNKNOWN_COLUMN, text)
        }
        SchemaError::AmbiguousReference { field } => {
            let text =
                format!("{} is in several tables: write TABLE.{}", field.name(), field.name());
            Error::new(AMBIGUOUS_COLUMN, text)
        }
        SchemaError::DuplicateQualifiedField { name, .. }
        | SchemaError::DuplicateUnqualifiedField { name } => {
            Error::new(WRONG_STATEMENT, format!("two columns are named {name}: name one with AS"))
        }
    }
}

/// DataFusion has one kind of error for all mistakes in a statement.
fn of_plan(text: &str) -> Error {
    let is_function = text.starts_with("Invalid function") || text.contains("No function matches");
    Error::new(if is_function { UNKNOWN_FUNCTION } else { WRONG_STATEMENT }, text)
}

fn of_arrow(error: &ArrowError) -> Error {
    match error {
        ArrowError::DivideByZero => Error::new("22012", "division by zero"),
        ArrowError::ArithmeticOverflow(text) => Error::new("22003", text.clone()),
        ArrowError::CastError(text) | ArrowError::ParseError(text) => {
            Error::new("22P02", text.clone())
        }
        other => Error::new(WRONG_DATA, other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_survives_its_way_through_datafusion() {
        let error = Error::new(UNAVAILABLE, "shard 3 has no leader at the moment: try again");
        let wrapped = DataFusionError::from(error.clone()).context("scan");
        assert_eq!(Error::from(wrapped), error);
    }
}
