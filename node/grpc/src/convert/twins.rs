//! Converts twins and their updates between protobuf and typed values.

use drover_core::change::TwinUpdate;
use drover_core::documents::{WriteVersions, metadata};
use drover_core::ids::{DeviceId, LogTime, Version};
use drover_core::twin::{Section, Twin};
use drover_core::{json, operations};
use drover_proto::admin;

use super::documents;
use crate::status::Invalid;

/// An update of a twin by a back end.
pub(crate) struct UpdateTwin {
    pub(crate) device: DeviceId,
    pub(crate) change: operations::UpdateTwin,
    pub(crate) since: Option<LogTime>,
}

impl UpdateTwin {
    /// `mode` depends on the method that was called.
    pub(crate) fn from_request(
        request: admin::UpdateTwinRequest,
        mode: TwinUpdate,
    ) -> Result<Self, Invalid> {
        let change = operations::UpdateTwin {
            if_match: super::condition("if_match", &request.if_match)?,
            expected_desired: Some(request.if_desired_version)
                .filter(|version| *version != 0)
                .map(Version::new),
            mode,
            tags: documents::object("tags", &request.tags)?,
            desired: documents::object("desired", &request.desired)?,
        };
        let since = super::optional_time("since", request.since)?;
        Ok(Self { device: super::identity(&request.device_id, &request.module_id)?, change, since })
    }
}

pub(crate) fn twin(device: &DeviceId, twin: &Twin) -> admin::Twin {
    let (device_id, module_id) = super::names(device);
    admin::Twin {
        device_id,
        module_id,
        etag: twin.etag.to_string(),
        version: twin.version.get(),
        tags: json::render_object(&twin.tags),
        desired: Some(section(&twin.desired, WriteVersions::Shown)),
        reported: Some(section(&twin.reported, WriteVersions::Hidden)),
    }
}

fn section(section: &Section, versions: WriteVersions) -> admin::TwinSection {
    admin::TwinSection {
        properties: json::render_object(&section.properties),
        version: section.version.get(),
        metadata: json::render_object(&metadata(&section.metadata, versions)),
    }
}

#[cfg(test)]
mod tests {
    use drover_core::change::Condition;
    use drover_core::ids::Etag;

    use super::*;

    #[test]
    fn what_is_not_given_is_no_condition_and_no_section() {
        let request =
            admin::UpdateTwinRequest { device_id: "pump".to_owned(), ..Default::default() };
        let update = UpdateTwin::from_request(request, TwinUpdate::Merge).expect("it is valid");
        assert_eq!(update.change.if_match, Condition::Any);
        assert_eq!(update.change.expected_desired, None);
        assert_eq!((update.change.tags, update.change.desired), (None, None));
    }

    #[test]
    fn both_conditions_are_carried() {
        let request = admin::UpdateTwinRequest {
            device_id: "pump".to_owned(),
            if_match: "4".to_owned(),
            if_desired_version: 2,
            desired: "{}".to_owned(),
            ..Default::default()
        };
        let update = UpdateTwin::from_request(request, TwinUpdate::Replace).expect("it is valid");
        assert_eq!(update.change.if_match, Condition::Match(Etag::new(4)));
        assert_eq!(update.change.expected_desired, Some(Version::new(2)));
        assert_eq!(update.change.desired, Some(drover_core::document::Object::new()));
    }
}
