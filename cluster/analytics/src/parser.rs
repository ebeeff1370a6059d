//! Parses statements.
//!
//! A text is measured before it is parsed: its length, its nesting and its operators. That gives generated statements an error
//! that says what to change. The node's safety does not depend on it.

use sqlparser::ast::Statement;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use crate::dialect::Metered;
use crate::error::{self, Error, Result};

/// The longest text, in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// How deep brackets may be nested. Half of sqlparser's own limit.
const NESTING_MAX: usize = 25;
/// Operators, joins and set operations of one text. A chain of this length is planned within a few megabytes of stack.
const OPERATORS_MAX: usize = 1_000;

/// Words that join two expressions, tables or queries into one, or stand before one.
const DEEPENING: [Keyword; 15] = [
    Keyword::AND,
    Keyword::OR,
    Keyword::NOT,
    Keyword::JOIN,
    Keyword::UNION,
    Keyword::EXCEPT,
    Keyword::INTERSECT,
    Keyword::LIKE,
    Keyword::ILIKE,
    Keyword::IS,
    Keyword::COLLATE,
    Keyword::INTERVAL,
    Keyword::MINUS,
    Keyword::PIVOT,
    Keyword::UNPIVOT,
];

/// The statements of a text. None if it has only blanks. A syntax error names its line and column.
pub(crate) fn parse(text: &str) -> Result<Vec<Statement>> {
    let tokens = bracket_exists(tokenize(text)?);
    let dialect = Metered::new(tokens.len(), OPERATORS_MAX);
    let mut parser = Parser::new(&dialect).with_tokens_with_locations(tokens);
    let statements = parser.parse_statements();
    if dialect.is_exhausted() {
        return Err(error::too_deep());
    }
    let statements = statements?;
    // The parser stops at a stray END.
    parser.expect_token(&Token::EOF)?;
    Ok(statements)
}

pub(crate) fn check_length(text: &str) -> Result<()> {
    if text.len() > TEXT_BYTES_MAX {
        let text = format!(
            "the statement has {} bytes, and at most {TEXT_BYTES_MAX} are allowed: join a table in place of a long list",
            text.len()
        );
        return Err(Error::new(error::TOO_LARGE, text));
    }
    Ok(())
}

/// Returns the tokens without white space. Refuses a text that is too large to be planned.
fn tokenize(text: &str) -> Result<Vec<TokenWithSpan>> {
    check_length(text)?;
    let tokens = split(text)?;
    let (mut brackets, mut cases, mut operators) = (0_usize, 0_usize, 0);
    let (mut previous, mut prefixes, mut arrays) = (None, 0, 0);
    for TokenWithSpan { token, .. } in &tokens {
        let word = if let Token::Word(word) = token { Some(word.keyword) } else { None };
        match (token, word) {
            (Token::LParen, _) => brackets += 1,
            // Each `[]` of a type and each subscript is another level of the tree.
            (Token::LBracket, _) => (brackets, operators) = (brackets + 1, operators + 1),
            (Token::RParen | Token::RBracket, _) => brackets = brackets.saturating_sub(1),
            (_, Some(Keyword::CASE)) => cases += 1,
            (_, Some(Keyword::END)) => cases = cases.saturating_sub(1),
            // sqlparser follows `ARRAY<ARRAY<…` without a limit. PostgreSQL has no such type.
            (Token::Lt, _) if previous == Some(Keyword::ARRAY) => arrays += 1,
            _ => operators += usize::from(is_operator(token)),
        }
        // sqlparser would report a long run of `NOT` as a syntax error, and follows one of `INTERVAL` without a limit.
        let is_prefix = matches!(word, Some(Keyword::NOT | Keyword::INTERVAL));
        (previous, prefixes) = (word, if is_prefix { prefixes + 1 } else { 0 });
        if (brackets + cases + arrays).max(prefixes) > NESTING_MAX {
            return Err(error::too_deep());
        }
    }
    if operators > OPERATORS_MAX {
        let text = format!(
            "the statement has {operators} operators, and at most {OPERATORS_MAX} are allowed: use IN for a long list of values"
        );
        return Err(Error::new(error::TOO_COMPLEX, text));
    }
    Ok(tokens)
}

/// An operator cannot end in `+` or `-`, unless it has a rare character (PostgreSQL: section 4.1.3). So `x>-5` has two operators.
fn split(text: &str) -> Result<Vec<TokenWithSpan>> {
    let found = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location();
    let mut tokens = Vec::new();
    for token in found.map_err(ParserError::from)? {
        match &token.token {
            Token::Whitespace(_) => {}
            Token::CustomBinaryOperator(name)
                if name.ends_with(['+', '-'])
                    && !name.contains(|letter| "~!@#%^&|`?".contains(letter)) =>
            {
                let (first, signs) = name.split_at(name.trim_end_matches(['+', '-']).len());
                let signs =
                    signs.chars().map(|sign| if sign == '+' { Token::Plus } else { Token::Minus });
                let parts = split(first)?.into_iter().map(|part| part.token).chain(signs);
                tokens.extend(parts.map(|part| TokenWithSpan::new(part, token.span)));
            }
            _ => tokens.push(token),
        }
    }
    Ok(tokens)
}

