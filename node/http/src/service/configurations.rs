//! Configurations, in Azure's form and in that of their definitions.

use std::collections::BTreeMap;

use drover_cluster::features::configurations::ConfigurationReport;
use drover_cluster::{Cluster, Error};
use drover_core::access::Permission::{self, ServiceConnect};
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Configuration, Definition, Kind};
use drover_core::document::{Object, Value};
use drover_core::documents::{iso_time, members, text};
use drover_core::operations::UpdateTwin;
use drover_core::query::{Collection, Query, Target};
use drover_edge::definitions::Writer;
use drover_edge::service::parameters;
use drover_edge::service::problem::Problem as Refusal;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::configuration_content as content;
use super::configuration_content::{Content, INVALID_CONTENT};
use super::request::{Call, invalid, parse};
use super::response::{self, Answer};
use super::router::{Operation, operation};
use crate::azure::problem::{Code, Problem};

const READ: &[Permission] = Kind::Configuration.properties().read;
const WRITE: &[Permission] = Kind::Configuration.properties().write;

const INVALID_TARGET: Code = Code(400_401, "InvalidConfigurationTargetCondition");
const FIXED_CONTENT: Code = Code(400_403, "CannotModifyImmutableConfigurationContent");
const INVALID_METRIC: Code = Code(400_404, "InvalidConfigurationCustomMetricsQuery");

pub(super) fn operations() -> Vec<Operation> {
    vec![
        operation("GET /configurations", READ, list),
        operation("GET /configurations/{id}", READ, get),
        operation("PUT /configurations/{id}", WRITE, put),
        operation("DELETE /configurations/{id}", WRITE, delete),
        operation("POST /configurations/testQueries", READ, test_queries),
        operation("POST /devices/{device}/applyConfigurationContent", &[ServiceConnect], apply),
    ]
}

type Texts = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    id: Option<String>,
    /// Only in files.
    import_mode: Option<String>,
    content: Option<Box<RawValue>>,
    target_condition: Option<String>,
    priority: Option<i64>,
    labels: Option<Texts>,
    metrics: Option<Metrics>,
}

