//! Replaces a device by one with another id: plans the steps, and takes them with the caller's rights.
//!
//! Each step is an ordinary change with its own audit record. The plan has only the steps that are still missing, so a repeated
//! call completes one that has failed.

mod selections;

use std::sync::Arc;

use drover_cluster::{Cluster, Error};
use drover_core::access::Permission;
use drover_core::change::{Condition, Refusal};
use drover_core::definitions::{Definition, Kind, Rule, Scope, TagsAbove};
use drover_core::device::{Device, Status};
use drover_core::document::{Object, Value, merged};
use drover_core::ids::DeviceId;
use drover_core::json::render_value;
use drover_core::operations::{Update, UpdateTwin};
use drover_core::query::fleet::Row;
use drover_core::replacement::{self, KINDS, REPLACED_BY, REPLACES, Replacement, linked};
use drover_core::rules::conflicts::watches;
use drover_core::twin::Twin;
use drover_edge::definitions::Writer;
use drover_edge::service::authorization::Caller;
use drover_edge::service::parameters::device_id;
use drover_edge::service::problem::Problem;
use drover_proto::admin::{ReplaceDeviceRequest, ReplaceDeviceResponse};

use super::status::Invalid;

const SHOWN_CHARACTERS_MAX: usize = 40;
/// It does not depend on the definitions of others, so it reveals none.
const SCOPED: &str = "Only the rules and dashboards of your scope change. For assets and all others, ask a user without a scope to repeat the replacement.";

pub(super) async fn replace(
    cluster: &Cluster,
    writer: &Writer,
    caller: &Caller,
    request: ReplaceDeviceRequest,
) -> Result<ReplaceDeviceResponse, Problem> {
    caller.require(&[Permission::ServiceConnect])?;
    let ids = Replacement {
        old: device_id("id", &request.id)?,
        new: device_id("new_id", &request.new_id)?,
    };
    let old = Party::read(cluster, &ids.old).await?;
    let new = Party::read(cluster, &ids.new).await?;
    check(&old, &new)?;
    let mut plan = Plan::new(ids, &old, new);
    plan.add_definitions(cluster, caller, &old);
    plan.rehearse(writer, caller).await?;
    let response = ReplaceDeviceResponse { steps: plan.steps(), warnings: plan.warnings.clone() };
    if !request.dry_run {
        plan.carry_out(cluster, writer, caller).await?;
    }
    Ok(response)
}

/// The old or the new device.
struct Party {
    device: Device,
    twin: Twin,
    above: TagsAbove,
}

impl Party {
    async fn read(cluster: &Cluster, id: &DeviceId) -> Result<Self, Error> {
        let (device, twin) = (cluster.device(id).await?, cluster.twin(id).await?);
        if device.asset.is_some() {
            return Err(Refusal::IsAsset { asset: id.clone() }.into());
        }
        let mut above = TagsAbove::new();
        if let Some(gateway) = id.gateway() {
            let found = cluster.unscoped().twin_if_any(&gateway).await?;
            above.extend(found.map(|twin| (gateway, twin.tags)));
        }
        Ok(Self { device, twin, above })
    }

    fn is_in(&self, scope: &Scope) -> bool {
        scope.covers_with(&self.device.id, &self.twin.tags, &self.above)
    }

    fn row(&self) -> Row<'_> {
        Row { device: &self.device, twin: &self.twin }
    }

    fn is_watched_by(&self, rule: &Rule) -> bool {
        let row = self.row();
        rule.scope.as_ref().is_none_or(|scope| self.is_in(scope))
            && rule
                .versions()
                .any(|(it, share)| share.has(&row.device.id) && watches(it, Some(row)))
    }
}

