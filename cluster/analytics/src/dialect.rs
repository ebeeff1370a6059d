//! PostgreSQL's dialect for sqlparser, with a limit on the parser's work.
//!
//! sqlparser backtracks, so nested calls and casts can take exponential time. It also builds chains of operators in a loop, which
//! its limit of recursion does not see. A dialect is asked at each operand and operator, so it can count both.

use std::any::TypeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use sqlparser::ast::Expr;
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};

const POSTGRES: PostgreSqlDialect = PostgreSqlDialect {};
/// Most tokens are read once. The rest is for backtracking.
const STEPS_PER_TOKEN: usize = 4;
const STEPS_MIN: usize = 2_000;

/// For one text.
#[derive(Debug)]
pub(crate) struct Metered {
    steps_left: Cell<usize>,
    /// Their places, so that backtracking counts none twice.
    operators: RefCell<BTreeSet<usize>>,
    operators_max: usize,
}

impl Metered {
    pub(crate) fn new(tokens: usize, operators_max: usize) -> Self {
        let steps_left = Cell::new(STEPS_MIN + STEPS_PER_TOKEN * tokens);
        Self { steps_left, operators: RefCell::default(), operators_max }
    }

    /// If so, the parser's result is void: it may have taken the error as a reason to try another reading.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.steps_left.get() == 0 || self.operators.borrow().len() > self.operators_max
    }

    fn step(&self) -> Option<Result<Expr, ParserError>> {
        self.steps_left.set(self.steps_left.get().saturating_sub(1));
        self.is_exhausted().then_some(Err(ParserError::RecursionLimitExceeded))
    }
}

macro_rules! as_postgres {
    ($($name:ident)*) => {
        $(fn $name(&self) -> bool { POSTGRES.$name() })*
    };
}

/// It forwards the methods that [`PostgreSqlDialect`] defines: compare the two after an upgrade of sqlparser.
///
/// The exception is `supports_named_fn_args_with_expr_name`. With it, each argument of a call is parsed twice.
impl Dialect for Metered {
    fn dialect(&self) -> TypeId {
        POSTGRES.dialect()
    }

    fn parse_prefix(&self, _: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        self.step()
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        _: &Expr,
        _: u8,
    ) -> Option<Result<Expr, ParserError>> {
        self.operators.borrow_mut().insert(parser.index());
        self.step()
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        POSTGRES.get_next_precedence(parser)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        POSTGRES.prec_value(precedence)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        POSTGRES.is_reserved_for_identifier(keyword)
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        POSTGRES.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, letter: char) -> bool {
        POSTGRES.is_delimited_identifier_start(letter)
    }

    fn is_identifier_start(&self, letter: char) -> bool {
        POSTGRES.is_identifier_start(letter)
    }

    fn is_identifier_part(&self, letter: char) -> bool {
        POSTGRES.is_identifier_part(letter)
    }

    fn is_custom_operator_part(&self, letter: char) -> bool {
        POSTGRES.is_custom_operator_part(letter)
    }

    as_postgres! {
        allow_extract_custom allow_extract_single_quotes supports_alter_column_type_using
        supports_array_typedef_with_brackets supports_bitwise_shift_operators
        supports_comma_separated_trim supports_comment_on supports_comment_optimizer_hint
        supports_create_index_with_clause supports_create_table_like_parenthesized
        supports_empty_projections supports_explain_with_utility_options supports_factorial_operator
        supports_filter_during_aggregation supports_geometric_types supports_group_by_expr
        supports_insert_table_alias supports_interval_options supports_listen_notify
        supports_load_extension supports_named_fn_args_with_colon_operator supports_nested_comments
        supports_notnull_operator supports_numeric_literal_underscores
        supports_select_wildcard_with_alias supports_set_names supports_string_escape_constant
        supports_unicode_string_literal supports_xml_expressions
    }
}
