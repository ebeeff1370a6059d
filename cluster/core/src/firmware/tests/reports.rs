//! What devices report in each dialect, and how that moves their actions.

use super::fleet::document;
use super::samples::{device, second};
use crate::document::Object;
use crate::firmware::dialect::{self, Dialect};
use crate::firmware::poll::Poll;
use crate::firmware::report::{Report, Reported};
use crate::firmware::window;
use crate::ids::{Etag, Version};
use crate::testing::object;
use crate::twin::{Metadata, Twin};

/// It was written in second 100.
fn twin(tags: &str, reported: &str) -> Twin {
    let mut twin = Twin::new(Etag::new(1), &object(tags), &Object::new(), second(0)).unwrap();
    twin.reported.properties = document(reported);
    twin.reported.metadata = Metadata::of(&twin.reported.properties, second(100), Version::new(2));
    twin
}

#[test]
fn a_report_moves_an_action_only_if_it_names_it_or_says_what_the_device_runs() {
    use Reported::{Cancelled, Failed, Installed, Running, Working};
    for (before, id, status, running, after) in [
        ("offered", 11, Working, Some("1.0"), "working 40"),
        ("offered", 12, Working, Some("1.0"), "offered"),
        ("working", 11, Installed, Some("1.0"), "installed 40"),
        ("installed", 11, Working, Some("1.0"), "installed 40"),
        ("working", 12, Running, Some("2.0"), "succeeded"),
        ("working", 11, Running, None, "failed it reported success, but runs an unknown version"),
        ("working", 11, Failed, None, "failed full"),
        ("working", 11, Cancelled, None, "failed it refused the update"),
        ("cancelling", 11, Failed, None, "cancelled"),
        ("cancelling", 12, Running, Some("1.0"), "cancelled"),
        ("succeeded", 11, Running, Some("2.0"), "succeeded"),
        ("succeeded", 11, Running, None, "succeeded"),
        ("succeeded rollback=succeeded", 12, Running, Some("2.0"), "succeeded"),
        ("cancelled", 11, Running, Some("1.0"), "cancelled"),
    ] {
        let mut membership = device(&format!("spring={before} unseen")).updates.0.remove(0);
        let was_open = membership.action().state.is_open();
        let error = Some("full".to_owned());
        membership.hear(
            &Report { action: Some(id), status, progress: Some(40), error },
            running,
            second(60),
        );
        let action = membership.action();
        let more = action.detail.clone().or(action.progress.map(|it| it.to_string()));
        let shown = format!("{} {}", action.state.name(), more.unwrap_or_default());
        assert_eq!(shown.trim_end(), after, "{before} {status:?}");
        assert_eq!(membership.update.offer.unwrap().is_seen, was_open && id == 11);
    }
}

#[test]
fn each_dialect_says_how_far_an_action_is() {
    let read = |patch: &str| dialect::report(&object(patch), &twin("{}", "{firmware:{id:11}}"));
    for (said, status, action, progress) in [
        ("{progress:0}", Reported::Working, Some(11), Some(0)),
        ("{state:installed,progress:150}", Reported::Installed, Some(11), Some(100)),
        ("{state:cancelled,id:12,progress:-1}", Reported::Cancelled, Some(12), None),
        ("{version:2}", Reported::Running, None, None),
    ] {
        let expected = Report { action, status, progress, error: None };
        assert_eq!(read(&format!("{{firmware:{said}}}")), Some(expected));
    }
    for (state, code, status) in
        [(0, 1, Reported::Running), (6, 0, Reported::Working), (0, -1, Reported::Cancelled)]
    {
        let agent = format!("{{state:{state},lastInstallResult:{{resultCode:{code}}}}}");
        assert_eq!(read(&format!("{{deviceUpdate:{{agent:{agent}}}}}")).unwrap().status, status);
    }
    let long = read(&format!("{{firmware:{{error:x{}}}}}", "é".repeat(200))).unwrap();
    assert_eq!(long.error.unwrap().len(), 255);
}

#[test]
fn a_twin_shows_the_dialect_the_version_the_hardware_and_the_zone_of_its_device() {
    let agent = |model: u8| {
        format!(
            r#"{{"deviceUpdate": {{"agent": {{"installedUpdateId": "{{\"version\": \"3.1\"}}",
            "deviceProperties": {{"manufacturer": "m", "model": "b", "contractModelId": "x;{model}"}}}}}}}}"#
        )
    };
    for (reported, dialect, version, hardware) in [
        ("{}", Dialect::Plain, None, "tag"),
        ("{firmware:{version:2,hardware:a}}", Dialect::Plain, Some("2"), "a"),
        (&agent(3), Dialect::DeviceUpdate, Some("3.1"), "m,b"),
        (&agent(2), Dialect::EmbeddedDeviceUpdate, Some("3.1"), "m,b"),
    ] {
        let twin = twin("{hardware:tag}", reported);
        assert_eq!(Dialect::of(&twin), dialect);
        assert_eq!(dialect::version(&twin.reported.properties).as_deref(), version);
        assert_eq!(dialect::hardware(&twin).as_deref(), Some(hardware));
    }
    let zone = |tags| window::zone(&twin(tags, "{timeZone:own}")).unwrap();
    assert_eq!(["{}", "{timeZone:tag}"].map(zone), ["own", "tag"]);
}

#[test]
fn an_agent_of_device_update_is_asked_to_cancel_only_what_it_has_not_finished() {
    let desired = Dialect::DeviceUpdate.offer(11, &object("{rootKeyPackageUrl:u}"));
    let withdrawal = |has_ended| Dialect::DeviceUpdate.withdrawal(11, has_ended, &desired);
    let expected = document(
        r#"{"deviceUpdate": {"__t": "c", "service": {"workflow": {"action": 255, "id": "11"},
        "rootKeyPackageUrl": "u", "fileUrls": null, "updateManifest": null,
        "updateManifestSignature": null}}}"#,
    );
    assert_eq!([false, true].map(withdrawal), [Some(expected), None]);
}

#[test]
fn a_poll_is_recorded_after_half_of_its_interval_or_if_that_has_changed() {
    let patch = |reported, at, interval_seconds| {
        Poll { at: second(at), interval_seconds }.patch(&twin("{}", reported))
    };
    let known = "{ddiPollSeconds:60}";
    assert_eq!(patch("{}", 100, 60), Some(object(known)));
    assert_eq!([129, 130].map(|at| patch(known, at, 60)), [None, Some(object(known))]);
    assert_eq!(patch(known, 100, 90), Some(object("{ddiPollSeconds:90}")));
}
