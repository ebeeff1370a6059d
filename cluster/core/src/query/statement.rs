//! `SELECT` over devices and modules (Azure IoT Hub: query language).

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::budget::OverBudget;
use super::fleet::{Attribute, Row};
use super::parser::Parser;
use super::path::Path;
use super::{Expression, Name, ParseError, Scope, Segment};
use crate::document::{Object, Value};
use crate::json::{render_object, render_value};
use crate::named::named;

/// A device or module that a query looks at: as it is, or as it was.
pub trait Selectable: Scope<Attribute> {
    fn is_module(&self) -> bool;
    fn is_asset(&self) -> bool {
        false
    }
    /// `None`: it is undefined.
    fn column(&self, attribute: &Attribute) -> Option<Value>;
    /// Its row of `SELECT *`.
    fn whole(&self) -> Object;
}

impl Selectable for Row<'_> {
    fn is_asset(&self) -> bool {
        self.device.asset.is_some()
    }

    fn is_module(&self) -> bool {
        self.device.id.is_module()
    }

    fn column(&self, attribute: &Attribute) -> Option<Value> {
        self.value(attribute)
    }

    fn whole(&self) -> Object {
        self.document()
    }
}

#[derive(Debug)]
pub struct Query {
    /// At most this many rows, over all pages.
    pub top: Option<u64>,
    pub select: Select,
    pub collection: Collection,
    pub condition: Expression<Attribute>,
    pub group_by: Vec<Attribute>,
    /// The caller sets it: no statement does.
    pub assets: AssetUse,
}

/// When a query finds assets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum AssetUse {
    /// Only if the condition names `isAsset`. For work on devices, such as jobs, and for Azure's API.
    #[n(0)]
    IfNamed,
    /// If the condition has any name. For views: one of all devices would count an asset's members twice.
    #[n(1)]
    IfFiltered,
    #[n(2)]
    Always,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Select {
    /// `*`: whole twins.
    Documents,
    Items(Vec<Item>),
}

/// A column of the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub column: Column,
    /// The alias, or the last part of the attribute's name.
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Column {
    Attribute(Attribute),
    Count,
    Aggregate(Aggregate, Attribute),
}

/// A function over the numbers of a group. Other values are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregate {
    Average,
    Sum,
    Least,
    Greatest,
}

named! {
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Collection {
        Devices = "devices",
        Modules = "devices.modules",
    }
}

const KEYWORDS: &[&str] = &["SELECT", "FROM", "WHERE", "GROUP", "BY", "AS", "TOP"];

/// Columns, and names after `GROUP BY`.
const NAMES_MAX: usize = 64;
/// How many of these names may contain the same part of a twin. Each one copies it.
const COPIES_MAX: usize = 4;

