//! `drover import assets`: many assets from a CSV file, as the console's *Add many* takes it.
//!
//! Each line is an ordinary put, and a patch of tags. Each parent then gets its new children in one put, and their former
//! parents lose them.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use drover_base::user_input::trimmed;
use drover_core::document::Object;
use drover_core::json::render_object;
use drover_proto::admin::{Definition, GetTwinRequest, UpdateTwinRequest};
use serde::Serialize;
use serde_json::{Value, json};
use tonic::Code;

use crate::bulk::csv::{self, Column, Columns};
use crate::client::{Client, HubArguments};
use crate::output::{Output, printable};
use crate::{Failure, definitions, files, progress};

const KIND: &str = "asset";
const LINES_MAX: usize = 1_000;
/// The input of a parent that takes its first child.
const PARTS: &str = "parts";
const OF_ASSETS: Columns = Columns {
    has: |column| *column != Column::Password,
    titles: "id, label, type, parent, inputs.NAME or tags.NAME",
};

/// The cells of a line that are not empty.
#[derive(Debug, Default)]
struct Line {
    id: String,
    label: Option<String>,
    kind: Option<String>,
    parent: Option<String>,
    inputs: BTreeMap<String, Value>,
    tags: Object,
}

#[derive(Default, Serialize)]
struct Counts {
    imported: Cell<usize>,
    refused: Cell<usize>,
}

struct Import<'a> {
    client: &'a Client,
    /// The assets of the hub.
    stored: BTreeMap<String, Definition>,
    /// The ids in the file.
    listed: BTreeSet<&'a str>,
    counts: &'a Counts,
}

pub(super) async fn call(
    file: &str,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let lines = read(&files::read_text(file)?)?;
    let (client, counts) = (connection.client()?, Counts::default());
    let stored = definitions::all(&client, KIND).await?;
    let mut import = Import {
        client: &client,
        stored: stored.into_iter().map(|it| (it.name.clone(), it)).collect(),
        listed: lines.iter().map(|(_, line)| line.id.as_str()).collect(),
        counts: &counts,
    };
    let summary = || {
        let (imported, refused) = (counts.imported.get(), counts.refused.get());
        format!("{imported} imported, {refused} refused of {}", lines.len())
    };
    progress::show(summary, Box::pin(import.run(&lines))).await.inspect_err(|_| {
        eprintln!("drover: the import broke off with {}: the same command completes it", summary());
    })?;
    out.either(&counts, &summary())?;
    if counts.refused.get() > 0 {
        let advice = "correct or remove the refused lines, and repeat the command";
        return Err(Failure::Failed(advice.to_owned()));
    }
    Ok(())
}

/// Reads all lines before one is sent, so that a file that was cut off changes nothing.
fn read(text: &str) -> Result<Vec<(usize, Line)>, Failure> {
    let separator = csv::separator(text).ok_or_else(|| {
        Failure::Usage(format!("the first line must name the columns: use {}", OF_ASSETS.titles))
    })?;
    let lines = csv::records(text, separator, &OF_ASSETS, Line::read)?;
    if lines.len() > LINES_MAX {
        return Err(Failure::Usage(format!("the file has more than {LINES_MAX} assets: split it")));
    }
    Ok(lines)
}

