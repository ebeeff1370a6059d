//! The dialects in which twins carry offers and reports. The reported properties show which one a device speaks.

pub use super::report::Dialect;
use super::report::{self, Report};
use super::{device_update, plain};
use crate::document::Object;
use crate::twin::Twin;

impl Dialect {
    pub fn of(twin: &Twin) -> Self {
        let reported = &twin.reported.properties;
        match (device_update::is_spoken(reported), device_update::is_embedded(reported)) {
            (false, _) => Self::Plain,
            (true, false) => Self::DeviceUpdate,
            (true, true) => Self::EmbeddedDeviceUpdate,
        }
    }

    /// The patch of the desired properties that offers an action.
    pub(crate) fn offer(self, action: u32, content: &Object) -> Object {
        match self {
            Self::Plain => plain::offer(action, content),
            Self::DeviceUpdate | Self::EmbeddedDeviceUpdate => {
                device_update::offer(action, content)
            }
        }
    }

    /// The patch that takes an offer back. `has_ended`: the device has reported the end of the action.
    pub(crate) fn withdrawal(
        self,
        action: u32,
        has_ended: bool,
        desired: &Object,
    ) -> Option<Object> {
        match self {
            Self::Plain => desired.contains_key(plain::MEMBER).then(plain::withdrawal),
            // An agent ignores a deployment that it has finished, and expects it to stay in the twin.
            Self::DeviceUpdate | Self::EmbeddedDeviceUpdate => {
                (!has_ended).then(|| device_update::withdrawal(action, desired))
            }
        }
    }
}

/// The version that a device says it runs.
pub fn version(reported: &Object) -> Option<String> {
    device_update::version(reported).or_else(|| plain::version(reported))
}

/// The hardware of a device. The tag `hardware` counts for a device that reports none.
pub fn hardware(twin: &Twin) -> Option<String> {
    hardware_in(&twin.tags, &twin.reported.properties)
}

pub(crate) fn hardware_in(tags: &Object, reported: &Object) -> Option<String> {
    let tagged = || tags.get("hardware").and_then(report::name);
    device_update::hardware(reported).or_else(|| plain::hardware(reported)).or_else(tagged)
}

/// The report in a patch of the reported properties. `twin` is the twin after the patch.
pub(crate) fn report(patch: &Object, twin: &Twin) -> Option<Report> {
    device_update::report(patch)
        .or_else(|| device_update::refusal(patch, &twin.desired))
        .or_else(|| plain::report(patch, &twin.reported.properties))
}