#[derive(Deserialize)]
struct Metrics {
    queries: Option<Texts>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Queries {
    target_condition: Option<String>,
    custom_metric_queries: Option<Texts>,
}

/// The content stays text, so that its numbers keep their digits.
#[derive(Serialize)]
struct Shown {
    content: Box<RawValue>,
    #[serde(flatten)]
    others: serde_json::Value,
}

async fn list(call: Call) -> Answer {
    let top = call.top()? as usize;
    let reports = call.cluster().configurations().await?;
    let items: Vec<_> = reports.iter().take(top).filter_map(shown).collect();
    Ok(response::list(&items))
}

async fn get(call: Call) -> Answer {
    one(call.cluster().configuration(call.name("id")).await)
}

/// Creates without `If-Match`, and changes with it.
async fn put(call: Call) -> Answer {
    let (request, name) = (call.json::<Request>()?, call.name("id"));
    if request.id.as_ref().is_some_and(|id| id != name) {
        return Err(invalid("id: use the same as in the path"));
    }
    let if_match = call.if_match()?;
    let former = if_match.map(|_| call.cluster().definition(Kind::Configuration, name));
    let former = former.transpose().map_err(problem)?;
    let document = document(request, former.as_deref().and_then(Definition::configuration))?;
    let if_match = if_match.unwrap_or(ABSENT);
    let put = call.server.writer.put(&call.caller, Kind::Configuration, name, if_match, document);
    one(put.await.map(ConfigurationReport::from))
}

async fn delete(call: Call) -> Answer {
    let if_match = call.if_match()?.unwrap_or(Condition::Any);
    let deleted =
        call.server.writer.delete(&call.caller, Kind::Configuration, call.name("id"), if_match);
    deleted.await.map(|()| response::no_content()).map_err(problem)
}

async fn test_queries(call: Call) -> Answer {
    let Queries { target_condition, custom_metric_queries } = call.json()?;
    let wrong =
        |(name, query): (_, String)| Some((name, Query::counting(&query).err()?.to_string()));
    let errors: Texts = custom_metric_queries.into_iter().flatten().filter_map(wrong).collect();
    Ok(response::json(json!({
        "targetConditionError": Configuration::target(&target_condition.unwrap_or_default()).err(),
        "customMetricQueryErrors": errors,
    })))
}

/// Writes content once, into the twin of a device or into those of its modules.
async fn apply(call: Call) -> Answer {
    let mut patches = Vec::new();
    match Content::parse(call.text())? {
        Content::One(Collection::Devices, patch) => patches.push((call.identity()?, patch)),
        Content::One(Collection::Modules, _) => {
            return Err(content::wrong("name the modules: use modulesContent"));
        }
        Content::ByModule(modules) => {
            for (module, patch) in modules {
                // If a module is missing, none is changed.
                let id = parameters::identity(call.name("device"), &module)?;
                patches.push((call.cluster().device(&id).await?.id, patch));
            }
        }
    }
    for (id, patch) in patches {
        call.cluster().ask(&id, UpdateTwin::merge(None, Some(patch))).await?;
    }
    Ok(response::no_content())
}

/// The lines of `configurations.txt`.
pub(super) async fn export(cluster: &Cluster) -> Result<Vec<String>, Error> {
    Ok(cluster.configurations().await?.iter().filter_map(shown).collect())
}

/// Creates or changes the configuration of such a line, unless it is so already.
pub(super) async fn import(cluster: &Cluster, writer: &Writer, line: &str) -> Result<(), Problem> {
    let request: Request = parse(line.as_bytes())?;
    if request.import_mode.as_ref().is_some_and(|mode| !mode.eq_ignore_ascii_case("createOrUpdate"))
    {
        return Err(invalid("importMode of a configuration: use createOrUpdate"));
    }
    let name = request.id.clone().unwrap_or_default();
    let former = cluster.definition(Kind::Configuration, &name).ok();
    let document = document(request, former.as_deref().and_then(Definition::configuration))?;
    if former.as_ref().is_none_or(|former| *former.content.document() != document) {
        let if_match = former.map_or(ABSENT, |former| Condition::Match(former.etag));
        writer.import(Kind::Configuration, &name, if_match, document).await.map_err(problem)?;
    }
    Ok(())
}

fn document(request: Request, former: Option<&Configuration>) -> Result<Object, Problem> {
    let given = request.content.map(|content| content.get().to_owned());
    let given = given.or_else(|| former.map(content::of)).unwrap_or_else(|| "{}".to_owned());
    let Content::One(collection, desired) = Content::parse(given.as_bytes())? else {
        return Err(content::wrong(
            "modulesContent is for IoT Edge, which this hub does not have: use moduleContent",
        ));
    };
    if former.is_some_and(|former| former.desired != desired) {
        let problem = "the content cannot be changed: make another configuration";
        return Err(Problem::new(FIXED_CONTENT, problem));
    }
    let condition = request.target_condition.unwrap_or_default();
    let wrong = |problem: &str| Problem::new(INVALID_TARGET, format!("targetCondition: {problem}"));
    let target = Configuration::target(&condition).map_err(|problem| wrong(&problem))?;
    if target.is_some_and(|target| target.query().collection != collection) {
        return Err(wrong(
            "begin it with FROM devices.modules WHERE for moduleContent, and only then",
        ));
    }
    let object = |texts: Option<Texts>| {
        Value::Object(texts.into_iter().flatten().map(|(key, it)| (key, text(it))).collect())
    };
    Ok(members([
        ("devices", text(condition)),
        ("priority", Value::Integer(request.priority.unwrap_or_default())),
        ("desired", Value::Object(desired)),
        ("labels", object(request.labels)),
        ("metrics", object(request.metrics.and_then(|metrics| metrics.queries))),
        ("azureContent", text(given)),
    ]))
}

fn one(report: Result<ConfigurationReport, impl Into<Refusal>>) -> Answer {
    let report = report.map_err(problem)?;
    Ok(response::tagged(report.definition.etag, shown(&report).unwrap_or_default()))
}

fn problem(refusal: impl Into<Refusal>) -> Problem {
    let refusal: Refusal = refusal.into();
    let code = match refusal.reason {
        "DEFINITION_NOT_FOUND" => Code(404_301, "ConfigurationNotFound"),
        "DEFINITION_ALREADY_EXISTS" => Code(409_401, "ConfigurationAlreadyExists"),
        "TOO_MANY_CONFIGURATIONS" => Code(413_101, "ConfigurationCountLimitExceeded"),
        "CONFIGURATIONS_FEED_EACH_OTHER" => INVALID_TARGET,
        "INVALID_DEFINITION" if refusal.text.starts_with("desired") => INVALID_CONTENT,
        "INVALID_DEFINITION" if refusal.text.starts_with("metrics") => INVALID_METRIC,
        _ => return refusal.into(),
    };
    Problem::new(code, refusal.text)
}

/// `None`: the definition is no configuration.
fn shown(report: &ConfigurationReport) -> Option<String> {
    let Definition { name, etag, created, changed, .. } = &*report.definition;
    let configuration = report.definition.configuration()?;
    let target = configuration.target.as_ref();
    let collection = target.map_or(Collection::Devices, |target| target.query().collection).name();
    let select =
        format!("SELECT deviceId FROM {collection} WHERE configurations.[[{name}]].status");
    let others = json!({
        "id": name,
        "schemaVersion": "1.0",
        "etag": etag.to_string(),
        "createdTimeUtc": iso_time(*created),
        "lastUpdatedTimeUtc": iso_time(*changed),
        "targetCondition": target.map_or("", Target::text),
        "priority": configuration.priority,
        "labels": configuration.labels,
        "metrics": { "queries": configuration.metrics, "results": report.metrics },
        "systemMetrics": {
            "queries": {
                "targetedCount": format!("{select} IN ['Targeted', 'Applied']"),
                "appliedCount": format!("{select} = 'Applied'"),
            },
            "results": { "targetedCount": report.targeted, "appliedCount": report.applied },
        },
    });
    let content = RawValue::from_string(content::of(configuration)).ok()?;
    // The content has the line breaks that it came with, and a file has one configuration a line.
    Some(serde_json::to_string(&Shown { content, others }).ok()?.replace(['\r', '\n'], " "))
}
