//! Alarms: methods of the [`Cluster`] handle for the people who look after them.

use std::sync::Arc;

use drover_core::alarm::notices::{Call, Told};
use drover_core::alarm::{Alarm, Alarms, COMMENT_CHARACTERS_MAX, Handling};
use drover_core::change::Refusal;
use drover_core::definitions::{Definition, Kind};
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::DeviceId;
use drover_core::operations::HandleAlarm;

use crate::consumers::twins::Records;
use crate::error::Error;
use crate::hub::cluster::{Cluster, PageStart};
use crate::reads::alarms::{GetAlarms, ListAlarms};

/// Alarms of some devices or modules.
#[derive(Debug, Clone, Default)]
pub struct AlarmPage {
    /// Sorted by shard, device and rule. Those that ended in the last days are among them.
    pub alarms: Vec<(DeviceId, Alarm)>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<PageStart>,
}

impl Cluster {
    /// The alarms of up to `limit` devices (1 to 1000). Linearizable.
    pub async fn alarms(&self, from: Option<PageStart>, limit: u32) -> Result<AlarmPage, Error> {
        let mut page = self.alarm_records(from, limit).await?;
        page.alarms.retain(|(_, alarm)| alarm.is_visible());
        Ok(page)
    }

    /// The same with the hidden records of rules that only act.
    pub(crate) async fn alarm_records(
        &self,
        from: Option<PageStart>,
        limit: u32,
    ) -> Result<AlarmPage, Error> {
        let read = |after, limit| ListAlarms { after, limit };
        let found = self.scan_covered(from, limit, read, |it: &(DeviceId, Alarms)| &it.0);
        let (mut found, next) = found.await?;
        if let Some(scope) = self.scope() {
            let identities = found.iter().map(|it| it.0.clone()).collect();
            let visible = self.visible(scope, identities).await?;
            for (device, alarms) in &mut found {
                let start = visible.get(&*device).map(|it| it.start);
                alarms.retain(|_, alarm| start.is_some_and(|start| self.shows_alarm(start, alarm)));
            }
        }
        Ok(self.alarm_page(found, next))
    }

    /// The alarms of one device or module. Linearizable.
    ///
    /// A scoped caller does not see the alarms of groups, so its suppressed alarms show who was told of their groups.
    pub async fn alarms_of(&self, device: &DeviceId) -> Result<AlarmPage, Error> {
        let mut alarms = self.shown_alarms(device).await?;
        if self.scope().is_some() {
            for alarm in alarms.values_mut().filter(|alarm| alarm.is_open()) {
                let Some(group) = alarm.suppressed_by() else { continue };
                let told = self.unscoped().told_for(device, group, &alarm.rule).await?;
                let all = &mut alarm.notices.get_or_insert_default().told;
                all.extend(told);
                all.sort_by_key(|told| told.at);
            }
        }
        Ok(self.alarm_page(vec![(device.clone(), alarms)], None))
    }

    async fn shown_alarms(&self, device: &DeviceId) -> Result<Alarms, Error> {
        let mut alarms = self.read(self.shard_of(device)?, GetAlarms(device.clone())).await?;
        let start = self.start_of(device).await?;
        alarms.retain(|_, alarm| alarm.is_visible() && self.shows_alarm(start, alarm));
        Ok(alarms)
    }

    /// An alarm as this handle returns it. `None`: it is hidden. `start`: that of its device, which the scope must cover.
    pub(crate) fn shown_alarm(&self, start: HistoryCutoff, alarm: &Alarm) -> Option<Alarm> {
        let mut shown = alarm.clone();
        if !self.shows_alarm(start, &mut shown) {
            return None;
        }
        self.redact(&mut shown);
        Some(shown)
    }

    fn shows_alarm(&self, start: HistoryCutoff, alarm: &mut Alarm) -> bool {
        self.scope().is_none_or(|scope| {
            !scope.is_foreign(&alarm.rule)
                && self.shared.groups.definitions().show_alarm(start, alarm)
        })
    }

    /// The open alarm of a group, if it has one. Linearizable.
    pub(crate) async fn alarm_of_group(
        &self,
        group: &DeviceId,
        rule: &str,
    ) -> Result<Option<Alarm>, Error> {
        match self.read(self.shard_of(group)?, GetAlarms(group.clone())).await {
            Ok(mut all) => Ok(all.remove(rule).filter(|it| it.is_open() && it.common().is_some())),
            Err(Error::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The messages about a group to the contacts of those notifications that select one of its devices. Other messages would
    /// show which other parts of the fleet are concerned.
    async fn told_for(
        &self,
        id: &DeviceId,
        group: &DeviceId,
        rule: &str,
    ) -> Result<Vec<Told>, Error> {
        let Some(alarm) = self.alarm_of_group(group, rule).await? else { return Ok(Vec::new()) };
        let mut records = Vec::new();
        for id in id.with_owner() {
            records.push(Records(self.device(&id).await?, Arc::new(self.twin(&id).await?)));
        }
        let is_own = |call: &Call| {
            let found = self.definition(Kind::Notification, &call.notification).ok();
            let found = found.as_deref().and_then(Definition::notification);
            found.is_some_and(|it| it.selects(records.iter().map(Records::row)))
        };
        let told = alarm.told().iter().filter(|told| alarm.calls_of(&told.contact).any(&is_own));
        Ok(told.cloned().collect())
    }

    /// Acknowledges, de-escalates, clears, shelves, assigns or comments an alarm. `by`: who does it.
    pub async fn handle_alarm(
        &self,
        device: &DeviceId,
        rule: &str,
        by: &str,
        handling: Handling,
    ) -> Result<(), Error> {
        check_length("by", by)?;
        match &handling {
            Handling::Assign { to } => check_length("assign", to)?,
            Handling::Comment { text } => check_length("comment", text)?,
            Handling::Acknowledge
            | Handling::Deescalate
            | Handling::Clear
            | Handling::Shelve { .. } => {}
        }
        let (rule, by) = (rule.to_owned(), by.to_owned());
        if self.scope().is_some() && !Box::pin(self.shown_alarms(device)).await?.contains_key(&rule)
        {
            return Err(Refusal::AlarmNotFound { device: device.clone(), rule }.into());
        }
        self.ask(device, HandleAlarm { rule, by, handling }).await
    }

    fn alarm_page(&self, found: Vec<(DeviceId, Alarms)>, next: Option<PageStart>) -> AlarmPage {
        let each = |(device, alarms): (DeviceId, Alarms)| {
            alarms.into_values().map(move |mut alarm| {
                self.redact(&mut alarm);
                (device.clone(), alarm)
            })
        };
        AlarmPage { alarms: found.into_iter().flat_map(each).collect(), next }
    }
}

fn check_length(field: &str, text: &str) -> Result<(), Error> {
    if text.chars().nth(COMMENT_CHARACTERS_MAX).is_none() {
        return Ok(());
    }
    let problem = format!("use at most {COMMENT_CHARACTERS_MAX} characters");
    Err(Error::Invalid { field: field.to_owned(), problem })
}
