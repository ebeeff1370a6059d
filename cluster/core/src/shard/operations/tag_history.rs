//! Corrects and expires a [`TagHistory`](crate::tag_history::TagHistory). The shell loads and writes that record.

use minicbor::{Decode, Encode};

use super::{Facts, Operation};
use crate::document::{Object, merged};
use crate::ids::GenerationId;
use crate::level::FeatureLevel;
use crate::refusal::Refusal;
use crate::subject::Subject;
use crate::tag_history::Moment;

/// Dates a patch of tags back. It follows that patch, and is refused if another one has changed these tags since.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct BackdateTags {
    #[n(0)]
    pub patch: Object,
    #[n(1)]
    pub since: Moment,
}

/// Drops the tags of a deleted identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ForgetTags(#[n(0)] pub GenerationId);

impl Operation for BackdateTags {
    type Answer = ();

    const LEVEL: FeatureLevel = FeatureLevel::THIRD;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?;
        let twin = subject.twin();
        if merged(&twin.tags, &self.patch) != *twin.tags {
            return Err(Refusal::EtagMismatch { current: twin.etag });
        }
        Ok(())
    }
}

impl Operation for ForgetTags {
    type Answer = ();

    const LEVEL: FeatureLevel = FeatureLevel::THIRD;

    fn facts(&self) -> Facts<'_> {
        Facts { frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, _: &mut Subject<'_>) -> Result<(), Refusal> {
        Ok(())
    }
}
