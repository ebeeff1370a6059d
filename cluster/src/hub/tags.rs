//! Dates a change of tags back, so that scopes and consumption count it from an earlier time (decision 130).

use drover_core::change::TwinUpdate;
use drover_core::document::Object;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::operations::{BackdateTags, Operation as _, UpdateTwin};
use drover_core::tag_history::Moment;
use drover_core::twin::Twin;

use crate::error::Error;
use crate::hub::cluster::Cluster;

impl Cluster {
    /// Patches a twin, and then dates its tags back. Repeat it after a failure: until then, the tags count from now on.
    pub async fn patch_since(
        &self,
        device: &DeviceId,
        update: UpdateTwin,
        since: LogTime,
    ) -> Result<Box<Twin>, Error> {
        // A scope could reveal the past of its own devices.
        self.check_unscoped()?;
        let meta = self.meta().ok_or(Error::NotInitialized)?;
        meta.allows(BackdateTags::LEVEL).map_err(|it| Error::RefusedByMeta(it.into()))?;
        let wrong = |problem: &str| Error::Invalid {
            field: "since".to_owned(),
            problem: problem.to_owned(),
        };
        let patch =
            update.tags.clone().filter(|tags| !tags.is_empty() && update.mode == TwinUpdate::Merge);
        let patch = patch
            .ok_or_else(|| wrong("it needs a patch of tags: name the tags that it corrects"))?;
        if since > self.now() {
            return Err(wrong("it is in the future: use an earlier time, or none for now"));
        }
        let twin = self.ask(device, update).await?;
        Box::pin(self.backdate_tags(device, patch, since)).await?;
        Ok(twin)
    }

    /// Makes the tags of a patch count from an earlier time on. The twin must have them already.
    pub async fn backdate_tags(
        &self,
        device: &DeviceId,
        patch: Object,
        since: LogTime,
    ) -> Result<(), Error> {
        let offset = self.offset_at(self.shard_of(device)?, since).await?;
        self.ask(device, BackdateTags { patch, since: Moment { offset, at: since, ahead: None } })
            .await
    }
}