/// Turns `NOT EXISTS (…)` into `NOT (EXISTS (…))`. The parser takes both words as one operand, so that `NOT` would bind too strongly.
fn bracket_exists(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let is = |token: &TokenWithSpan, keyword| matches!(&token.token, Token::Word(word) if word.keyword == keyword);
    let (mut all, mut open) = (Vec::<TokenWithSpan>::new(), Vec::new());
    for token in tokens {
        if token == Token::LParen {
            let is_doubled = matches!(&all[..], [.., not, exists]
                if is(not, Keyword::NOT) && is(exists, Keyword::EXISTS));
            if is_doubled {
                all.insert(all.len() - 1, token.clone());
            }
            open.push(is_doubled);
        } else if token == Token::RParen && open.pop() == Some(true) {
            all.push(token.clone());
        }
        all.push(token);
    }
    all
}

/// Whether a token can make the tree deeper. Only names, values and separators cannot.
fn is_operator(token: &Token) -> bool {
    if let Token::Word(word) = token {
        return DEEPENING.contains(&word.keyword);
    }
    !matches!(
        token,
        Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::Placeholder(_)
            | Token::Whitespace(_)
            | Token::Comma
            | Token::Period
            | Token::SemiColon
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(text: &str) -> Option<&'static str> {
        parse(text).err().map(|error| error.code)
    }

    #[test]
    fn a_text_that_is_too_large_to_plan_is_refused_before_it_is_parsed() {
        let nested = format!("SELECT {}1{}", "(".repeat(10_000), ")".repeat(10_000));
        assert_eq!(code(&nested), Some(error::TOO_COMPLEX));
        let chain = format!("SELECT {}1", "1+".repeat(2_000));
        assert_eq!(code(&chain), Some(error::TOO_COMPLEX));
        let long = format!("SELECT '{}'", "x".repeat(10 << 20));
        assert_eq!(code(&long), Some(error::TOO_LARGE));
        let cases =
            format!("SELECT {}1{}", "CASE WHEN a THEN b ELSE ".repeat(99), " END".repeat(99));
        assert_eq!(code(&cases), Some(error::TOO_COMPLEX));
        for prefix in ["NOT ", "- "] {
            let chain = format!("SELECT {}1", prefix.repeat(900));
            assert_eq!(code(&chain), Some(error::TOO_COMPLEX), "{prefix}");
        }
    }

    #[test]
    fn nested_calls_take_linear_time_and_backtracking_is_limited() {
        let nested = |open: &str| format!("SELECT {}1{}", open.repeat(24), ")".repeat(24));
        assert_eq!(code(&nested("abs(")), None);
        assert_eq!(code(&nested("position(")), Some(error::TOO_COMPLEX));
    }

    /// How deep the tree of a text is. `None`: the text is refused.
    fn depth(text: &str) -> Option<i32> {
        let tree = format!("{:?}", parse(text).ok()?);
        let step = |depth: &mut i32, letter: char| {
            *depth += i32::from("({[".contains(letter)) - i32::from(")}]".contains(letter));
            Some(*depth)
        };
        tree.chars().scan(0, step).max()
    }

    /// Searches all keywords, so it also finds the constructs of a later sqlparser.
    #[test]
    fn each_repetition_that_deepens_the_tree_has_a_limit() {
        const SHAPES: [[&str; 3]; 9] = [
            ["SELECT a ", "# ", ""],
            ["SELECT a ", "# a ", ""],
            ["SELECT a ", "# (a) ", ""],
            ["SELECT ", "# ", "'a'"],
            ["SELECT a::int ", "# ", ""],
            ["SELECT 1, 1 ", "# SELECT 1, 1 ", ""],
            ["SELECT 1 FROM a ", "# a ", ""],
            ["SELECT 1 FROM a ", "# (a FOR a IN (a)) ", ""],
            ["", "# ", "SELECT 1"],
        ];
        let phrases = ["[]", "[1]", ".", "!", "-", "::", "AT TIME ZONE", "SIMILAR TO", "MEMBER OF"];
        let search = move || {
            let mut found = 0;
            for word in sqlparser::keywords::ALL_KEYWORDS.iter().copied().chain(phrases) {
                for [start, link, end] in SHAPES {
                    let text =
                        |count| format!("{start}{}{end}", link.replace('#', word).repeat(count));
                    if depth(&text(6)).is_some_and(|short| depth(&text(12)) > Some(short)) {
                        found += 1;
                        assert!(code(&text(2_400)).is_some(), "{}", text(2));
                    }
                }
            }
            assert!(found > 15, "only {found} repetitions deepen the tree");
        };
        // As large as the stacks of the engine.
        std::thread::Builder::new().stack_size(64 << 20).spawn(search).unwrap().join().unwrap();
    }

    #[test]
    fn a_syntax_error_names_its_place() {
        let wrong =
            parse("SELECT 1\nWHERE NOT EXISTS (SELECT 1) AND 2>-1 x").expect_err("a stray name");
        assert!(wrong.text.ends_with("found: x at Line: 2, Column: 38"), "{wrong}");
    }

    #[test]
    fn a_usual_text_is_parsed() {
        let list = (0..5_000).map(|n| n.to_string()).collect::<Vec<_>>().join(",");
        assert_eq!(code(&format!("SELECT 1 WHERE 1 IN ({list})")), None);
        assert_eq!(code("SELECT 1; SELECT 2"), None);
        assert_eq!(code("SELEC 1"), Some(error::SYNTAX));
        assert_eq!(code("SELECT 'open"), Some(error::SYNTAX));
    }
}