impl Line {
    fn read(columns: &[Column], cells: &[Cow<'_, str>]) -> Result<Self, String> {
        let mut line = Self::default();
        let all = columns.iter().zip(cells.iter().map(|cell| trimmed(cell)));
        for (column, text) in all.filter(|(_, text)| !text.is_empty()) {
            match column {
                Column::Id => text.clone_into(&mut line.id),
                Column::Label => line.label = Some(text.to_owned()),
                Column::Type => line.kind = Some(text.to_owned()),
                Column::Parent => line.parent = Some(text.to_owned()),
                Column::Input(name) => {
                    let wrong =
                        || format!("inputs.{name}: give ids with spaces between them, or JSON");
                    line.inputs.insert(name.clone(), input(text).ok_or_else(wrong)?);
                }
                Column::Tag(name) => csv::add_tag(&mut line.tags, name, text)?,
                Column::Password => return Err("an asset has no password".to_owned()),
            }
        }
        Ok(line)
    }

    /// Keeps what the line does not name.
    fn write(&self, document: &mut Value) {
        for (key, text) in [("label", &self.label), ("type", &self.kind)] {
            if let Some(text) = text {
                document[key] = json!(text);
            }
        }
        for (name, bound) in &self.inputs {
            document["inputs"][name] = bound.clone();
        }
    }
}

/// No id begins with a bracket, so `[]` and `{"where": …}` can be JSON.
fn input(text: &str) -> Option<Value> {
    if text.starts_with(['[', '{']) {
        return drover_core::json::from_str(text).ok();
    }
    Some(text.split_whitespace().collect())
}

/// The members that an input names.
fn ids(input: &Value) -> impl Iterator<Item = &str> {
    input.as_array().into_iter().flatten().chain([input]).filter_map(Value::as_str)
}

/// Adds children to the input that has the parent's other children. A child that it has already stays in its input.
fn adopt(
    parent: &mut Value,
    children: &[&str],
    is_asset: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    let inputs = parent["inputs"].as_object().cloned().unwrap_or_default();
    let present: BTreeSet<&str> = inputs.values().flat_map(ids).collect();
    let new: Vec<&str> = children.iter().copied().filter(|id| !present.contains(id)).collect();
    if new.is_empty() {
        return Ok(());
    }
    let siblings = inputs.iter().find(|(_, it)| it.is_array() && ids(it).any(&is_asset));
    let name = siblings.map_or(PARTS, |(name, _)| name.as_str());
    if inputs.get(name).is_some_and(Value::is_object) {
        let problem = format!("the input {name} of its parent has a condition: rename that input");
        return Err(Failure::Usage(problem));
    }
    parent["inputs"][name] = inputs.get(name).into_iter().flat_map(ids).chain(new).collect();
    Ok(())
}

/// Removes children from all inputs. An input that becomes empty stays, because a formula may read it.
fn release(parent: &mut Value, children: &[&str]) {
    let inputs = parent.get_mut("inputs").and_then(Value::as_object_mut);
    for input in inputs.into_iter().flat_map(|all| all.values_mut()) {
        if ids(input).any(|id| children.contains(&id)) {
            let rest: Value = ids(input).filter(|id| !children.contains(id)).collect();
            *input = rest;
        }
    }
}

/// The problem, if the failure concerns only some lines. Any other failure ends the command.
fn refusal(result: Result<(), Failure>) -> Result<Option<String>, Failure> {
    let is_refusal = |code: Code| {
        matches!(code, Code::InvalidArgument | Code::FailedPrecondition | Code::Aborted)
    };
    match result {
        Ok(()) => Ok(None),
        Err(Failure::Usage(problem)) => Ok(Some(problem)),
        Err(Failure::Call(status)) if is_refusal(status.code()) => {
            Ok(Some(status.message().to_owned()))
        }
        Err(failure) => Err(failure),
    }
}

impl Import<'_> {
    async fn run(&mut self, lines: &[(usize, Line)]) -> Result<(), Failure> {
        let mut children = BTreeMap::<&str, Vec<(usize, &str)>>::new();
        for (number, line) in lines {
            if let Some(problem) = refusal(self.put(line).await)? {
                self.refuse(*number, &line.id, &problem);
                continue;
            }
            self.counts.imported.update(|count| count + 1);
            if let Some(parent) = &line.parent {
                children.entry(parent.as_str()).or_default().push((*number, line.id.as_str()));
            }
        }
        let mut parents = BTreeMap::<&str, &str>::new();
        for (parent, all) in children {
            let names: Vec<&str> = all.iter().map(|(_, id)| *id).collect();
            let Some(problem) = refusal(self.attach(parent, &names).await)? else {
                parents.extend(names.iter().map(|id| (*id, parent)));
                continue;
            };
            for (number, id) in all {
                self.counts.imported.update(|count| count - 1);
                self.refuse(number, id, &format!("it is stored, but not in {parent}: {problem}"));
            }
        }
        self.detach(lines, &parents).await
    }

    /// Removes each child from the assets other than its parent, unless their own line names it.
    async fn detach(
        &mut self,
        lines: &[(usize, Line)],
        parents: &BTreeMap<&str, &str>,
    ) -> Result<(), Failure> {
        for name in self.stored.keys().cloned().collect::<Vec<_>>() {
            let own = lines.iter().filter(|(_, line)| line.id == name);
            let named: BTreeSet<&str> =
                own.flat_map(|(_, line)| line.inputs.values().flat_map(ids)).collect();
            let moved = parents.iter().filter(|(id, to)| **to != name && !named.contains(**id));
            let moved: Vec<&str> = moved.map(|(id, _)| *id).collect();
            let mut document = definitions::document(&self.stored[&name]);
            release(&mut document, &moved);
            self.store(&name, &document).await?;
        }
        Ok(())
    }

    fn refuse(&self, number: usize, id: &str, problem: &str) {
        eprintln!("drover: {}", printable(&format!("line {number}, {id}: {problem}")));
        self.counts.refused.update(|count| count + 1);
    }

    fn is_asset(&self, id: &str) -> bool {
        self.stored.contains_key(id) || self.listed.contains(id)
    }