/// A column as it is written, before `FROM` says what its name refers to.
struct Written {
    at: usize,
    function: Function,
    path: Option<Path>,
    alias: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Function {
    None,
    Count,
    Of(Aggregate, &'static str),
}

impl Query {
    /// Parses a statement. A text that does not begin with `SELECT` is an error that shows how one looks.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let mut parser = Parser::new(text)?;
        if !parser.word("SELECT") {
            let example = "SELECT deviceId FROM devices WHERE tags.site = 'north'";
            return parser.wrong(format!("a query looks like this: {example}"));
        }
        let top = if parser.word("TOP") { Some(count(&mut parser)?) } else { None };
        let at = parser.at();
        let written = if parser.symbol("*") { None } else { Some(columns(&mut parser)?) };
        if !parser.word("FROM") {
            return parser.expected("FROM devices");
        }
        let source = Source::parse(&mut parser)?;
        let collection = source.collection()?;
        let resolve = |path: &Path| Attribute::resolve(source.stripped(&path.segments));
        let condition = if parser.word("WHERE") {
            parser.expression()?.resolved(&resolve)?
        } else {
            Expression::Literal(Value::Bool(true))
        };
        let resolved =
            |path: &Path| resolve(path).map_err(|problem| ParseError { at: path.at, problem });
        let mut group_by = Vec::new();
        let is_grouped = parser.word("GROUP");
        if is_grouped && !parser.word("BY") {
            return parser.expected("BY");
        }
        while is_grouped && (group_by.is_empty() || parser.symbol(",")) {
            check_count(group_by.len(), &mut parser)?;
            group_by.push(resolved(&parser.path(KEYWORDS)?)?);
        }
        parser.end()?;
        check_copies(&group_by.iter().collect::<Vec<_>>(), at)?;
        let select = match written {
            None if is_grouped => {
                return Err(ParseError {
                    at,
                    problem: "name the columns of groups, not *".to_owned(),
                });
            }
            None => Select::Documents,
            Some(written) => Select::Items(items(written, &group_by, resolved)?),
        };
        Ok(Self { top, select, collection, condition, group_by, assets: AssetUse::IfNamed })
    }

    /// The statement that counts the devices which a statement finds.
    pub fn counting(text: &str) -> Result<String, ParseError> {
        let query = Self::parse(text)?;
        let mut parser = Parser::new(text)?;
        if query.top.is_some() || !query.group_by.is_empty() {
            return parser.wrong("its devices are counted: use neither TOP nor GROUP BY");
        }
        if parser.word("SELECT") && !parser.symbol("*") {
            columns(&mut parser)?;
        }
        let from: String = text.chars().skip(parser.at() - 1).collect();
        let counting = format!("SELECT COUNT() {from}");
        // It may have become too long.
        Self::parse(&counting).map(|_| counting)
    }

    /// Whether rows of the result are groups of devices.
    pub fn aggregates(&self) -> bool {
        let is_aggregate = |item: &Item| !matches!(item.column, Column::Attribute(_));
        let items = if let Select::Items(items) = &self.select { &items[..] } else { &[] };
        !self.group_by.is_empty() || items.iter().any(is_aggregate)
    }

    /// The names of the columns. None for `*`.
    pub fn columns(&self) -> Vec<String> {
        let Select::Items(items) = &self.select else { return Vec::new() };
        items.iter().map(|item| item.name.clone()).collect()
    }

    /// Whether the result has a row for this device or module.
    pub fn takes(&self, row: &impl Selectable) -> Result<bool, OverBudget> {
        Ok(row.is_module() == (self.collection == Collection::Modules)
            && (!row.is_asset() || self.finds_assets())
            && self.condition.holds(row)?)
    }

    fn finds_assets(&self) -> bool {
        match self.assets {
            AssetUse::IfNamed => self.condition.names(&Attribute::is_asset),
            AssetUse::IfFiltered => self.condition.names(&|_| true),
            AssetUse::Always => true,
        }
    }

    /// Whether the condition asks for the last activity, which costs a look into the stream.
    pub fn selects_by_activity(&self) -> bool {
        self.condition.names(&Attribute::is_activity)
    }

    /// Whether the rows show the time of the last activity.
    pub fn shows_activity(&self) -> bool {
        let Select::Items(items) = &self.select else { return true };
        let attribute = |item: &Item| match &item.column {
            Column::Attribute(attribute) | Column::Aggregate(_, attribute) => {
                attribute.is_activity_time()
            }
            Column::Count => false,
        };
        items.iter().any(attribute) || self.group_by.iter().any(Attribute::is_activity_time)
    }

    /// The row of a query that does not aggregate, as JSON. Values that are not there are left out.
    pub fn project(&self, row: &impl Selectable) -> String {
        let Select::Items(items) = &self.select else { return render_object(&row.whole()) };
        // A value takes far more memory than its text, so only one exists at a time.
        let members = items.iter().filter_map(|item| {
            let value = render_value(&row.column(item.attribute()?)?);
            let name = render_value(&Value::Text(item.name.clone()));
            Some((&item.name, format!("{name}:{value}")))
        });
        let sorted: BTreeMap<_, _> = members.collect();
        format!("{{{}}}", sorted.into_values().collect::<Vec<_>>().join(","))
    }
}

impl Item {
    /// `None`: it is an aggregate.
    fn attribute(&self) -> Option<&Attribute> {
        if let Column::Attribute(attribute) = &self.column { Some(attribute) } else { None }
    }
}

fn check_copies(names: &[&Attribute], at: usize) -> Result<(), ParseError> {
    let copies = |part: &Attribute| names.iter().filter(|name| name.contains(part)).count();
    if names.iter().any(|name| name.is_of_twin() && copies(name) > COPIES_MAX) {
        let problem = format!("name each part of the twin at most {COPIES_MAX} times");
        return Err(ParseError { at, problem });
    }
    Ok(())
}

fn count(parser: &mut Parser<'_>) -> Result<u64, ParseError> {
    let at = parser.at();
    let Expression::Literal(Value::Integer(count)) = parser.number()? else {
        return Err(ParseError { at, problem: "TOP takes a whole number".to_owned() });
    };
    Ok(count.try_into().unwrap_or_default())
}

fn check_count(count: usize, parser: &mut Parser<'_>) -> Result<(), ParseError> {
    if count < NAMES_MAX { Ok(()) } else { parser.wrong(format!("use at most {NAMES_MAX} names")) }
}

fn columns(parser: &mut Parser<'_>) -> Result<Vec<Written>, ParseError> {
    let mut columns = Vec::new();
    while columns.is_empty() || parser.symbol(",") {
        check_count(columns.len(), parser)?;
        let at = parser.at();
        let Some(name) = parser.name(KEYWORDS) else {
            return parser.expected("* or the name of a column");
        };
        let (function, path) = if parser.symbol("(") {
            let function = aggregate(name).ok_or_else(|| {
                let problem = format!("{name} is not for columns: use COUNT, AVG, SUM, MIN or MAX");
                ParseError { at, problem }
            })?;
            let path = match function {
                Function::Count => {
                    parser.symbol("*");
                    None
                }
                Function::None | Function::Of(..) => Some(parser.path(KEYWORDS)?),
            };
            parser.require(")")?;
            (function, path)
        } else {
            (Function::None, Some(parser.path_after(name, at)?))
        };
        let is_named = parser.word("AS");
        let alias = parser.name(KEYWORDS).map(str::to_owned);
        if is_named && alias.is_none() {
            return parser.expected("a name");
        }
        columns.push(Written { at, function, path, alias });
    }
    Ok(columns)
}

fn aggregate(name: &str) -> Option<Function> {
    Some(match name.to_ascii_uppercase().as_str() {
        "COUNT" => Function::Count,
        "AVG" => Function::Of(Aggregate::Average, "avg"),
        "SUM" => Function::Of(Aggregate::Sum, "sum"),
        "MIN" => Function::Of(Aggregate::Least, "min"),
        "MAX" => Function::Of(Aggregate::Greatest, "max"),
        _ => return None,
    })
}

fn items(
    written: Vec<Written>,
    group_by: &[Attribute],
    resolved: impl Fn(&Path) -> Result<Attribute, ParseError>,
) -> Result<Vec<Item>, ParseError> {
    let is_aggregate = |written: &Written| written.function != Function::None;
    let aggregates = !group_by.is_empty() || written.iter().any(is_aggregate);
    let start = written.first().map_or(1, |first| first.at);
    let mut items: Vec<Item> = Vec::with_capacity(written.len());
    for Written { at, function, path, alias } in written {
        let attribute = path.as_ref().map(&resolved).transpose()?;
        let (column, name) = match (function, attribute) {
            (Function::Of(aggregate, name), Some(attribute)) => {
                (Column::Aggregate(aggregate, attribute), name.to_owned())
            }
            (Function::None, Some(attribute)) => {
                if aggregates && !group_by.contains(&attribute) {
                    let problem =
                        "a column beside COUNT, AVG, SUM, MIN or MAX must stand in GROUP BY";
                    return Err(ParseError { at, problem: problem.to_owned() });
                }
                let name = attribute.name();
                (Column::Attribute(attribute), name)
            }
            (_, None) | (Function::Count, _) => (Column::Count, "count".to_owned()),
        };
        let name = alias.unwrap_or(name);
        if items.iter().any(|item| item.name == name) {
            let problem =
                format!("two columns are named {name}: give this one another name with AS");
            return Err(ParseError { at, problem });
        }
        items.push(Item { column, name });
    }
    check_copies(&items.iter().filter_map(Item::attribute).collect::<Vec<_>>(), start)?;
    Ok(items)
}

/// The part of a query after `FROM`.
pub(super) struct Source {
    /// In lower case.
    pub(super) name: String,
    at: usize,
    /// Prefixes that names of columns may have.
    prefixes: Vec<Vec<Segment>>,
}

impl Source {
    pub(super) fn parse(parser: &mut Parser<'_>) -> Result<Self, ParseError> {
        let path = parser.path(KEYWORDS)?;
        let names: Vec<_> = path.segments.iter().filter_map(Segment::member).collect();
        let name = names.join(".").to_ascii_lowercase();
        let is_named = parser.word("AS");
        let alias = parser.name(KEYWORDS);
        if is_named && alias.is_none() {
            return parser.expected("a name");
        }
        let alias = alias.map(|alias| vec![Segment::Member(alias.to_owned())]);
        // `az iot` has listed modules with `FROM devices.modules WHERE devices.deviceId = …`.
        let parent = path.segments.first().cloned().map(|first| vec![first]);
        let prefixes = [path.segments].into_iter().chain(alias).chain(parent).collect();
        Ok(Self { name, at: path.at, prefixes })
    }

