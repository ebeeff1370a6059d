//! A function or operator, a call of it, and the table in which each family registers its own.
//!
//! A name that begins with `#` and a letter is a helper of the binder, which statements cannot call.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Index;
use std::sync::Arc;

use super::buckets::{Grid, GridOf};
use crate::catalog::Catalog;
use crate::error::{Error, NOT_SUPPORTED, Result};
use crate::values::{Context, Datum, Type};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Scalar,
    /// May return a different value for each row.
    Volatile,
    /// Returns rows. The body returns them as an array.
    Set,
    /// The body gets an array for each argument, with an item for each row. The order of the rows does not matter.
    Aggregate,
    /// An aggregate that can be applied to its own results, so it needs to keep only one row.
    Fold,
    /// An aggregate whose result depends on the order of the rows.
    Collect,
    /// An aggregate with `WITHIN GROUP`. The body gets the direct arguments, an array of the values, and whether the order is descending.
    OrderedSet,
    /// PostgreSQL would choose this overload, and it is missing here. The body returns the error.
    Missing,
}

type Body = dyn Fn(&Call<'_>) -> Result<Datum> + Send + Sync;

pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) parameters: Vec<Type>,
    pub(crate) result: Type,
    pub(crate) kind: Kind,
    /// The last parameter can be repeated.
    pub(crate) is_variadic: bool,
    /// The body never sees NULL: a function returns NULL, and an aggregate skips the row.
    pub(crate) is_strict: bool,
    /// Its results describe Drover, so only some of them can be compared with PostgreSQL's.
    pub(crate) is_catalog: bool,
    /// Set if it returns the bucket of its second argument. Then a whole column can share one grid.
    pub(super) grid: Option<GridOf>,
    body: Box<Body>,
}

impl Function {
    pub(super) fn kind(&mut self, kind: Kind) -> &mut Self {
        self.kind = kind;
        self
    }

    pub(super) fn variadic(&mut self) -> &mut Self {
        self.is_variadic = true;
        self
    }

    pub(super) fn accepts_null(&mut self) -> &mut Self {
        self.is_strict = false;
        self
    }

    pub(crate) fn is_helper(&self) -> bool {
        self.name.strip_prefix('#').is_some_and(|rest| rest.starts_with(char::is_alphabetic))
    }
}

#[derive(Default)]
pub(super) struct Registry {
    pub(super) functions: BTreeMap<&'static str, Vec<Function>>,
    /// Whether the functions that are added now are about the catalog.
    pub(super) is_catalog: bool,
}

impl Registry {
    /// Adds a strict scalar function. Its result is checked against the range of its type.
    pub(super) fn add<R: Into<Datum>>(
        &mut self,
        name: &'static str,
        parameters: &[Type],
        result: Type,
        body: impl Fn(&Call<'_>) -> Result<R> + Send + Sync + 'static,
    ) -> &mut Function {
        self.insert(name, parameters, result, Box::new(move |call| body(call).map(Into::into)))
    }

    /// Keeps another overload from being chosen where PostgreSQL would choose this one.
    pub(super) fn missing(
        &mut self,
        name: &'static str,
        parameters: &[Type],
        advice: &'static str,
    ) {
        let refuse = move |call: &Call<'_>| {
            let text = format!("{} is not supported: {advice}", signature(name, call.types));
            Err(Error::new(NOT_SUPPORTED, text))
        };
        self.insert(name, parameters, Type::Text, Box::new(refuse)).kind(Kind::Missing);
    }

    fn insert(
        &mut self,
        name: &'static str,
        parameters: &[Type],
        result: Type,
        body: Box<Body>,
    ) -> &mut Function {
        let (parameters, kind) = (parameters.to_vec(), Kind::Scalar);
        let function = Function {
            name,
            parameters,
            result,
            kind,
            is_variadic: false,
            is_strict: true,
            is_catalog: self.is_catalog,
            grid: None,
            body,
        };
        self.functions.entry(name).or_default().push_mut(function)
    }
}

/// The arguments of one call. `call[0]` is the first.
pub(super) struct Call<'a> {
    pub(super) values: &'a [Datum],
    pub(super) types: &'a [Type],
    pub(super) result: Type,
    pub(super) context: &'a Context,
    pub(super) catalog: &'a Catalog,
}

impl Index<usize> for Call<'_> {
    type Output = Datum;

    fn index(&self, place: usize) -> &Datum {
        &self.values[place]
    }
}

impl Call<'_> {
    /// An argument that only some overloads have.
    pub(super) fn get(&self, place: usize) -> Option<&Datum> {
        self.values.get(place)
    }

    /// The text of an argument of any type.
    pub(super) fn format(&self, place: usize) -> Result<String> {
        self.types[place].format(&self[place], self.context)
    }
}

/// A function with the types of one call.
#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) function: &'static Function,
    /// The types to which the arguments must be cast.
    pub(crate) types: Vec<Type>,
    pub(crate) result: Type,
    pub(super) context: Arc<Context>,
    pub(super) catalog: Catalog,
}

impl Instance {
    /// The type of the value that [`Instance::call`] returns.
    pub(crate) fn value_type(&self) -> Type {
        self.result.array().filter(|_| self.function.kind == Kind::Set).unwrap_or(self.result)
    }

    pub(crate) fn call(&self, values: &[Datum]) -> Result<Datum> {
        if self.function.is_strict && values.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        self.result.fit((self.function.body)(&self.with(values))?)
    }

    /// The grid of a function that returns buckets. The second value is ignored.
    pub(crate) fn grid(&self, values: &[Datum]) -> Result<Option<Grid>> {
        self.function.grid.map_or(Ok(None), |grid| grid(&self.with(values)))
    }

    fn with<'a>(&'a self, values: &'a [Datum]) -> Call<'a> {
        let Self { types, context, catalog, .. } = self;
        Call { values, types, result: self.result, context, catalog }
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&signature(self.function.name, &self.types))
    }
}

/// All instances of a statement have the same context.
impl PartialEq for Instance {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.function, other.function)
            && (&self.types, self.result) == (&other.types, other.result)
    }
}

impl Eq for Instance {}

impl Hash for Instance {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.function.name, &self.types, self.result).hash(state);
    }
}

pub(super) fn is_operator(name: &str) -> bool {
    !name.contains(char::is_alphabetic)
}

pub(super) fn signature(name: &str, types: &[Type]) -> String {
    let types: Vec<_> = types.iter().map(Type::to_string).collect();
    match &types[..] {
        [left, right] if is_operator(name) => format!("operator {left} {name} {right}"),
        [operand] if is_operator(name) => format!("operator {name} {operand}"),
        _ => format!("function {name}({})", types.join(", ")),
    }
}
