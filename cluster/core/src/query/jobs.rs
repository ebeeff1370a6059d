//! `SELECT * FROM devices.jobs`: one row for each job and device (Azure IoT Hub: query language).

use super::budget::OverBudget;
use super::expression::Comparison;
use super::parser::Parser;
use super::path::Path;
use super::statement::Source;
use super::{Datum, Expression, Name, ParseError, Scope, Segment};
use crate::document::{Object, Value};
use crate::documents::parse_time;
use crate::ids::DeviceId;

/// Members that are the same in all rows of a job.
const OF_THE_JOB: [&str; 3] = ["jobId", "jobType", "createdDateTimeUtc"];
const OF_THE_DEVICE: [&str; 8] = [
    "deviceId",
    "moduleId",
    "status",
    "startTimeUtc",
    "endTimeUtc",
    "lastUpdatedDateTimeUtc",
    "outcome",
    "error",
];

#[derive(Debug)]
pub struct JobQuery {
    /// All of them have to hold.
    conditions: Vec<Expression<Member>>,
}

/// A name in the condition, such as `error.code`.
#[derive(Debug)]
struct Member {
    root: &'static str,
    path: Vec<Segment>,
}

impl JobQuery {
    /// `None`: the text does not begin with `SELECT * FROM devices.jobs`.
    pub fn parse(text: &str) -> Option<Result<Self, ParseError>> {
        let mut parser = Parser::new(text).ok()?;
        let begins = parser.word("SELECT") && parser.symbol("*") && parser.word("FROM");
        let source = Source::parse(&mut parser).ok()?;
        (begins && source.name == "devices.jobs").then(|| Self::rest(&mut parser, &source))
    }

    fn rest(parser: &mut Parser<'_>, source: &Source) -> Result<Self, ParseError> {
        let mut conditions = Vec::new();
        if parser.word("WHERE") {
            let resolve = |path: &Path| Member::resolve(source.stripped(&path.segments));
            let whole = parser.expression()?.resolved(&resolve)?;
            conditions = if let Expression::All(parts) = whole { parts } else { vec![whole] };
        }
        parser.end()?;
        Ok(Self { conditions })
    }

    /// Whether any row of a job can match. `job` has the members that all its rows share.
    pub fn may_take(&self, job: &Object) -> bool {
        let is_of_device = |member: &Member| OF_THE_DEVICE.contains(&member.root);
        self.conditions.iter().all(|part| part.names(&is_of_device) || part.holds(job) != Ok(false))
    }

    pub fn takes(&self, row: &Object) -> Result<bool, OverBudget> {
        // The parts share one budget.
        Expression::all_hold(&self.conditions, row)
    }

    /// The device, if the condition has `deviceId = '…'`.
    pub fn device(&self) -> Option<DeviceId> {
        self.conditions.iter().find_map(|part| {
            let Expression::Compare(sides) = part else { return None };
            match &**sides {
                (
                    Expression::Name(name),
                    Comparison::Equal,
                    Expression::Literal(Value::Text(id)),
                ) if name.root == "deviceId" => id.parse().ok(),
                _ => None,
            }
        })
    }
}

impl Name for Member {
    fn resolve(path: &[Segment]) -> Result<Self, String> {
        let first = path.first().and_then(Segment::member).unwrap_or_default();
        let names = [&OF_THE_JOB[..], &OF_THE_DEVICE].concat();
        let Some(&root) = names.iter().find(|name| name.eq_ignore_ascii_case(first)) else {
            return Err(format!("there is no {first}: use {}", names.join(", ")));
        };
        Ok(Self { root, path: [&[Segment::Member(root.to_owned())], &path[1..]].concat() })
    }
}

impl Scope<Member> for Object {
    fn get<'a>(&'a self, member: &'a Member) -> Datum<'a> {
        match Segment::find(self, &member.path) {
            Some(Value::Text(time)) if member.root.ends_with("Utc") => {
                parse_time(time).map_or(Datum::Undefined, Datum::Time)
            }
            Some(value) => value.into(),
            None => Datum::Undefined,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    fn query(condition: &str) -> JobQuery {
        let text = format!("select * from devices.jobs where {condition}");
        JobQuery::parse(&text).expect("of jobs").expect("legal")
    }

    #[test]
    fn jobs_and_devices_are_skipped_only_if_none_of_their_rows_can_match() {
        let both = query("devices.jobs.jobId = 'a' AND deviceid = 'pump' AND IS_DEFINED(error)");
        assert!(both.may_take(&object("{jobId:a}")) && !both.may_take(&object("{jobId:b}")));
        assert_eq!(both.device(), "pump".parse().ok());
        assert_eq!(both.takes(&object("{jobId:a,deviceId:pump,error:{}}")), Ok(true));
        assert_eq!(both.takes(&object("{jobId:a,deviceId:pump}")), Ok(false));
        let either = query("jobId = 'a' OR deviceId = 'pump'");
        assert!(either.may_take(&object("{jobId:b}")));
        assert_eq!(either.device(), None);
        for other in ["SELECT * FROM devices", "* FROM devices.jobs", "SELECT * devices.jobs"] {
            assert!(JobQuery::parse(other).is_none(), "{other}");
        }
    }

    #[test]
    fn times_of_jobs_compare_in_any_zone() {
        let row =
            Object::from([("endTimeUtc".to_owned(), Value::Text("2026-01-01T00:00:00Z".into()))]);
        assert_eq!(query("endTimeUtc = '2026-01-01T01:00:00+01:00'").takes(&row), Ok(true));
    }
}
