//! Definitions: methods of the [`Cluster`] handle to put, read, list and delete them, and to see how far their consumers are.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use drover_core::audit::Aspect;
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Change, Definition, Guard, Kind, Trust};
use drover_core::document::Object;
use drover_core::ids::{Etag, GroupId, ShardId};
use drover_core::meta::{MetaChange, MetaRefusal};
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};

use crate::apply::definitions::Definitions;
use crate::error::{Error, check_limit};
use crate::hub::cluster::Cluster;
use crate::reads::consumers::GetConsumer;
use crate::storage::records::consumers::cursor;
use crate::wire::consumer::ConsumerSummary;
use crate::wire::request::MetaAnswer;

/// How often a change is repeated when the definition was changed at the same time.
const ATTEMPTS_MAX: usize = 16;
/// How long this node waits for a version that a caller names. A wrong etag costs the caller this time.
const LAG_MAX: Duration = Duration::from_secs(1);

impl Cluster {
    /// Creates or replaces a definition. Success: durable on a majority of the meta group, and seen at this node.
    ///
    /// It makes only the checks of the core. A client's document goes through the edge's `Writer`, which calls this.
    pub async fn define(
        &self,
        kind: Kind,
        name: &str,
        if_match: Condition,
        document: Object,
    ) -> Result<Arc<Definition>, Error> {
        let (name, document) = (name.to_owned(), Some(document));
        self.change_definition(Change { kind, name: name.clone(), if_match, document }).await?;
        self.definition(kind, &name)
    }

    /// Creates or changes a definition depending on its present state: reads it here, then writes it on the condition that it has
    /// not changed. If it has, `change` is called again.
    pub async fn redefine(
        &self,
        kind: Kind,
        name: &str,
        change: impl Fn(Option<&Definition>) -> Result<Object, Error>,
    ) -> Result<Arc<Definition>, Error> {
        let change = move |current: Option<Arc<Definition>>| ready(change(current.as_deref()));
        self.redefine_if(kind, name, Condition::Any, change).await
    }

    /// The same, with a condition of the caller. `change` sees the version that the condition names, if that is the newest.
    pub async fn redefine_if<E: From<Error>, F: Future<Output = Result<Object, E>>>(
        &self,
        kind: Kind,
        name: &str,
        if_match: Condition,
        change: impl Fn(Option<Arc<Definition>>) -> F,
    ) -> Result<Arc<Definition>, E> {
        if let Condition::Match(etag) = if_match {
            let current =
                if if_match == ABSENT { None } else { Some(self.at_etag(kind, name, etag).await?) };
            let document = change(current.clone()).await?;
            let same = current.filter(|it| {
                kind.properties().skips_unchanged && *it.content.document() == document
            });
            if let Some(same) = same {
                return Ok(same);
            }
            return Ok(self.define(kind, name, if_match, document).await?);
        }
        let mut attempt = 1;
        loop {
            let definitions = self.applied()?;
            let mut newest = definitions.newest();
            newest.mark_unchanged();
            let current = definitions.get(kind, name);
            let if_match = current.as_ref().map_or(ABSENT, |known| Condition::Match(known.etag));
            let document = change(current).await?;
            let outcome = self.define(kind, name, if_match, document).await;
            let may_retry = attempt < ATTEMPTS_MAX
                && matches!(&outcome, Err(Error::RefusedByMeta(it)) if is_overtaken(it, kind));
            // A retry needs the newer version, which is on its way to this node.
            if !may_retry || timeout_at(self.deadline(), newest.changed()).await.is_err() {
                return outcome.map_err(E::from);
            }
            attempt += 1;
        }
    }

    /// The definition, if it has this etag.
    async fn at_etag(&self, kind: Kind, name: &str, etag: Etag) -> Result<Arc<Definition>, Error> {
        // The caller may have read that version at a node that is ahead of this one.
        let mut newest = self.applied()?.newest();
        timeout(LAG_MAX, newest.wait_for(|seen: &Etag| *seen >= etag)).await.ok();
        let current = self.definition(kind, name)?;
        if current.etag != etag {
            return Err(MetaRefusal::DefinitionChanged { current: current.etag }.into());
        }
        Ok(current)
    }

    /// The policies and authorities that this node knows. A change at another node is seen within moments.
    pub fn trust(&self) -> Arc<Trust> {
        self.shared.groups.definitions().trust().borrow().clone()
    }

    /// The same, for callers that wait for changes.
    pub fn watch_trust(&self) -> watch::Receiver<Arc<Trust>> {
        self.shared.groups.definitions().trust()
    }

