//! Chooses among the overloads of a function or operator (PostgreSQL: sections 10.2 and 10.3).

use std::sync::Arc;

use super::overloads;
use super::registry::{Function, Instance, Kind, is_operator, signature};
use crate::catalog::Catalog;
use crate::error::{Error, Result, UNKNOWN_FUNCTION};
use crate::values::{Category, Context, Type};

/// Replacements for functions of other databases, and for those of PostgreSQL that are missing here.
const REPLACEMENTS: [(&[&str], &str); 10] = [
    (
        &["median", "approx_median", "approx_percentile_cont"],
        "percentile_cont(0.5) WITHIN GROUP (ORDER BY value)",
    ),
    (&["ifnull", "nvl", "isnull"], "coalesce"),
    (&["strftime", "date_format"], "to_char"),
    (&["from_unixtime"], "to_timestamp"),
    (&["getdate", "current_time"], "now()"),
    (&["clock_timestamp"], "statement_timestamp()"),
    (&["regexp_matches"], "regexp_match for the first match, or regexp_split_to_table"),
    (
        &["jsonb_to_record", "jsonb_to_recordset", "json_to_record", "json_to_recordset"],
        "jsonb_array_elements and ->>",
    ),
    (&["to_number"], "a cast: text::numeric"),
    (
        &["@?", "@@", "jsonb_path_query", "jsonb_path_query_first", "jsonb_path_exists"],
        "->, #> or @>",
    ),
];

type Candidate = (&'static Function, Vec<Type>);

/// Chooses the overload for arguments of these types, as PostgreSQL does.
pub(crate) fn resolve(
    name: &str,
    arguments: &[Type],
    context: &Arc<Context>,
    catalog: &Catalog,
) -> Result<Instance> {
    let overloads = for_jsonb(name, arguments).unwrap_or_else(|| overloads(name));
    let accepting = |function: &'static Function| Some((function, function.accepting(arguments)?));
    let mut candidates: Vec<Candidate> = overloads.iter().filter_map(accepting).collect();
    narrow(&mut candidates, arguments, is_operator(name));
    let (function, parameters) = match &candidates[..] {
        [] => return Err(unknown(name, arguments, overloads)),
        [only] => only,
        _ => {
            let text = format!("{} is not unique: cast its arguments", signature(name, arguments));
            return Err(Error::new("42725", text));
        }
    };
    let pairs = || arguments.iter().copied().zip(parameters.iter().copied());
    let elements = pairs().filter_map(|pair| match pair {
        (argument, Type::Element) | (Type::Array(&argument), Type::ELEMENTS) => Some(argument),
        _ => None,
    });
    let element = Type::common(elements).map_err(|_| unknown(name, arguments, overloads))?;
    let concrete = |pair| match pair {
        (Type::Unknown, Type::Any) => Type::Text,
        (argument, Type::Any) => argument,
        (_, Type::Element) => element,
        (_, Type::ELEMENTS) => element.array().unwrap_or(element),
        (_, parameter) => parameter,
    };
    let (types, result) =
        (pairs().map(concrete).collect(), concrete((Type::Unknown, function.result)));
    let instance = Instance {
        function,
        types,
        result,
        context: Arc::clone(context),
        catalog: catalog.clone(),
    };
    if function.kind == Kind::Missing {
        instance.call(&[])?;
    }
    Ok(instance)
}

/// A function that reads `json` also reads `jsonb`, because a statement does not show which of them `body->'a'` returns.
fn for_jsonb(name: &str, arguments: &[Type]) -> Option<&'static [Function]> {
    let rest = name.strip_prefix("json_")?;
    let reads_json = overloads(name).first()?.parameters.starts_with(&[Type::Json]);
    (reads_json && arguments.starts_with(&[Type::Jsonb]))
        .then(|| overloads(&format!("jsonb_{rest}")))
}

