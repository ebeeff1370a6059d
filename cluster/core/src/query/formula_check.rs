//! Finds formulas that can never have a value. Stored types may have them, so only a new document is checked.

use super::expression::Operator;
use super::formula::{reading, tag_path};
use super::{Datum, Expression, Path, Scope, Segment};

/// The scope of a part without names.
struct Constants;

impl Scope<()> for Constants {
    fn get<'a>(&'a self, (): &'a ()) -> Datum<'a> {
        Datum::Undefined
    }
}

/// Returns the reason why a formula has no value, whatever a device sends.
pub(crate) fn check(text: &str) -> Result<(), String> {
    let resolve = |path: &Path| match path.segments.iter().find_map(Segment::member) {
        Some("$body") if path.segments.len() > 1 => Ok(()),
        Some(first)
            if first.starts_with('$')
                && tag_path(&path.segments).is_none()
                && !text.contains(&format!("[[{first}")) =>
        {
            Err(format!("this use of {first} has no value: name a reading, or tags.NAME"))
        }
        Some(_) | None => Ok(()),
    };
    let parsed = Expression::formula(text).and_then(|it| it.resolved(&resolve));
    let parsed = parsed.map_err(|wrong| wrong.to_string())?;
    if is_never_a_reading(&parsed) {
        let advice = "calculate only with numbers, and do not divide by zero";
        return Err(format!("it can never have a value: {advice}"));
    }
    Ok(())
}

fn constant(part: &Expression<()>) -> Option<Datum<'_>> {
    part.evaluate(&Constants).ok().filter(|_| !part.names(&|()| true))
}

/// It does not look into functions, because `IF(valid, x, undefined)` asks for a gap.
fn is_never_a_reading(part: &Expression<()>) -> bool {
    if let Expression::Arithmetic(first, rest) = part {
        let is_wrong = |(operator, operand): &(Operator, Expression<()>)| {
            let is_zero = constant(operand).and_then(|it| it.as_number()) == Some(0.0);
            is_never_a_number(operand)
                || is_zero && matches!(operator, Operator::Divide | Operator::Remainder)
        };
        return is_never_a_number(first) || rest.iter().any(is_wrong);
    }
    matches!(part, Expression::Array(_))
        || matches!(part, Expression::Negative(inner) if is_never_a_number(inner))
        || constant(part).is_some_and(|it| reading(it) == Datum::Undefined)
}

fn is_never_a_number(part: &Expression<()>) -> bool {
    matches!(part, Expression::Compare(_))
        || constant(part).is_some_and(|it| it.as_number().is_none())
        || is_never_a_reading(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_formula_that_can_never_have_a_value_is_refused() {
        for text in [
            "t + $twin.tags.offset",
            "$body.tags.a * [[$rate]]",
            "IF(ma > 3.8, ma, undefined)",
            "t * 0 / 2 - -1",
            "'idle'",
        ] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
        for (text, problem) in [
            ("t + $twin.properties.desired.offset", "use of $twin"),
            ("t + $twins.tags.offset", "use of $twins"),
            ("SUM($twin.tags.a)", "use of $twin"),
            ("LENGTH($topic)", "use of $topic"),
            ("$body * 2", "use of $body"),
            ("1 + t * 'a'", "never"),
            ("(t > 1) * 2", "never"),
            ("t / (1 - 1)", "never"),
            ("null", "never"),
            ("[t, 1]", "never"),
        ] {
            let found = check(text).expect_err(text);
            assert!(found.contains(problem), "{text}: {found}");
        }
    }
}