/// Keeps the links of devices in chains without branches or circles.
fn check(old: &Party, new: &Party) -> Result<(), Invalid> {
    let (old_id, new_id) = (&old.device.id, &new.device.id);
    let (old_tags, new_tags) = (&old.twin.tags, &new.twin.tags);
    let problem = if old_id == new_id {
        "give another id. To keep the id, give the device a new password or new keys".to_owned()
    } else if let Some(other) = linked(old_tags, REPLACED_BY).filter(|it| it != new_id) {
        format!("{other} has replaced {old_id}: replace {other}, or remove the tag {REPLACED_BY}")
    } else if let Some(other) = linked(new_tags, REPLACED_BY) {
        format!("{other} has replaced {new_id}: choose another, or remove its tag {REPLACED_BY}")
    } else if let Some(other) = linked(new_tags, REPLACES).filter(|it| it != old_id) {
        format!("{new_id} has replaced {other}: choose another, or remove its tag {REPLACES}")
    } else if new.device.status == Status::Disabled {
        format!("{new_id} is disabled: enable it first")
    } else {
        return Ok(());
    };
    Err(Invalid::new("new_id", problem))
}

struct Plan {
    ids: Replacement,
    /// The new device as it will be.
    new: Party,
    /// Patches for the new device.
    tags: Object,
    desired: Object,
    tags_old: bool,
    disables_old: bool,
    /// Each with its new document.
    definitions: Vec<(Arc<Definition>, Object)>,
    warnings: Vec<String>,
}

impl Plan {
    fn new(ids: Replacement, old: &Party, mut new: Party) -> Self {
        let twin = &mut new.twin;
        let mut tags = replacement::copied_tags(&old.twin.tags, &twin.tags);
        if linked(&twin.tags, REPLACES).is_none() {
            tags.insert(REPLACES.to_owned(), Value::Text(ids.old.to_string()));
        }
        let mut desired =
            replacement::copied_desired(&old.twin.desired.properties, &twin.desired.properties);
        let left_out = remove_refused(&mut desired, &old.twin.reported.properties);
        let warning = |name: &String| {
            format!(
                "The desired property {name} is not copied, because {} has refused or overridden it. Set it at {} if you need it.",
                ids.old, ids.new
            )
        };
        let warnings = left_out.iter().map(warning).collect();
        twin.tags = Arc::new(merged(&twin.tags, &tags));
        twin.desired.properties = merged(&twin.desired.properties, &desired);
        Self {
            ids,
            new,
            tags,
            desired,
            tags_old: linked(&old.twin.tags, REPLACED_BY).is_none(),
            disables_old: old.device.status == Status::Enabled,
            definitions: Vec::new(),
            warnings,
        }
    }

    fn add_definitions(&mut self, cluster: &Cluster, caller: &Caller, old: &Party) {
        let Replacement { old: old_id, new: new_id } = &self.ids;
        // A scope that only guesses the old id must not learn the new one.
        let is_concerned = |it: &Arc<Definition>| match caller.scope() {
            Some(own) => it.owner() == Some(own.text()),
            None => it.owner().is_none_or(|text| Scope::parse(text).is_ok_and(|it| old.is_in(&it))),
        };
        let kinds = KINDS.into_iter().chain(selections::UNCHANGED_KINDS);
        let all = kinds.flat_map(|kind| cluster.all_definitions(kind));
        for definition in all.filter(is_concerned) {
            let (kind, stored) = (definition.kind, definition.content.document());
            let is_rewritten = KINDS.contains(&kind);
            let document =
                if is_rewritten { self.ids.rewritten(kind, stored) } else { stored.clone() };
            let before = selections::of(kind, stored, old).into_iter();
            let both = before.zip(selections::of(kind, &document, &self.new));
            for ((part, _), _) in both.filter(|((_, had), (_, has))| *had && !*has) {
                let (noun, name) = (kind.name(), &definition.name);
                self.warnings.push(if caller.require(kind.properties().read).is_ok() {
                    format!("The {part}{noun} {name} does not apply to {new_id}. Change it, or the tags of {new_id}.")
                } else {
                    format!("A {noun} does not apply to {new_id}. Ask an administrator to repeat the replacement.")
                });
            }
            if document == *stored {
                continue;
            }
            if kind == Kind::Notification && caller.require(kind.properties().write).is_err() {
                self.warnings.push(format!(
                    "A notification names {old_id}, and will not report {new_id}. Ask an administrator to repeat the replacement."
                ));
            } else {
                self.definitions.push((definition, document));
            }
        }
        self.warnings.dedup();
        self.warnings.extend(caller.scope().map(|_| SCOPED.to_owned()));
    }

