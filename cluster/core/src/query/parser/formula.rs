//! What only formulas have: aggregates such as `SUM(meters.power)`, and `MIN` and `MAX` of several values.

use super::{Call, Parsed, Parser, Path, Segment, functions};
use crate::query::formula::Aggregate;
use crate::query::{Expression, ParseError};

impl Expression<Path> {
    /// Parses a formula. An aggregate becomes a name that begins with its place in [`Aggregate::ALL`], which no text can write.
    pub(in crate::query) fn formula(text: &str) -> Parsed<Self> {
        let mut parser = Parser { is_formula: true, ..Parser::new(text)? };
        let expression = parser.expression()?;
        parser.end()?;
        Ok(expression)
    }
}

impl Parser<'_> {
    /// The rest of a name. Elsewhere `ma-4` is one name, which in a formula would silently have no value.
    pub(super) fn operand(&mut self, first: &str, at: usize) -> Parsed<Expression<Path>> {
        let begins = self.place - first.len();
        let path = self.path_after(first, at)?;
        let mut unquoted = self.text[begins..self.place].split("[[");
        if self.is_formula && unquoted.next().is_some_and(|plain| plain.contains('-')) {
            let problem = "put spaces around a minus, or write the name as [[a-b]]".to_owned();
            return Err(ParseError { at, problem });
        }
        Ok(Expression::Name(path))
    }

    /// Its name and the bracket are read already.
    pub(super) fn aggregate(&mut self, place: usize, at: usize) -> Parsed<Expression<Path>> {
        let aggregate = Aggregate::ALL[place];
        let mut arguments = self.nested(|parser| parser.list(")"))?;
        if let [Expression::Name(path)] = arguments.as_mut_slice()
            && matches!(path.segments.first(), Some(Segment::Member(_)))
        {
            path.segments.insert(0, Segment::Item(place));
            return Ok(arguments.remove(0));
        }
        let of_values = match aggregate {
            Aggregate::Min => functions::find("LEAST"),
            Aggregate::Max => functions::find("GREATEST"),
            Aggregate::Sum | Aggregate::Avg | Aggregate::Count => None,
        };
        let Some(function) = of_values.filter(|_| arguments.len() > 1) else {
            let problem = format!("write {}(INPUT.reading)", aggregate.name());
            return Err(ParseError { at, problem });
        };
        Ok(Expression::Call(Call { function, arguments }))
    }
}
