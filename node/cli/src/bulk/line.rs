//! Parses files for `bulk-create`: device ids, CSV, the objects that `drover devices list --json` prints, or those
//! that Azure IoT Hub exports.

use drover_base::device_json::{Entry, Mode};
use drover_base::user_input;
use drover_core::device::Status;
use drover_core::document::{Object, Value};
use drover_core::json;
use drover_proto::admin::{CreateDeviceRequest, CreateModuleRequest, DeviceStatus};

use super::csv;
use crate::Failure;

/// All identities that a file lists.
#[derive(Debug, Default)]
pub(super) struct Registrations {
    pub(super) devices: Vec<CreateDeviceRequest>,
    pub(super) modules: Vec<CreateModuleRequest>,
    /// The number of devices and modules that have reported properties.
    pub(super) reporting: usize,
}

/// Errors name the line, or the position in a JSON array.
pub(super) fn parse(text: &str) -> Result<Registrations, Failure> {
    if let Some(separator) = csv::separator(text) {
        let devices = csv::parse(text, separator)?;
        return Ok(Registrations { devices, ..Registrations::default() });
    }
    let mut all = Registrations::default();
    if text.trim_start().starts_with('[') {
        let list = json::parse_value(text.as_bytes());
        let list = list.map_err(|invalid| Failure::Usage(invalid.problem))?;
        let Value::Array(items) = list else { return Ok(all) };
        for (number, item) in (1..).zip(items) {
            let added = if let Value::Object(item) = item {
                all.add(&item)
            } else {
                Err("it is not an object".to_owned())
            };
            added.map_err(|problem| Failure::Usage(format!("item {number}: {problem}")))?;
        }
        return Ok(all);
    }
    for (number, line) in (1..).zip(text.lines()) {
        all.add_line(user_input::trimmed(line))
            .map_err(|problem| Failure::Usage(format!("line {number}: {problem}")))?;
    }
    Ok(all)
}

impl Registrations {
    fn add_line(&mut self, line: &str) -> Result<(), String> {
        if line.starts_with('{') {
            let line = json::parse_object(line.as_bytes()).map_err(|error| error.problem)?;
            return self.add(&line);
        }
        if !line.is_empty() {
            self.devices.push(CreateDeviceRequest { id: line.to_owned(), ..Default::default() });
        }
        Ok(())
    }

    fn add(&mut self, line: &Object) -> Result<(), String> {
        let entry = Entry::read(line)?;
        refuse_other_work(line, &entry)?;
        let Entry { device: id, module: module_id, authentication, .. } = entry;
        if id.is_empty() {
            return Err("deviceId is missing".to_owned());
        }
        self.reporting += usize::from(entry.reported.is_some_and(|reported| !reported.is_empty()));
        let [tags, desired] = [entry.tags, entry.desired]
            .map(|section| section.as_ref().map(json::render_object).unwrap_or_default());
        if !module_id.is_empty() {
            let device_id = id;
            let module =
                CreateModuleRequest { device_id, module_id, authentication, tags, desired };
            self.modules.push(module);
            return Ok(());
        }
        let status = match entry.status {
            None => DeviceStatus::Unspecified,
            Some(Status::Enabled) => DeviceStatus::Enabled,
            Some(Status::Disabled) => DeviceStatus::Disabled,
        };
        self.devices.push(CreateDeviceRequest {
            id,
            status: status.into(),
            status_reason: entry.status_reason,
            authentication,
            tags,
            desired,
        });
        Ok(())
    }
}