    /// Finds a missing right or an invalid document before anything is changed.
    async fn rehearse(&self, writer: &Writer, caller: &Caller) -> Result<(), Problem> {
        let rehearsal = writer.rehearsal();
        for (it, document) in &self.definitions {
            let checked = rehearsal.check(caller, it.kind, &it.name, Some(document.clone()));
            Box::pin(checked).await.map_err(|problem| about(it, problem))?;
        }
        Ok(())
    }

    fn steps(&self) -> Vec<String> {
        let Replacement { old, new } = &self.ids;
        let mut steps = Vec::new();
        if !self.tags.is_empty() {
            let names: Vec<_> = self.tags.keys().map(String::as_str).collect();
            steps.push(format!("Add tags to {new}: {}", names.join(", ")));
        }
        if !self.desired.is_empty() {
            let values: Vec<_> = self.desired.iter().map(|(name, it)| shown(name, it)).collect();
            let values = values.join(", ");
            steps.push(format!("Add desired properties to {new}, which will get them: {values}"));
        }
        steps.extend(self.tags_old.then(|| format!("Add the tag {REPLACED_BY} to {old}")));
        for (it, _) in &self.definitions {
            steps.push(format!("Use {new} in the {} {}", it.kind.name(), it.name));
        }
        steps.extend(self.disables_old.then(|| format!("Disable {old}")));
        steps
    }

    /// The two twins change in direct succession, because the condition of an input matches both devices in between.
    /// The old device is disabled last, so that rules watch it until they watch the new one.
    async fn carry_out(
        self,
        cluster: &Cluster,
        writer: &Writer,
        caller: &Caller,
    ) -> Result<(), Problem> {
        let Replacement { old, new } = &self.ids;
        let [tags, desired] = [self.tags, self.desired].map(|it| (!it.is_empty()).then_some(it));
        let handover = Box::pin(cluster.handover(&self.ids)).await?;
        let mut patches = tags.iter().map(|it| (new, it.clone())).collect::<Vec<_>>();
        if tags.is_some() || desired.is_some() {
            let if_match = Condition::Match(self.new.twin.etag);
            cluster.ask(new, UpdateTwin { if_match, ..UpdateTwin::merge(tags, desired) }).await?;
        }
        if self.tags_old {
            let tags = Object::from([(REPLACED_BY.to_owned(), Value::Text(new.to_string()))]);
            cluster.ask(old, UpdateTwin::merge(Some(tags.clone()), None)).await?;
            patches.push((old, tags));
        }
        // Otherwise the copied tags would be first values, and cover the whole past of a device that was in use.
        for (id, patch) in patches {
            let Some(since) = handover else { break };
            Box::pin(cluster.unscoped().backdate_tags(id, patch, since)).await?;
        }
        for (it, document) in self.definitions {
            let put = writer.put(caller, it.kind, &it.name, Condition::Match(it.etag), document);
            Box::pin(put).await.map_err(|problem| about(&it, problem))?;
        }
        if self.disables_old {
            let update = Update {
                if_match: Condition::Any,
                status: Some(Status::Disabled),
                status_reason: Some(Some("replaced".to_owned())),
                authentication: None,
            };
            cluster.ask(old, update).await?;
        }
        Ok(())
    }
}

/// Removes what the device reports with a status of 400 or more, and returns the paths. Such a value is not the machine's state.
fn remove_refused(desired: &mut Object, reported: &Object) -> Vec<String> {
    let mut paths = Vec::new();
    desired.retain(|name, value| {
        let Some(Value::Object(answer)) = reported.get(name) else { return true };
        if matches!(answer.get("ac"), Some(Value::Integer(400..))) {
            paths.push(name.clone());
            return false;
        }
        let Value::Object(members) = value else { return true };
        let inner = remove_refused(members, answer);
        paths.extend(inner.iter().map(|path| format!("{name}.{path}")));
        inner.is_empty() || !members.is_empty()
    });
    paths
}

fn shown(name: &str, value: &Value) -> String {
    let text = render_value(value);
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{name} = {}…", &text[..end]),
        None => format!("{name} = {text}"),
    }
}

fn about(definition: &Definition, problem: Problem) -> Problem {
    let (kind, name) = (definition.kind.name(), &definition.name);
    let text = format!("the {kind} {name}: {}. Then repeat the replacement", problem.text);
    Problem { text, ..problem }
}
