//! Formulas: readings that the hub computes, from one sample of a device or from the members of an asset (decision 101).
//!
//! A formula whose value is undefined gives a gap, never a zero.

use std::cell::RefCell;

use super::{Datum, Expression, Path, Scope, Segment};
use crate::document::Value;
use crate::named::named;
use crate::readings::{self, is_reading, shortest, written};

named! {
    /// A function of all members of an input.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Aggregate {
        Sum = "SUM",
        Avg = "AVG",
        Min = "MIN",
        Max = "MAX",
        Count = "COUNT",
    }
}

/// A formula as a type gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The key of its reading in a sample.
    pub name: String,
    pub text: String,
    /// The percentage of the members that an aggregate needs. `None`: all.
    pub at_least: Option<u8>,
}

/// A reading that the formulas of an asset read from the members of an input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    pub input: String,
    pub path: Vec<Segment>,
    /// The path, as [`written`] gives it.
    pub reading: String,
    /// A formula reads it without an aggregate, so the input must have exactly one member.
    pub is_single: bool,
    pub aggregates: Vec<Aggregate>,
}

/// The formulas of a type.
#[derive(Debug)]
pub struct Formulas {
    written: Vec<Written>,
    /// Each with its place in `written`, and after those that it reads.
    steps: Vec<(usize, Expression<Operand>)>,
    needs: Vec<Need>,
}

impl PartialEq for Formulas {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

impl Eq for Formulas {}

#[derive(Debug)]
enum Operand {
    /// The result of the formula at this place.
    Own(usize),
    Measured(Vec<Segment>),
    /// By the place of its need.
    Members(usize, Option<Aggregate>),
}

impl Formulas {
    /// An error has the place of the wrong formula.
    pub fn parse(written: Vec<Written>, is_of_asset: bool) -> Result<Self, (usize, String)> {
        let (needs, mut steps) = (RefCell::new(Vec::new()), Vec::new());
        for (place, formula) in written.iter().enumerate() {
            let resolve = |path: &Path| {
                operand(&path.segments, &written, is_of_asset.then_some(&mut *needs.borrow_mut()))
            };
            let parsed = Expression::formula(&formula.text).and_then(|it| it.resolved(&resolve));
            let parsed = parsed.map_err(|wrong| (place, wrong.to_string()))?;
            let is_aggregate = |name: &Operand| matches!(name, Operand::Members(_, Some(_)));
            if formula.at_least.is_some() && !parsed.names(&is_aggregate) {
                return Err((place, "it has no aggregate such as SUM: remove atLeast".to_owned()));
            }
            steps.push((place, parsed));
        }
        let steps = ordered(steps, &written)?;
        Ok(Self { written, steps, needs: needs.into_inner() })
    }

    /// The keys of the readings, in the order of the results.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.written.iter().map(|formula| formula.name.as_str())
    }

    /// The formula of a reading, by its name as [`written`] gives it.
    pub fn text_of(&self, reading: &str) -> Option<&str> {
        let found = self.written.iter().find(|it| Segment::written(&it.name) == reading);
        found.map(|formula| formula.text.as_str())
    }

    pub(crate) fn written(&self) -> &[Written] {
        &self.written
    }

    /// What an asset reads from its inputs. Each pair of an input and a reading occurs once.
    pub fn needs(&self) -> &[Need] {
        &self.needs
    }

    /// The results for the values of one sample. `None` is a gap.
    pub fn of_sample(&self, values: &Value) -> Vec<Option<Value>> {
        self.evaluate(values, &[])
    }

    /// The results for an asset at one time. For each of [`Self::needs`], `members` has one item for each member of the input:
    /// its value, or `None` if it is missing.
    pub fn of_members(&self, members: &[Vec<Option<Value>>]) -> Vec<Option<Value>> {
        self.evaluate(&Value::Null, members)
    }

    /// For each formula, whether it reads one of the marked [`Self::needs`], directly or through other formulas.
    pub(crate) fn dependents(&self, needs: &[bool]) -> Vec<bool> {
        let mut found = vec![false; self.written.len()];
        for (place, expression) in &self.steps {
            let depends = expression.names(&|name: &Operand| match name {
                Operand::Own(other) => found[*other],
                Operand::Members(need, _) => needs.get(*need) == Some(&true),
                Operand::Measured(_) => false,
            });
            found[*place] = depends;
        }
        found
    }

    fn evaluate(&self, sample: &Value, members: &[Vec<Option<Value>>]) -> Vec<Option<Value>> {
        let mut results = vec![None; self.written.len()];
        for (place, expression) in &self.steps {
            let at_least = self.written[*place].at_least.unwrap_or(100);
            let scope = Operands { sample, members, results: &results, at_least };
            let result = expression.evaluate(&scope).ok().and_then(reading);
            results[*place] = result;
        }
        results
    }
}

