//! Alarms: methods of the [`Cluster`] handle for the people who look after them.

use drover_core::alarm::{Alarm, Alarms, COMMENT_CHARACTERS_MAX, Handling};
use drover_core::ids::DeviceId;
use drover_core::operations::HandleAlarm;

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
        let read = |after, limit| ListAlarms { after, limit };
        let found = self.scan_covered(from, limit, read, |it: &(DeviceId, Alarms)| &it.0);
        let (found, next) = found.await?;
        Ok(self.alarm_page(found, next))
    }

    /// The alarms of one device or module. Linearizable.
    pub async fn alarms_of(&self, device: &DeviceId) -> Result<AlarmPage, Error> {
        let alarms = self.read(self.shard_of(device)?, GetAlarms(device.clone())).await?;
        Ok(self.alarm_page(vec![(device.clone(), alarms)], None))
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

    fn alarm_page(&self, found: Vec<(DeviceId, Alarms)>, next: Option<PageStart>) -> AlarmPage {
        let each = |(device, alarms): (DeviceId, Alarms)| {
            alarms.into_values().map(move |mut alarm| {
                self.ungroup(&mut alarm);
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
