//! Formulas: readings that the hub computes, from one sample of a device or from the members of an asset (decision 101).
//!
//! A formula whose value is undefined gives a gap, never a zero.

use std::cell::RefCell;

use super::path::names_a_tag;
use super::{Datum, Expression, Path, Scope, Segment};
use crate::document::{Object, Value};
use crate::named::named;
use crate::readings::samples::is_time_key;
use crate::readings::{self, TEXT_CHARACTERS_MAX, shortest, written};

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

/// The values of one sample, as the device has sent them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sent<'a> {
    Parsed(&'a Value),
    /// From [`crate::json::flat_members`].
    Flat(&'a [(&'a str, &'a str)]),
}

/// The tags that the formulas of a type read, from [`Formulas::tags_in`]. `None`: the device or asset lacks that one.
pub type TagValues = [Option<Value>];

/// The formulas of a type.
#[derive(Debug)]
pub struct Formulas {
    written: Vec<Written>,
    /// Each with its place in `written`, and after those that it reads.
    steps: Vec<(usize, Expression<Operand>)>,
    needs: Vec<Need>,
    /// The paths after `tags.`, each once.
    tags: Vec<Vec<Segment>>,
    /// The places of those that are operands of arithmetic.
    numeric_tags: Vec<usize>,
    names_json: String,
    reads_time: bool,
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
    /// By its place in [`Formulas::tags`].
    Tag(usize),
    /// By the place of its need.
    Members(usize, Option<Aggregate>),
}

impl Formulas {
    /// An error has the place of the wrong formula.
    pub fn parse(written: Vec<Written>, is_of_asset: bool) -> Result<Self, (usize, String)> {
        let (needs, mut steps) = (RefCell::new(Vec::new()), Vec::new());
        let tags = RefCell::new(Vec::new());
        for (place, formula) in written.iter().enumerate() {
            let resolve = |path: &Path| {
                if let Some(found) = tag(&path.segments, &mut tags.borrow_mut()) {
                    return Ok(found);
                }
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
        let names_json = written.iter().map(|it| it.name.as_str()).collect::<serde_json::Value>();
        let is_time = |name: &Operand| {
            let Operand::Measured(path) = name else { return false };
            path.first().and_then(Segment::member).is_some_and(is_time_key)
        };
        let reads_time = steps.iter().any(|(_, expression)| expression.names(&is_time));
        let (needs, names_json) = (needs.into_inner(), names_json.to_string());
        let tags = tags.into_inner();
        let is_numeric = |place: &usize| steps.iter().any(|(_, it)| calculates_with(it, *place));
        let numeric_tags = (0..tags.len()).filter(is_numeric).collect();
        Ok(Self { written, steps, needs, tags, numeric_tags, names_json, reads_time })
    }

    /// The keys of the readings, in the order of the results.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.written.iter().map(|formula| formula.name.as_str())
    }

    /// The same as a JSON array.
    pub(crate) fn names_json(&self) -> &str {
        &self.names_json
    }

    /// Whether a formula reads a member that may be the time of its sample, and then is no reading.
    pub(crate) fn reads_time(&self) -> bool {
        self.reads_time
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

    /// The tags that the formulas read, as paths after `tags.`.
    pub fn tags(&self) -> &[Vec<Segment>] {
        &self.tags
    }

    /// The values of [`Self::tags`] among all tags of a device or an asset. A tag counts only if it could be a reading.
    pub fn tags_in(&self, all: &Object) -> Vec<Option<Value>> {
        let found = self.tags.iter().map(|path| Segment::find(all, path));
        found.map(|value| value.filter(|it| readings::is_reading(it)).cloned()).collect()
    }

    /// The problem of a device or an asset whose tag is an operand of arithmetic, and a text that is no number.
    pub fn mistyped_tag(&self, tags: &TagValues) -> Option<String> {
        self.numeric_tags.iter().find_map(|&place| {
            let value = Datum::from(tags.get(place)?.as_ref()?).with_numeral();
            let Datum::Text(text) = value else { return None };
            let name = written(&self.tags[place]);
            Some(format!(
                "a formula calculates with tags.{name}, but '{text}' is not a number: set a number such as 4.2"
            ))
        })
    }

    /// The results for one sample. A gap is undefined.
    pub(crate) fn of_sample(&self, sample: Sent<'_>, tags: &TagValues) -> Vec<Datum<'static>> {
        self.evaluate(sample, &[], tags)
    }

    /// The results for an asset at one time. For each of [`Self::needs`], `members` has one item for each member of the input:
    /// its value, or `None` if it is missing.
    pub fn of_members(
        &self,
        members: &[Vec<Option<Value>>],
        tags: &TagValues,
    ) -> Vec<Option<Value>> {
        self.evaluate(Sent::Flat(&[]), members, tags).into_iter().map(value_of).collect()
    }

    /// For each formula, whether it reads one of the marked [`Self::needs`], directly or through other formulas.
    pub fn dependents(&self, needs: &[bool]) -> Vec<bool> {
        self.readers(
            |name| matches!(name, Operand::Members(need, _) if needs.get(*need) == Some(&true)),
        )
    }

    /// The readings that are computed from one of the same sample. All names are as [`written`] gives them.
    pub fn results_of(&self, reading: &str) -> Vec<String> {
        let name_of = |place: usize| Segment::written(&self.written[place].name);
        let found = self.readers(|name| match name {
            Operand::Own(place) => name_of(*place) == reading,
            Operand::Measured(path) => written(path) == reading,
            Operand::Tag(_) | Operand::Members(..) => false,
        });
        (0..found.len()).filter(|place| found[*place]).map(|it| name_of(it).into_owned()).collect()
    }

    fn readers(&self, is_source: impl Fn(&Operand) -> bool) -> Vec<bool> {
        let mut found = vec![false; self.written.len()];
        for (place, expression) in &self.steps {
            let depends = expression.names(&|name: &Operand| {
                is_source(name) || matches!(name, Operand::Own(other) if found[*other])
            });
            found[*place] = depends;
        }
        found
    }

    fn evaluate(
        &self,
        sample: Sent<'_>,
        members: &[Vec<Option<Value>>],
        tags: &TagValues,
    ) -> Vec<Datum<'static>> {
        let mut results: Vec<Datum<'static>> = vec![Datum::Undefined; self.written.len()];
        for (place, expression) in &self.steps {
            let at_least = self.written[*place].at_least.unwrap_or(100);
            let scope = Operands { sample, members, tags, results: &results, at_least };
            let result = expression.evaluate(&scope).map_or(Datum::Undefined, reading);
            results[*place] = result;
        }
        results
    }
}

/// Whether the tag at this place is an operand of arithmetic.
fn calculates_with(formula: &Expression<Operand>, place: usize) -> bool {
    let is_tag =
        |it: &Expression<Operand>| matches!(it, Expression::Name(Operand::Tag(at)) if *at == place);
    formula.any(&|part| {
        if let Expression::Arithmetic(first, rest) = part {
            return is_tag(first) || rest.iter().any(|(_, operand)| is_tag(operand));
        }
        matches!(part, Expression::Negative(inner) if is_tag(inner))
    })
}

/// The path after `tags.`, or after `$twin.tags.` as rules may write it. `None`: the name is no tag.
pub(super) fn tag_path(path: &[Segment]) -> Option<&[Segment]> {
    let has_twin = path.first()?.member().is_some_and(|it| it.eq_ignore_ascii_case("$twin"));
    let path = &path[usize::from(has_twin)..];
    names_a_tag(path).then(|| &path[1..])
}

/// `None`: the name is no tag. `known`: the tags so far.
fn tag(path: &[Segment], known: &mut Vec<Vec<Segment>>) -> Option<Operand> {
    let rest = tag_path(path)?;
    let place = known.iter().position(|other| other == rest).unwrap_or(known.len());
    if place == known.len() {
        known.push(rest.to_vec());
    }
    Some(Operand::Tag(place))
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
            // As in a rule, `$body.tags.host` is a member of the sample.
            (None, None) if first == "$body" => Ok(Operand::Measured(path[1..].to_vec())),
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

/// Undefined if the result cannot be a reading.
pub(super) fn reading(result: Datum<'_>) -> Datum<'static> {
    match result {
        // Adding zero turns minus zero into zero.
        Datum::Number(number) | Datum::Numeral(number, _) => Datum::number(number + 0.0),
        Datum::Bool(flag) => Datum::Bool(flag),
        Datum::Text(text) if is_short(&text) => Datum::Text(text.into_owned().into()),
        Datum::Undefined
        | Datum::Null
        | Datum::Text(_)
        | Datum::Time(_)
        | Datum::Array(_)
        | Datum::List(_)
        | Datum::Object => Datum::Undefined,
    }
}

fn is_short(text: &str) -> bool {
    text.len() <= TEXT_CHARACTERS_MAX || text.chars().nth(TEXT_CHARACTERS_MAX).is_none()
}

/// The result of a formula as a value. `None` is a gap.
pub(crate) fn value_of(result: Datum<'_>) -> Option<Value> {
    let number = result.as_number().map(shortest);
    let other = || result.as_text().map(|text| Value::Text(text.to_owned()));
    number.or_else(|| result.as_bool().map(Value::Bool)).or_else(other)
}

impl<'a> Sent<'a> {
    /// Whether it has a member with this key.
    pub(crate) fn has(self, key: &str) -> bool {
        match self {
            Self::Parsed(values) => matches!(values, Value::Object(all) if all.contains_key(key)),
            Self::Flat(members) => members.iter().any(|(given, _)| *given == key),
        }
    }

    /// Undefined if there is no reading at the path.
    fn get(self, path: &[Segment]) -> Datum<'a> {
        let found = match (self, path) {
            // Unlike `readings::find`, a formula may pick an element of a long array.
            (Self::Parsed(Value::Object(members)), _) => {
                Segment::find(members, path).filter(|it| readings::is_reading(it)).map(Datum::from)
            }
            (Self::Flat(members), [Segment::Member(key)]) => {
                let last = members.iter().rfind(|(given, _)| *given == key.as_str());
                last.and_then(|&(_, json)| flat_reading(json))
            }
            (Self::Flat(_) | Self::Parsed(_), _) => None,
        };
        found.unwrap_or(Datum::Undefined)
    }
}

/// The reading in a JSON value without nesting and escapes.
fn flat_reading(json: &str) -> Option<Datum<'_>> {
    if let Some(rest) = json.strip_prefix('"') {
        let text = rest.strip_suffix('"')?;
        return is_short(text).then(|| Datum::Text(text.into()));
    }
    match json {
        "true" => Some(Datum::Bool(true)),
        "false" => Some(Datum::Bool(false)),
        _ => json.parse().ok().filter(|_| is_short(json)).map(Datum::number),
    }
}

struct Operands<'a> {
    sample: Sent<'a>,
    members: &'a [Vec<Option<Value>>],
    tags: &'a TagValues,
    results: &'a [Datum<'static>],
    at_least: u8,
}

impl Scope<Operand> for Operands<'_> {
    fn get<'a>(&'a self, name: &'a Operand) -> Datum<'a> {
        let value = match name {
            Operand::Own(place) => self.results[*place].borrowed(),
            Operand::Measured(path) => self.sample.get(path),
            Operand::Tag(place) => {
                self.tags.get(*place).and_then(Option::as_ref).map_or(Datum::Undefined, Datum::from)
            }
            Operand::Members(need, aggregate) => {
                match (self.members.get(*need).map(Vec::as_slice), aggregate) {
                    (Some(all), Some(aggregate)) => {
                        aggregate.of(all, self.at_least).map_or(Datum::Undefined, Datum::number)
                    }
                    (Some([Some(only)]), None) => Datum::from(only),
                    _ => Datum::Undefined,
                }
            }
        };
        value.with_numeral()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    /// The formulas are named `f0`, `f1` and so on.
    fn parse(
        texts: &[&str],
        at_least: Option<u8>,
        is_of_asset: bool,
    ) -> Result<Formulas, (usize, String)> {
        let written = |(n, text): (usize, &&str)| Written {
            name: format!("f{n}"),
            text: (*text).to_owned(),
            at_least,
        };
        Formulas::parse(texts.iter().enumerate().map(written).collect(), is_of_asset)
    }

    fn of_device(texts: &[&str]) -> Formulas {
        parse(texts, None, false).expect("legal")
    }

    #[test]
    fn an_input_named_like_a_keyword_works_in_brackets_and_the_error_says_so() {
        for word in ["in", "NIN", "and", "or", "not", "true", "false", "null", "undefined"] {
            let quoted = parse(&[&format!("[[{word}]].q + SUM([[{word}]].q)")], None, true);
            assert_eq!(quoted.expect(word).needs()[0].input, word);
            for text in [format!("1 + {word}.q"), format!("SUM({word}.q)")] {
                let (_, problem) = parse(&[&text], None, true).expect_err(word);
                assert!(problem.contains(&format!("write [[{word}]]")), "{text}: {problem}");
            }
        }
    }

    /// `null` stands for a missing value.
    fn values(list: &str) -> Vec<Option<Value>> {
        let Some(Value::Array(items)) = object(&format!("{{a:{list}}}")).remove("a") else {
            panic!("{list}")
        };
        items.into_iter().map(|item| (item != Value::Null).then_some(item)).collect()
    }

    #[test]
    fn a_flat_sample_gives_the_same_results_as_a_parsed_one() {
        let formulas = of_device(&[
            "f1 - -f1",
            "[[a-b]] + n",
            "on",
            "off",
            "t",
            "none",
            "MIN(n, 9) + MAX(1, 2, 3)",
            "ARRAY_CONTAINS([1, 4], n)",
        ]);
        let parsed = Value::Object(object("{a-b:3,n:4,on:true,off:false,t:warm}"));
        let flat = [
            ("a-b", "3"),
            ("n", "9"),
            ("n", "4"),
            ("on", "true"),
            ("off", "false"),
            ("t", "\"warm\""),
        ];
        for sample in [Sent::Parsed(&parsed), Sent::Flat(&flat)] {
            let results: Vec<_> =
                formulas.of_sample(sample, &[]).into_iter().map(value_of).collect();
            assert_eq!(results, values("[14,7,true,false,warm,null,7,true]"), "{sample:?}");
            assert!(sample.has("on") && !sample.has("none"), "{sample:?}");
        }
    }

    #[test]
    fn a_formula_reads_tags_and_has_a_gap_without_them() {
        let texts = [
            "t + tags.offset",
            "tags.at.floor * $twin.tags.offset",
            "tags.no",
            "tags.at",
            "$body.tags.offset",
        ];
        let formulas = of_device(&texts);
        let tags = formulas.tags_in(&object("{offset:2,at:{floor:3},other:1}"));
        assert_eq!(tags, values("[2,3,null,null]"));
        let sample = Value::Object(object("{t:20,tags:{offset:9}}"));
        let results = formulas.of_sample(Sent::Parsed(&sample), &tags).into_iter().map(value_of);
        assert_eq!(results.collect::<Vec<_>>(), values("[22,6,null,null,9]"));

        let asset = parse(&["a.x + tags.offset"], None, true).expect("legal");
        assert_eq!((asset.needs().len(), asset.tags().len()), (1, 1));
        assert_eq!(asset.of_members(&[values("[5]")], &values("[2]")), values("[7]"));
    }

    #[test]
    fn a_text_in_a_tag_is_a_problem_only_if_a_formula_calculates_with_it() {
        for (formula, tag, is_problem) in [
            ("tags.a - t", "4,2", true),
            ("ABS(t * 2 + tags.a)", "4,2", true),
            ("-tags.a", "4,2", true),
            ("tags.a - t", "4.2", false),
            ("t + IF(tags.a = 'x', 1, LENGTH(tags.a))", "4,2", false),
        ] {
            let found = of_device(&[formula]).mistyped_tag(&[Some(Value::Text(tag.to_owned()))]);
            assert_eq!(found.is_some(), is_problem, "{formula} with {tag}");
        }
    }

    #[test]
    fn a_result_is_no_minus_zero_and_no_text_over_128_characters() {
        let result = |text: &str| of_device(&[text]).of_sample(Sent::Flat(&[]), &[]).remove(0);
        assert_eq!(result("-0").as_number().map(f64::to_bits), Some(0));
        for letter in ["a", "é"] {
            let text = letter.repeat(128);
            assert_eq!(result(&format!("'{text}'")).as_text(), Some(&*text));
            assert_eq!(result(&format!("'{text}a'")), Datum::Undefined);
        }
    }

    #[test]
    fn formulas_tell_their_names_their_texts_and_whether_they_read_a_time() {
        let formulas = of_device(&["a", "b"]);
        assert!(formulas.names().eq(["f0", "f1"]));
        assert_eq!((formulas.names_json(), formulas.written().len()), (r#"["f0","f1"]"#, 2));
        assert_eq!(["f1", "a"].map(|name| formulas.text_of(name)), [Some("b"), None]);
        assert!(!formulas.reads_time() && of_device(&["a", "ts + 1"]).reads_time());
        let chain = of_device(&["f2 + 1", "b", "$body.a * 2"]);
        assert_eq!(["a", "f2", "c"].map(|it| chain.results_of(it).join(" ")), ["f0 f2", "f0", ""]);
        assert_eq!(formulas, of_device(&["a", "b"]));
        assert_ne!(formulas, of_device(&["a", "c"]));
    }

    #[test]
    fn an_asset_needs_each_reading_of_an_input_once() {
        let texts = ["a.x + SUM(a.x) + SUM(a.x) + MAX(a.x)", "AVG(a.y)", "b.x", "f1 + 1"];
        let formulas = parse(&texts, None, true).expect("legal");
        let shown =
            |it: &Need| format!("{}.{} {} {:?}", it.input, it.reading, it.is_single, it.aggregates);
        let needs: Vec<_> = formulas.needs().iter().map(shown).collect();
        assert_eq!(needs, ["a.x true [Sum, Max]", "a.y false [Avg]", "b.x true []"]);
        assert_eq!(formulas.dependents(&[false, true, false]), [false, true, false, true]);
        let members = ["[2]", "[3,7]", "[1,2]"].map(values);
        assert_eq!(formulas.of_members(&members, &[]), values("[8,5,null,6]"));
    }

    #[test]
    fn an_aggregate_is_a_gap_if_too_few_members_have_a_number() {
        let texts = ["SUM(a.x)", "AVG(a.x)", "MIN(a.x)", "MAX(a.x)", "COUNT(a.x)"];
        for (at_least, members, expected) in [
            (None, "[3,4,8]", "[15,5,3,8,3]"),
            (None, "[3,4,8,null]", "[null,null,null,null,3]"),
            (Some(75), "[3,4,8,warm]", "[15,5,3,8,4]"),
            (Some(76), "[3,4,8,warm]", "[null,null,null,null,4]"),
            (None, "[]", "[null,null,null,null,0]"),
        ] {
            let formulas = parse(&texts, at_least, true).expect("legal");
            assert_eq!(formulas.of_members(&[values(members)], &[]), values(expected), "{members}");
        }
    }

    #[test]
    fn a_wrong_formula_is_refused_with_its_place() {
        for (text, is_of_asset, problem) in [
            ("1 + long-4", false, "character 5: put spaces around a minus"),
            ("a-b", false, "put spaces around a minus"),
            ("SUM(a.x)", false, "only an asset has aggregates"),
            ("f0.x", false, "f0 is computed"),
            ("f1 + 1", false, "a cycle among f1"),
            ("a", true, "such as a.power"),
            ("MIN(1)", true, "write MIN(INPUT.reading)"),
            ("SUM(1, 2)", true, "write SUM(INPUT.reading)"),
            ("SUM(MAX(a.x))", true, "write SUM(INPUT.reading)"),
        ] {
            let (place, found) = parse(&["1", text], None, is_of_asset).expect_err(text);
            assert!(place == 1 && found.contains(problem), "{text}: {found}");
        }
        let (_, problem) = parse(&["a.x"], Some(50), true).expect_err("no aggregate");
        assert!(problem.contains("remove atLeast"), "{problem}");
    }
}
