//! Parses the parameters of back ends, whatever the protocol: ids, etags, page sizes.

use drover_base::user_input;
use drover_cluster::wire::Invalid;
use drover_core::change::Condition;
use drover_core::ids::{DeviceId, Etag, InvalidId};
use drover_core::provisioning::RegistrationId;

/// The most results that a page may have.
pub const PAGE_SIZE_MAX: u32 = 1_000;
pub const PAGE_SIZE_DEFAULT: u32 = 100;
/// The longest status reason, in characters (as in the identity registry of Azure IoT Hub).
const STATUS_REASON_CHARACTERS_MAX: usize = 128;

/// Blanks around the id are removed: no id contains any, so they come from copying.
pub fn device_id(field: &str, id: &str) -> Result<DeviceId, Invalid> {
    let id = user_input::trimmed(id);
    id.parse().map_err(|problem: InvalidId| {
        let parts: Vec<_> = id.split('~').map(|part| DeviceId::encoded(part).to_string()).collect();
        let is_name =
            matches!(problem, InvalidId::Character { character } if !"/~".contains(character));
        let Some(encoded) = parts.join("~").parse::<DeviceId>().ok().filter(|_| is_name) else {
            return Invalid::new(field, problem);
        };
        Invalid::new(
            field,
            format!("{problem}. If a topic or a gateway has named the device, its id is {encoded}"),
        )
    })
}

pub fn registration_id(id: &str) -> Result<RegistrationId, Invalid> {
    user_input::trimmed(id).parse().map_err(|problem| Invalid::new("registration_id", problem))
}

/// The device itself or, if `module` is not empty, one of its modules.
pub fn identity(device: &str, module: &str) -> Result<DeviceId, Invalid> {
    let device = device_id("device_id", device)?;
    if module.is_empty() {
        return Ok(device);
    }
    let module = user_input::trimmed(module)
        .parse()
        .map_err(|problem| Invalid::new("module_id", problem))?;
    Ok(device.module(&module))
}

/// The `device_id` and `module_id` of an identity in answers. The module is empty for a device.
pub fn names(id: &DeviceId) -> (String, String) {
    let (device, module) = id.names();
    (device.to_owned(), module.unwrap_or_default().to_owned())
}

/// Parses the etag of a condition, with or without quotes and the mark of a weak etag. An empty etag and `*` match any state.
pub fn condition(field: &str, etag: &str) -> Result<Condition, Invalid> {
    // The SDK for C# keeps the quotes of the header in its objects, so they can arrive twice.
    let bare = user_input::unquoted(etag);
    let bare = bare.strip_prefix("W/").unwrap_or(bare).trim_matches(['"', '\\']);
    if bare.is_empty() || bare == "*" {
        return Ok(Condition::Any);
    }
    let etag = bare.parse().map_err(|_| {
        Invalid::new(field, "not an etag of this hub: send one as you have read it")
    })?;
    Ok(Condition::Match(Etag::new(etag)))
}

pub fn page_size(size: u32) -> Result<u32, Invalid> {
    match size {
        0 => Ok(PAGE_SIZE_DEFAULT),
        1..=PAGE_SIZE_MAX => Ok(size),
        _ => Err(Invalid::new("page_size", format!("at most {PAGE_SIZE_MAX} are allowed"))),
    }
}

/// `None` if it is empty.
pub fn status_reason(reason: String) -> Result<Option<String>, Invalid> {
    let characters = reason.chars().count();
    if characters > STATUS_REASON_CHARACTERS_MAX {
        let problem = format!("it has {characters} characters: at most 128 are allowed");
        return Err(Invalid::new("status_reason", problem));
    }
    Ok(Some(reason).filter(|reason| !reason.is_empty()))
}

/// Names that begin with `$` are reserved for modules of the hub itself (`$edgeAgent` and `$edgeHub`).
pub fn check_unreserved(id: &DeviceId) -> Result<(), Invalid> {
    if id.names().1.is_some_and(|module| module.starts_with('$')) {
        return Err(Invalid::new("module_id", "names that begin with $ are the hub's own"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_name_is_shown_as_the_id_that_it_becomes() {
        let problem = |name: &str| device_id("id", name).expect_err("it is no id").problem;
        assert!(problem("Living room").ends_with("its id is Living%20room"));
        assert!(problem("hall~Boiler 1").ends_with("its id is hall~Boiler%201"));
        assert!(!problem("pump/ai").contains("its id is"));
    }

    #[test]
    fn an_etag_is_taken_back_as_it_was_given_quoted_or_not() {
        for text in ["17", "\"17\"", "W/\"17\"", "\"\"17\"\""] {
            assert_eq!(condition("if_match", text), Ok(Condition::Match(Etag::new(17))));
        }
        for text in ["", "*", "\"*\"", "W/\"*\""] {
            assert_eq!(condition("if_match", text), Ok(Condition::Any));
        }
        assert!(condition("if_match", "AAAA=").is_err());
    }

    #[test]
    fn an_identity_is_a_device_or_one_of_its_modules() {
        for (device, module) in [("pump", ""), ("pump", "ai")] {
            let id = identity(device, module).expect("it is legal");
            assert_eq!(names(&id), (device.to_owned(), module.to_owned()));
        }
        let pasted = identity(" pump\r\n", "\u{200e}ai").expect("it is legal");
        assert_eq!(names(&pasted), ("pump".to_owned(), "ai".to_owned()));
        assert_eq!(device_id("id", "pump 7").expect_err("two words").field, "id");
        let field = |device, module| identity(device, module).map_err(|invalid| invalid.field);
        assert_eq!(field("pump/ai", ""), Err("device_id".into()));
        assert_eq!(field("pump", "a/i"), Err("module_id".into()));
        assert_eq!(field("", "ai"), Err("device_id".into()));
    }
}