    fn collection(&self) -> Result<Collection, ParseError> {
        let problem = match self.name.as_str() {
            "devices" => return Ok(Collection::Devices),
            "devices.modules" => return Ok(Collection::Modules),
            "devices.jobs" => {
                "devices.jobs takes only a plain query: SELECT * FROM devices.jobs WHERE …"
                    .to_owned()
            }
            name => format!("there is no {name}: use devices, devices.modules or devices.jobs"),
        };
        Err(ParseError { at: self.at, problem })
    }

    /// A path without the name of the collection in front.
    pub(super) fn stripped<'a>(&self, path: &'a [Segment]) -> &'a [Segment] {
        let is_same = |(one, other): (&Segment, &Segment)| {
            let names = one.member().zip(other.member());
            names.is_some_and(|(one, other)| one.eq_ignore_ascii_case(other))
        };
        let is_prefix = |prefix: &&Vec<Segment>| {
            path.len() > prefix.len() && path.iter().zip(&***prefix).all(is_same)
        };
        self.prefixes.iter().find(is_prefix).map_or(path, |prefix| &path[prefix.len()..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::Device;
    use crate::ids::{DeviceId, Etag, GenerationId, LogTime};
    use crate::past::PastRow;
    use crate::testing::{object, spec};
    use crate::twin::Twin;

    fn query(text: &str) -> Query {
        Query::parse(text).unwrap_or_else(|wrong| panic!("{text}: {wrong}"))
    }

    #[test]
    fn columns_are_named_by_their_alias_or_their_last_part() {
        for (text, expected) in [
            ("SELECT deviceId, tags.site FROM devices", "deviceId site"),
            (
                "select properties.reported.fw AS f, COUNT() n from devices d group by d.properties.reported.fw",
                "f n",
            ),
            ("SELECT deviceScope, parentScopes FROM devices", "deviceScope parentScopes"),
            ("SELECT COUNT(*), AVG(tags.a), MIN(tags.a) FROM devices", "count avg min"),
            ("SELECT Devices.modules.ModuleID FROM devices.Modules", "moduleId"),
            ("SELECT properties.desired, properties.reported r FROM devices", "desired r"),
            ("SELECT TOP 3 d.tags.list[0] FROM devices AS d WHERE d.tags.x = 1", "list"),
        ] {
            assert_eq!(query(text).columns().join(" "), expected, "{text}");
        }
    }

    #[test]
    fn a_wrong_statement_is_refused_where_it_is_wrong() {
        for (text, at, problem) in [
            ("tags.site = 'a'", 1, "SELECT deviceId FROM devices WHERE"),
            ("SELECT FROM devices", 8, "* or the name of a column"),
            ("SELECT *", 9, "FROM devices"),
            ("SELECT * FROM messages", 15, "use devices, devices.modules or devices.jobs"),
            ("SELECT * FROM devices ORDER BY x", 29, "an operator or the end"),
            ("SELECT tags.a, COUNT() FROM devices", 8, "must stand in GROUP BY"),
            ("SELECT * FROM devices GROUP BY tags.a", 8, "name the columns"),
            ("SELECT TOP 3 * FROM devices GROUP BY tags.a", 14, "name the columns"),
            ("SELECT tags.a, properties.reported.a FROM devices", 16, "two columns are named a"),
            ("SELECT tags.x, tags a, tags b, tags c, tags d FROM devices", 8, "at most 4 times"),
            ("SELECT COUNT() FROM devices GROUP BY tags, tags, tags, tags, tags", 8, "4 times"),
            ("SELECT MEDIAN(tags.a) FROM devices", 8, "use COUNT, AVG"),
            ("SELECT deviceId AS FROM devices", 20, "a name should follow"),
            ("SELECT * FROM devices AS WHERE true", 26, "a name should follow"),
            ("SELECT d FROM devices d", 8, "there is no d:"),
            ("SELECT deviceId FROM devices GROUP BY status", 8, "must stand in GROUP BY"),
            ("SELECT COUNT() FROM devices, status", 28, "an operator or the end"),
            ("SELECT site FROM devices", 8, "there is no site"),
            ("SELECT TOP x deviceId FROM devices", 12, "x is no number"),
            ("SELECT * FROM devices GROUP tags.a", 29, "BY"),
        ] {
            let wrong = Query::parse(text).expect_err(text);
            assert!(wrong.at == at && wrong.problem.contains(problem), "{text}: {wrong}");
        }
    }

    #[test]
    fn a_statement_has_at_most_64_names_and_4_copies_of_a_part_of_the_twin() {
        for (name, most) in [("deviceId", 64), ("tags.a", 4)] {
            for count in [most, most + 1] {
                let columns: Vec<_> = (0..count).map(|n| format!("{name} c{n}")).collect();
                let keys = vec![name; count].join(",");
                for text in [
                    format!("SELECT {} FROM devices", columns.join(",")),
                    format!("SELECT COUNT() FROM devices GROUP BY {keys}"),
                ] {
                    assert_eq!(Query::parse(&text).is_ok(), count == most, "{text}");
                }
            }
        }
        assert_eq!(query("SELECT TOP 3 * FROM devices").top, Some(3));
    }

    #[test]
    fn a_statement_is_turned_into_one_that_counts_its_devices() {
        for columns in ["*", "tags.größe AS g, deviceId"] {
            let counting = Query::counting(&format!("select {columns} from devices where true"));
            assert_eq!(counting.as_deref(), Ok("SELECT COUNT() from devices where true"));
        }
        for text in ["SELECT TOP 1 * FROM devices", "SELECT status FROM devices GROUP BY status"] {
            let wrong = Query::counting(text).expect_err(text);
            assert!(wrong.problem.contains("neither TOP nor GROUP BY"), "{wrong}");
        }
    }

    #[test]
    fn a_statement_says_whether_it_aggregates_and_where_it_uses_the_last_activity() {
        for (text, expected) in [
            ("SELECT * FROM devices", (false, false, true)),
            ("SELECT deviceId FROM devices WHERE wasActive", (false, true, false)),
            ("SELECT deviceId, lastActivityTime FROM devices", (false, false, true)),
            ("SELECT COUNT() FROM devices", (true, false, false)),
            ("SELECT COUNT() FROM devices GROUP BY lastActivityTime", (true, false, true)),
            ("SELECT wasActive FROM devices GROUP BY wasActive", (true, false, false)),
        ] {
            let it = query(text);
            assert_eq!(
                (it.aggregates(), it.selects_by_activity(), it.shows_activity()),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn modules_and_assets_are_found_only_by_a_statement_that_asks_for_them() {
        let (id, at): (DeviceId, _) = ("pump".parse().expect("a legal id"), LogTime::new(1));
        let new = |id| Device::new(id, GenerationId::new(1), &spec(), 0, at);
        let module = new(id.module(&"m".parse().expect("a legal id")));
        let asset = Device { asset: Some(Box::default()), ..new(id.clone()) };
        let devices = [new(id), module, asset];
        let twin = Twin::new(Etag::new(1), &object("{a:1}"), &Object::new(), at).expect("legal");
        let rows = devices.each_ref().map(|device| Row { device, twin: &twin });
        for (from, expected) in [
            ("devices", [true, false, false]),
            ("devices.modules", [false, true, false]),
            ("devices WHERE isAsset", [false, false, true]),
            ("devices WHERE isAsset OR tags.a = 1", [true, false, true]),
        ] {
            let query = query(&format!("SELECT * FROM {from}"));
            assert_eq!(rows.map(|row| query.takes(&row)), expected.map(Ok), "{from}");
        }
        for (assets, condition, expected) in [
            (AssetUse::IfNamed, "tags.a = 1", [true, false, false]),
            (AssetUse::IfFiltered, "tags.a = 1", [true, false, true]),
            (AssetUse::IfFiltered, "tags.a = 1 AND NOT isAsset", [true, false, false]),
            (AssetUse::IfFiltered, "true", [true, false, false]),
            (AssetUse::Always, "true", [true, false, true]),
        ] {
            let query =
                Query { assets, ..query(&format!("SELECT * FROM devices WHERE {condition}")) };
            assert_eq!(
                rows.map(|row| query.takes(&row)),
                expected.map(Ok),
                "{assets:?} {condition}"
            );
        }
        let columns = query("SELECT tags.a AS z, tags.none, deviceId FROM devices");
        assert_eq!(columns.project(&rows[0]), r#"{"deviceId":"pump","z":1}"#);
        assert_eq!(columns.takes(&PastRow::unchanged(rows[0].document(), at)), Ok(true));
        assert_eq!(
            query("SELECT * FROM devices").project(&rows[0]),
            render_object(&rows[0].document())
        );
    }
}
