//! Campaigns: methods of the [`Cluster`] handle that prepare, read and control them. `tasks` runs them.

use std::sync::{Arc, OnceLock};

use drover_core::definitions::{Definition, Kind};
use drover_core::document::{Object, Value};
use drover_core::firmware::decision::{self, Control};
use drover_core::firmware::state::State;
use drover_core::meta::MetaRefusal;
use futures::{Stream, StreamExt as _, stream};
use jiff::tz::TimeZone;

use crate::error::Error;
use crate::hub::cluster::Cluster;

/// The name of a person is cut off after this many characters.
const BY_MAX: usize = 64;

impl Cluster {
    /// Checks a [`Plan`](drover_core::definitions::Plan), and returns the document of a campaign that starts now.
    pub fn prepare_campaign(&self, plan: Object) -> Result<Object, Error> {
        if let Some(Value::Object(window)) = plan.get("window")
            && let Some(Value::Text(zone)) = window.get("zone")
            && TimeZone::get(zone).is_err()
        {
            let problem = format!("there is no time zone {zone}: use one such as Europe/Berlin");
            return Err(Error::Invalid { field: "window.zone".to_owned(), problem });
        }
        Ok(with_state(plan, &State::new(self.now())))
    }

    /// The campaigns that start or change from now on, as this node knows them. A slow reader gets only the newest version of each.
    pub fn campaign_changes(&self) -> impl Stream<Item = Arc<Definition>> + use<> {
        let definitions = self.shared.groups.definitions();
        let mut newest = definitions.newest();
        let seen = *newest.borrow_and_update();
        let rounds =
            stream::unfold((definitions, newest, seen), |(all, mut newest, seen)| async move {
                newest.changed().await.ok()?;
                // A change during this read is reported twice, but none is missed.
                let until = *newest.borrow_and_update();
                let mut changed = all.all_of(Kind::Campaign);
                changed.retain(|campaign| campaign.etag > seen);
                Some((stream::iter(changed), (all, newest, until)))
            });
        rounds.flatten()
    }

    /// Records a person's decision. Success: durable on a majority of the meta group. Devices notice it within moments. Refused if
    /// the campaign's status does not allow it.
    pub async fn control_campaign(
        &self,
        name: &str,
        control: Control,
        by: &str,
    ) -> Result<Arc<Definition>, Error> {
        let by: String = by.chars().filter(|it| !it.is_control()).take(BY_MAX).collect();
        let first_phase = OnceLock::new();
        let controlled = |current: Option<&Definition>| {
            let (kind, name) = (Kind::Campaign.name().to_owned(), name.to_owned());
            let Some((definition, campaign)) = current.zip(current.and_then(Definition::campaign))
            else {
                return Err(MetaRefusal::DefinitionNotFound { kind, name }.into());
            };
            // If the phase ends by itself at the same moment, a second attempt must not end the next one, too.
            let phase = campaign.state.phase;
            if *first_phase.get_or_init(|| phase) != phase && control == Control::Next {
                let problem = format!("phase {phase} has just begun");
                return Err(MetaRefusal::CampaignForbids { name, problem }.into());
            }
            let state = decision::control(campaign, control, &by, self.now())
                .map_err(|problem| MetaRefusal::CampaignForbids { name, problem })?;
            Ok(with_state(definition.content.document().clone(), &state))
        };
        self.redefine(Kind::Campaign, name, controlled).await
    }
}

/// A campaign's document with this state.
pub(crate) fn with_state(mut document: Object, state: &State) -> Object {
    document.insert("state".to_owned(), Value::Object(state.document()));
    document
}