    pub async fn delete_definition(
        &self,
        kind: Kind,
        name: &str,
        if_match: Condition,
    ) -> Result<(), Error> {
        let name = name.to_owned();
        self.change_definition(Change { kind, name, if_match, document: None }).await
    }

    /// The definition as this node knows it. A change at another node is seen within moments.
    ///
    /// Of the kinds that a scope can own, a scoped handle finds only its own definitions and shared ones. So do the lists.
    pub fn definition(&self, kind: Kind, name: &str) -> Result<Arc<Definition>, Error> {
        let not_found = || MetaRefusal::DefinitionNotFound {
            kind: kind.name().to_owned(),
            name: name.to_owned(),
        };
        let all = self.applied()?;
        let found = match self.scope().filter(|_| kind.can_have_scope()) {
            Some(scope) => scope.find(name, |name| all.get(kind, name)),
            None => all.get(kind, name),
        };
        Ok(found.ok_or_else(not_found)?)
    }

    /// In the order of their names, after `after`. `limit`: 1 to 1000.
    pub fn definitions(
        &self,
        kind: Kind,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<Arc<Definition>>, Error> {
        let (all, limit) = (self.applied()?, check_limit(limit)? as usize);
        if self.scope().is_none() || !kind.can_have_scope() {
            return Ok(all.list(kind, after, limit));
        }
        let visible = self.all_definitions(kind).into_iter();
        Ok(visible.filter(|it| Some(it.name.as_str()) > after).take(limit).collect())
    }

    /// All definitions of a kind that this node knows, in the order of their names.
    pub fn all_definitions(&self, kind: Kind) -> Vec<Arc<Definition>> {
        let all = self.shared.groups.definitions();
        let mut listed = all.all_of(kind);
        if let Some(scope) = self.scope().filter(|_| kind.can_have_scope()) {
            // A scope's own definition hides a shared one with the same name.
            listed.retain(|it| {
                it.is_visible_to(scope)
                    && scope
                        .find(&it.name, |name| all.get(kind, name))
                        .is_some_and(|found| found.name == it.name)
            });
        }
        listed
    }

    /// Grows with each change of a definition at this node. A cache reads it before it reads the definitions.
    pub fn definitions_version(&self) -> u64 {
        self.shared.groups.definitions_version()
    }

    /// Changes after each change of a definition at this node.
    pub fn watch_definitions(&self) -> watch::Receiver<Etag> {
        self.shared.groups.definitions().newest()
    }

    /// How far the consumer of a definition is in each shard.
    pub async fn progress(
        &self,
        definition: &Definition,
    ) -> Result<Vec<(ShardId, ConsumerSummary)>, Error> {
        self.read_all(GetConsumer(cursor(definition))).await
    }

    /// The same in one shard.
    pub(crate) async fn consumer(
        &self,
        shard: ShardId,
        definition: &Definition,
    ) -> Result<ConsumerSummary, Error> {
        self.read(shard, GetConsumer(cursor(definition))).await
    }

    pub(crate) fn applied(&self) -> Result<Definitions, Error> {
        self.meta().ok_or(Error::NotInitialized)?;
        Ok(self.shared.groups.definitions())
    }

    async fn change_definition(&self, change: Change) -> Result<(), Error> {
        // The leader validates it again. But this node knows the level only of a document that it can parse itself.
        change.validate()?;
        let may_revoke = Aspect::of_kind(change.kind).is_some();
        self.propose_definition(MetaChange::Define(change, Guard::default())).await?;
        if may_revoke {
            self.until_in_journal(ShardId::FIRST).await;
        }
        Ok(())
    }

    /// On return this node has applied the change, too.
    pub(crate) async fn propose_definition(&self, change: MetaChange) -> Result<(), Error> {
        let deadline = self.deadline();
        let answer = self.ask_meta(change, deadline).await?;
        let MetaAnswer::Defined(etag) = answer else {
            return Err(Error::LeaderLost { group: GroupId::Meta });
        };
        let mut newest = self.applied()?.newest();
        // The change is committed. If this node has not applied it by the deadline, it only lags.
        timeout_at(deadline, newest.wait_for(|seen: &Etag| *seen >= etag)).await.ok();
        Ok(())
    }
}

/// Whether another change of the same definition came first. A definition that it only refers to is of another kind.
fn is_overtaken(refusal: &MetaRefusal, own: Kind) -> bool {
    matches!(
        refusal,
        MetaRefusal::DefinitionChanged { .. } | MetaRefusal::DefinitionAlreadyExists { .. }
    ) || matches!(refusal, MetaRefusal::DefinitionNotFound { kind, .. } if kind == own.name())
}
