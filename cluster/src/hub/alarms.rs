//! Alarms: methods of the [`Cluster`] handle for the people who look after them.

use drover_core::alarm::{Alarm, Alarms, COMMENT_CHARACTERS_MAX, Handling};
use drover_core::ids::{DeviceId, ShardId};
use drover_core::operations::HandleAlarm;

use crate::error::{Error, check_limit, unexpected};
use crate::hub::cluster::Cluster;
use crate::wire::request::{Answer, Request};

/// Alarms of some devices or modules.
#[derive(Debug, Clone, Default)]
pub struct AlarmPage {
    /// Sorted by shard, device and rule. Those that ended in the last days are among them.
    pub alarms: Vec<(DeviceId, Alarm)>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<(ShardId, Option<DeviceId>)>,
}

impl Cluster {
    /// The alarms of up to `limit` devices (1 to 1000). Linearizable.
    pub async fn alarms(
        &self,
        from: Option<(ShardId, Option<DeviceId>)>,
        limit: u32,
    ) -> Result<AlarmPage, Error> {
        let meta = self.meta().ok_or(Error::NotInitialized)?;
        let limit = check_limit(limit)?;
        let (first, mut after) = from.map_or((None, None), |(shard, after)| (Some(shard), after));
        let (mut page, mut devices) = (AlarmPage::default(), 0);
        for shard in meta.shard_count.shards().skip_while(|shard| Some(*shard) < first) {
            loop {
                if devices == limit {
                    page.next = Some((shard, after));
                    return Ok(page);
                }
                let (device, limit) = (None, limit - devices);
                let request = Request::Alarms { device, after: after.clone(), limit };
                let found = self.read_alarms(shard, request).await?;
                devices += found.len() as u32;
                // A shard may have more than it answers at once.
                after = found.last().map(|(device, _)| device.clone());
                page.add(found);
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(page)
    }

    /// The alarms of one device or module. Linearizable.
    pub async fn alarms_of(&self, device: &DeviceId) -> Result<AlarmPage, Error> {
        let request = Request::Alarms { device: Some(device.clone()), after: None, limit: 1 };
        let mut page = AlarmPage::default();
        page.add(self.read_alarms(self.shard_of(device)?, request).await?);
        Ok(page)
    }

    pub(crate) async fn read_alarms(
        &self,
        shard: ShardId,
        request: Request,
    ) -> Result<Vec<(DeviceId, Alarms)>, Error> {
        let Answer::Alarms(alarms) = self.read(shard, request).await? else {
            return Err(unexpected(shard));
        };
        Ok(alarms)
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
        self.ask(device, HandleAlarm { rule, by, handling }).await
    }
}

impl AlarmPage {
    fn add(&mut self, found: Vec<(DeviceId, Alarms)>) {
        for (device, alarms) in found {
            self.alarms.extend(alarms.into_values().map(|alarm| (device.clone(), alarm)));
        }
    }
}

fn check_length(field: &str, text: &str) -> Result<(), Error> {
    if text.chars().nth(COMMENT_CHARACTERS_MAX).is_none() {
        return Ok(());
    }
    let problem = format!("use at most {COMMENT_CHARACTERS_MAX} characters");
    Err(Error::Invalid { field: field.to_owned(), problem })
}