/// `needs`: those so far, if the type is that of an asset.
fn operand(
    path: &[Segment],
    all: &[Written],
    needs: Option<&mut Vec<Need>>,
) -> Result<Operand, String> {
    let (aggregate, path) = match path {
        [Segment::Item(place), rest @ ..] => (Aggregate::ALL.get(*place).copied(), rest),
        _ => (None, path),
    };
    let first = path.first().and_then(Segment::member).unwrap_or_default();
    let own = all.iter().position(|formula| formula.name == first);
    if let (Some(place), None, 1) = (own, aggregate, path.len()) {
        return Ok(Operand::Own(place));
    }
    let Some(needs) = needs else {
        return match (aggregate, own) {
            (Some(_), _) => Err("only an asset has aggregates: give the type the key every".into()),
            (None, Some(_)) => Err(format!("{first} is computed, so it has no members")),
            (None, None) => Ok(Operand::Measured(path.to_vec())),
        };
    };
    let [_, rest @ ..] = path else { return Err("write INPUT.reading".to_owned()) };
    if rest.first().and_then(Segment::member).is_none() {
        return Err(format!("name a reading of an input, such as {first}.power"));
    }
    let known = needs.iter().position(|need| need.input == first && need.path == rest);
    let place = known.unwrap_or_else(|| {
        let (input, path, reading) = (first.to_owned(), rest.to_vec(), written(rest));
        needs.push(Need { input, path, reading, is_single: false, aggregates: Vec::new() });
        needs.len() - 1
    });
    let need = &mut needs[place];
    need.is_single |= aggregate.is_none();
    let new = aggregate.filter(|aggregate| !need.aggregates.contains(aggregate));
    need.aggregates.extend(new);
    Ok(Operand::Members(place, aggregate))
}

type Step = (usize, Expression<Operand>);

/// Puts each formula after those that it reads.
fn ordered(mut left: Vec<Step>, written: &[Written]) -> Result<Vec<Step>, (usize, String)> {
    let (mut steps, mut is_done) = (Vec::new(), vec![false; written.len()]);
    while let Some(&(first, _)) = left.first() {
        let waits = |name: &Operand| matches!(name, Operand::Own(place) if !is_done[*place]);
        let Some(next) = left.iter().position(|(_, it)| !it.names(&waits)) else {
            let names: Vec<_> = left.iter().map(|(at, _)| written[*at].name.as_str()).collect();
            let names = names.join(", ");
            let problem = format!("there is a cycle among {names}: no formula may read its result");
            return Err((first, problem));
        };
        is_done[left[next].0] = true;
        steps.push(left.remove(next));
    }
    Ok(steps)
}

fn reading(result: Datum<'_>) -> Option<Value> {
    let value = match result {
        Datum::Number(number) | Datum::Numeral(number, _) => shortest(number),
        Datum::Bool(flag) => Value::Bool(flag),
        Datum::Text(text) => Value::Text(text.into_owned()),
        Datum::Undefined
        | Datum::Null
        | Datum::Time(_)
        | Datum::Array(_)
        | Datum::List(_)
        | Datum::Object => return None,
    };
    Some(value).filter(is_reading)
}

struct Operands<'a> {
    sample: &'a Value,
    members: &'a [Vec<Option<Value>>],
    results: &'a [Option<Value>],
    at_least: u8,
}

impl Scope<Operand> for Operands<'_> {
    fn get<'a>(&'a self, name: &'a Operand) -> Datum<'a> {
        let value = match name {
            Operand::Own(place) => self.results[*place].as_ref(),
            Operand::Measured(path) => readings::find(self.sample, path),
            Operand::Members(need, aggregate) => {
                match (self.members.get(*need).map(Vec::as_slice), aggregate) {
                    (Some(all), Some(aggregate)) => {
                        let number = aggregate.of(all, self.at_least);
                        return number.map_or(Datum::Undefined, Datum::number);
                    }
                    (Some([only]), None) => only.as_ref(),
                    _ => None,
                }
            }
        };
        value.map_or(Datum::Undefined, |value| Datum::from(value).with_numeral())
    }
}

impl Aggregate {
    /// `None`: fewer than `at_least` percent of the members have a number, or none has.
    #[expect(clippy::cast_precision_loss, reason = "no input has 2^52 members")]
    fn of(self, members: &[Option<Value>], at_least: u8) -> Option<f64> {
        let numbers = || members.iter().flatten().filter_map(readings::number);
        let combined = |combine: fn(f64, f64) -> f64| {
            let count = numbers().count();
            let are_enough = count * 100 >= members.len() * usize::from(at_least);
            numbers().reduce(combine).filter(|_| are_enough)
        };
        match self {
            Self::Sum => combined(|sum, next| sum + next),
            Self::Avg => combined(|sum, next| sum + next).map(|it| it / numbers().count() as f64),
            Self::Min => combined(f64::min),
            Self::Max => combined(f64::max),
            Self::Count => Some(members.iter().flatten().count() as f64),
        }
    }
}