impl Function {
    /// The parameter for each argument. `None` if the function does not accept them.
    fn accepting(&self, arguments: &[Type]) -> Option<Vec<Type>> {
        let mut parameters = self.parameters.clone();
        if self.is_variadic && arguments.len() > parameters.len() {
            parameters.resize(arguments.len(), *parameters.last()?);
        }
        let mut pairs = arguments.iter().zip(&parameters);
        let fits =
            arguments.len() == parameters.len() && pairs.all(|(from, to)| from.coerces_to(*to));
        fits.then_some(parameters)
    }
}

/// Removes all but the best candidates.
fn narrow(candidates: &mut Vec<Candidate>, arguments: &[Type], is_operator: bool) {
    let mut keep_best = |score: &dyn Fn(&[Type]) -> usize| {
        let best = candidates.iter().map(|(_, parameters)| score(parameters)).max();
        candidates.retain(|(_, parameters)| Some(score(parameters)) == best);
    };
    let count = |parameters: &[Type], matches: fn(Type, Type) -> bool| {
        arguments.iter().zip(parameters).filter(|(from, to)| matches(**from, **to)).count()
    };
    if let (true, [Type::Unknown, other] | [other, Type::Unknown]) = (is_operator, arguments) {
        keep_best(&|parameters| usize::from(parameters == [*other, *other]));
    }
    keep_best(&|parameters| count(parameters, |from, to| from == to));
    keep_best(&|parameters| {
        count(parameters, |from, to| {
            from == to || to.is_preferred() && to.category() == from.category()
        })
    });
    let unknown = || (0..arguments.len()).filter(|place| arguments[*place] == Type::Unknown);
    // A literal is a string if possible. Otherwise all candidates must agree on its category.
    let category = |place: usize| {
        let mut all = candidates.iter().map(|(_, parameters)| parameters[place].category());
        let first = all.clone().next()?;
        let string = all.clone().find(|category| *category == Category::String);
        Some((place, string.or_else(|| all.all(|other| other == first).then_some(first))?))
    };
    for (place, category) in unknown().map(category).collect::<Option<Vec<_>>>().unwrap_or_default()
    {
        let score = |of: Type| (of.category() == category, of.is_preferred());
        let best = candidates.iter().map(|(_, parameters)| score(parameters[place])).max();
        candidates.retain(|(_, parameters)| Some(score(parameters[place])) == best);
    }
    let mut known = arguments.iter().filter(|argument| **argument != Type::Unknown);
    if let Some(first) = known.next().filter(|first| known.all(|other| other == *first)) {
        let fits = |(_, parameters): &Candidate| parameters.iter().all(|to| first.coerces_to(*to));
        if candidates.iter().any(fits) {
            candidates.retain(fits);
        }
    }
}

fn unknown(name: &str, arguments: &[Type], overloads: &[Function]) -> Error {
    let replacement = REPLACEMENTS.iter().find(|(names, _)| names.contains(&name));
    let offered = overloads.iter().filter(|function| function.kind != Kind::Missing);
    let offered = offered.filter(|function| function.parameters.len() == arguments.len());
    let offered: Vec<_> = offered.map(|function| signature(name, &function.parameters)).collect();
    let advice = match (replacement, &offered[..]) {
        (Some((_, replacement)), _) => format!("write {replacement}"),
        (_, [] | [_, _, _, _, _, ..]) if !overloads.is_empty() => {
            format!(
                "cast its arguments. SELECT * FROM drover_functions() WHERE name = '{name}' lists their types"
            )
        }
        _ if arguments.iter().any(|of| of.element().is_some()) && !overloads.is_empty() => {
            format!("only these exist: {}", offered.join(", "))
        }
        (_, []) => "SELECT * FROM drover_functions() lists those that are offered".to_owned(),
        _ => format!("cast its arguments for {}", offered.join(" or ")),
    };
    Error::new(UNKNOWN_FUNCTION, format!("{} does not exist: {advice}", signature(name, arguments)))
}