    async fn put(&mut self, line: &Line) -> Result<(), Failure> {
        if let Some(parent) = line.parent.as_deref().filter(|it| !self.is_asset(it)) {
            let problem = format!("parent: there is no asset {parent}: add a line for it");
            return Err(Failure::Usage(problem));
        }
        // The hub accepts a member that does not exist yet. In a file, that is usually a typing mistake.
        for (name, bound) in &line.inputs {
            let members: Vec<&str> = ids(bound).filter(|id| !self.is_asset(id)).collect();
            for id in members {
                self.check_member(name, id).await?;
            }
        }
        let mut document =
            self.stored.get(&line.id).map_or_else(|| json!({}), definitions::document);
        line.write(&mut document);
        self.store(&line.id, &document).await?;
        if !line.tags.is_empty() {
            let (device_id, tags) = (line.id.clone(), render_object(&line.tags));
            let request = UpdateTwinRequest { device_id, tags, ..UpdateTwinRequest::default() };
            self.client.twins().patch_twin(self.client.request(request)).await?;
        }
        Ok(())
    }

    async fn check_member(&self, name: &str, id: &str) -> Result<(), Failure> {
        let (device, module) = id.split_once('/').unwrap_or((id, ""));
        let request = GetTwinRequest { device_id: device.to_owned(), module_id: module.to_owned() };
        match self.client.call(request).await {
            Ok(_) => Ok(()),
            Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
                Err(Failure::Usage(format!(
                    "inputs.{name}: there is no device {id}: correct the id, or add the device first"
                )))
            }
            Err(status) => Err(status.into()),
        }
    }

    async fn attach(&mut self, parent: &str, children: &[&str]) -> Result<(), Failure> {
        let Some(mut document) = self.stored.get(parent).map(definitions::document) else {
            return Err(Failure::Usage("the line of that parent was refused".to_owned()));
        };
        adopt(&mut document, children, |id| self.is_asset(id))?;
        self.store(parent, &document).await
    }

    /// Writes a document if it differs. Fails if somebody else has changed the asset meanwhile.
    async fn store(&mut self, name: &str, document: &Value) -> Result<(), Failure> {
        let former = self.stored.get(name);
        if former.is_some_and(|it| definitions::document(it) == *document) {
            return Ok(());
        }
        let etag = former.map_or(definitions::ABSENT, |it| it.etag.as_str()).to_owned();
        let put = definitions::put(self.client, KIND, name.to_owned(), document.to_string(), etag);
        let definition = put.await?;
        self.stored.insert(name.to_owned(), definition);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_changes_only_what_its_cells_name() {
        let text = "id;label;type;parent;inputs.pumps;inputs.spare;inputs.air;tags.limit\n\
                    st-2;;station;north;p-1 p-2;[];;3.5\n";
        let (number, line) = read(text).expect("it is valid").remove(0);
        assert_eq!((number, line.parent.as_deref()), (2, Some("north")));
        assert_eq!(render_object(&line.tags), r#"{"limit":3.5}"#);
        let mut document = json!({"label": "Two", "inputs": {"air": "th", "pumps": "p-9"}});
        line.write(&mut document);
        let inputs = json!({"air": "th", "pumps": ["p-1", "p-2"], "spare": []});
        assert_eq!(document, json!({"label": "Two", "type": "station", "inputs": inputs}));
    }

    #[test]
    fn a_child_joins_its_siblings_once() {
        for (before, after) in [
            (Value::Null, json!({"parts": ["st-2", "st-3"]})),
            (json!({"a": ["pump"], "b": ["st-2"]}), json!({"a": ["pump"], "b": ["st-2", "st-3"]})),
            (json!({"a": "st-3", "b": "st-2"}), json!({"a": "st-3", "b": "st-2"})),
        ] {
            let mut parent = json!({ "inputs": before });
            adopt(&mut parent, &["st-2", "st-3"], |id| id.starts_with("st")).expect("it has room");
            assert_eq!(parent["inputs"], after);
        }
    }

    #[test]
    fn a_wrong_file_is_refused_with_advice() {
        let ids: Vec<_> = (0..=LINES_MAX).map(|it| it.to_string()).collect();
        let long = format!("id\n{}", ids.join("\n"));
        for (text, expected) in [
            ("st-2,pump-2", "the first line must name the columns"),
            ("id,pump\na,b", "line 1: the column \"pump\" is unknown: use id, label"),
            ("id,inputs.pump\na,[b", "line 2: inputs.pump: give ids"),
            (long.as_str(), "the file has more than 1000 assets"),
        ] {
            let Err(Failure::Usage(problem)) = read(text) else { panic!("{text} was taken") };
            assert!(problem.starts_with(expected), "{problem}");
        }
    }
}