/// Refuses lines that ask for an update or a deletion only, as Azure's import files can. Also refuses lines without
/// keys or thumbprints: the device would get new keys, and could not connect with its old ones.
fn refuse_other_work(line: &Object, entry: &Entry) -> Result<(), String> {
    if !matches!(entry.mode, Mode::Create | Mode::CreateOrUpdate) {
        return Err(
            "importMode: this command only creates devices, use drover import azure".to_owned()
        );
    }
    if line.contains_key("authenticationType") && !line.contains_key("authentication") {
        return Err(
            "it has an authenticationType, but no authentication with keys or thumbprints: \
                    export the devices with their keys"
                .to_owned(),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::{self, authentication::Kind};

    use super::*;
    use crate::output::json_text;

    fn problem(text: &str) -> String {
        match parse(text) {
            Err(Failure::Usage(problem)) => problem,
            other => panic!("{text} was taken: {other:?}"),
        }
    }

    #[test]
    fn a_line_is_an_id_or_an_object() {
        let text =
            "a\n\n  b \n{\"deviceId\":\"c\",\"status\":\"disabled\",\"tags\":{\"x\":1.50}}\n";
        let devices = parse(text).expect("all lines are valid").devices;
        let ids: Vec<_> = devices.iter().map(|device| device.id.as_str()).collect();
        assert_eq!(ids, ["a", "b", "c"]);
        assert_eq!(devices[2].status(), DeviceStatus::Disabled);
        assert_eq!(devices[2].tags, r#"{"x":1.50}"#);
    }

    #[test]
    fn a_mistake_is_reported_by_its_line_before_anything_is_sent() {
        for bad in ["{\"name\":\"c\"}", "{", "{\"deviceId\":\"c\",\"status\":\"on\"}", "{\"id\":7}"]
        {
            let problem = problem(&format!("a\n{bad}"));
            assert!(problem.starts_with("line 2:"), "{problem}");
        }
        assert!(problem("[{\"id\":\"a\"},7]").starts_with("item 2:"));
        let other_work = problem(r#"{"id":"a","importMode":"Delete"}"#);
        assert!(other_work.contains("only creates"), "{other_work}");
        let without_keys = problem(r#"{"deviceId":"a","authenticationType":"sas"}"#);
        assert!(without_keys.contains("with their keys"), "{without_keys}");
    }

    #[test]
    fn what_was_exported_can_be_imported() {
        let keys =
            admin::SymmetricKeys { primary_key: "A".to_owned(), secondary_key: "B".to_owned() };
        let authentication = Some(admin::Authentication { kind: Some(Kind::Sas(keys)) });
        let exported = admin::Device {
            id: "pump".to_owned(),
            status: DeviceStatus::Enabled.into(),
            authentication: authentication.clone(),
            ..admin::Device::default()
        };
        let line = json_text(&crate::json::of(&exported));
        for text in [line.clone(), format!("[\n{line}\n]")] {
            let imported = parse(&text).expect("it is valid").devices.remove(0);
            assert_eq!((&imported.id, &imported.authentication), (&exported.id, &authentication));
        }
    }

    #[test]
    fn the_devices_that_azure_exports_keep_keys_thumbprints_twins_and_modules() {
        let text = concat!(
            r#"{"id":"a","eTag":"MQ==","status":"enabled","authentication":{"symmetricKey":{"primaryKey":"A","secondaryKey":"B"},"x509Thumbprint":{"primaryThumbprint":null,"secondaryThumbprint":null},"type":"sas"},"twinETag":"AAAAAAAAAAE=","tags":{"site":7},"properties":{"desired":{"rate":5,"$version":2},"reported":{"on":true,"$version":3}},"capabilities":{"iotEdge":false}}"#,
            "\r\n",
            r#"{"id":"b","importMode":"createOrUpdate","status":"Disabled","authentication":{"thumbprint":{"primaryThumbprint":"AB"},"type":"SELF_SIGNED"}}"#,
            "\r\n",
            r#"{"id":"a","moduleId":"ai","authentication":{"symmetricKey":{"primaryKey":"C"},"type":"sas"}}"#,
        );
        let Registrations { devices, modules, reporting } = parse(text).expect("it is valid");
        let kind = |given: &Option<admin::Authentication>| given.clone().and_then(|it| it.kind);
        let keys = |primary: &str, secondary: &str| {
            let (primary_key, secondary_key) = (primary.to_owned(), secondary.to_owned());
            Some(Kind::Sas(admin::SymmetricKeys { primary_key, secondary_key }))
        };
        let [a, b] = devices.as_slice() else { panic!("{devices:?}") };
        assert_eq!((a.id.as_str(), kind(&a.authentication)), ("a", keys("A", "B")));
        assert_eq!((a.tags.as_str(), a.desired.as_str()), (r#"{"site":7}"#, r#"{"rate":5}"#));
        let thumbprints = admin::Thumbprints { primary: "AB".to_owned(), ..Default::default() };
        assert_eq!(kind(&b.authentication), Some(Kind::SelfSigned(thumbprints)));
        assert_eq!(b.status(), DeviceStatus::Disabled);
        let [module] = modules.as_slice() else { panic!("{modules:?}") };
        assert_eq!((module.device_id.as_str(), module.module_id.as_str()), ("a", "ai"));
        assert_eq!((kind(&module.authentication), reporting), (keys("C", ""), 1));
    }
}
