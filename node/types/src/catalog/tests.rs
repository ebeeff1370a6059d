//! Classes, permissions and conflicts, with the built-in types and a few others.

use drover_core::broker::OwnTopics;
use drover_core::broker::topic::matches;
use drover_core::definitions::DeviceType;
use drover_core::json::parse_object;

use super::*;

const ACME: &str = r#"{"own": ["acme/{device}/#"], "private": ["data"],
    "common": {"subscribe": ["acme/all/#"], "publish": ["hello/{device}"]}}"#;

fn with(catalog: &Catalog, name: &str, json: &str) -> Result<Catalog, Violation> {
    catalog.with_type(name, Some(&parse_object(json.as_bytes()).expect("it is JSON")))
}

fn catalog() -> Catalog {
    let acme = with(&Catalog::built_in(), "acme", ACME).expect("it is valid");
    let pair = with(&acme, "pair", r#"{"own": ["p/{device:1}/+/{device:2}/#"]}"#).expect("valid");
    with(&pair, "server", r#"{"own": ["app/#"], "owner": "lns"}"#).expect("it is valid")
}

fn id(text: &str) -> DeviceId {
    text.parse().expect("a legal id")
}

#[test]
fn a_topic_has_one_class_and_one_key() {
    let catalog = catalog();
    for (topic, class) in [
        ("boiler/temperature", Class::Owned(id("boiler"))),
        ("tele/plug7/SENSOR", Class::Owned(id("plug7"))),
        ("p/hall/NDATA/7", Class::Owned(id("hall:7"))),
        ("app/1/x", Class::Owned(id("lns"))),
        ("cmnd/tasmotas/POWER", Class::Common(DeviceId::unowned("cmnd"))),
        ("homeassistant/status", Class::Common(DeviceId::unowned("homeassistant"))),
        ("tele", Class::Other(DeviceId::unowned("tele"))),
        ("$SYS/broker", Class::Other(DeviceId::unowned("$SYS"))),
        ("data", Class::Private),
        ("$iothub/twin/GET", Class::Private),
    ] {
        assert_eq!(catalog.classify(topic), class, "{topic}");
    }
}

#[test]
fn all_topics_of_a_narrow_filter_have_its_key() {
    let catalog = catalog();
    let spell = |levels: &[&str]| {
        let mut all: Vec<_> = ["acme", "p", "app", "x", "data"].map(str::to_owned).into();
        for depth in 0..3 {
            let open =
                all.iter().filter(|it| it.matches('/').count() == depth && !it.ends_with('#'));
            let longer =
                open.flat_map(|it| levels.iter().map(move |level| format!("{it}/{level}")));
            all.extend(longer.collect::<Vec<_>>());
        }
        all
    };
    let (topics, mut narrow) = (spell(&["all", "a", "b"]), 0);
    for filter in spell(&["all", "a", "+", "#"]) {
        let Some(key) = catalog.key_of_filter(&filter) else { continue };
        narrow += 1;
        for topic in topics.iter().filter(|topic| matches(&filter, topic)) {
            assert!(catalog.classify(topic).key().is_none_or(|it| *it == key), "{filter}, {topic}");
        }
    }
    assert!(narrow > 150, "only {narrow} are narrow");
    for wide in ["#", "+/temperature", "tele/+/SENSOR", "cmnd/#", "p/hall/#"] {
        assert_eq!(catalog.key_of_filter(wide), None, "{wide}");
    }
}

#[test]
fn a_device_may_use_only_its_own_topics_and_those_that_its_type_shares() {
    let catalog = catalog();
    for (kind, device, filter, may_publish, may_subscribe) in [
        ("generic", "boiler", "boiler/a/b", true, true),
        ("generic", "boiler", "pump/a", false, false),
        ("generic", "boiler", "tele/boiler/STATE", false, false),
        ("generic", "tele", "tele/tele/STATE", false, false),
        ("generic", "cmnd", "cmnd/tasmotas/POWER", false, false),
        ("generic", "$SYS", "$SYS/a", false, false),
        ("generic", "+", "+/a", false, false),
        ("acme", "+", "acme/+/a", false, false),
        ("acme", "#", "acme/#", false, false),
        ("acme", "d", "acme/d/+", true, true),
        ("acme", "d", "d/a", false, false),
        ("acme", "d", "acme/all/reset", false, true),
        ("acme", "all", "acme/all/reset", false, true),
        ("acme", "d", "hello/d", true, false),
        ("acme", "d", "hello/e", false, false),
        ("acme", "d", "data", true, true),
        ("generic", "data", "data", false, false),
        ("pair", "hall:7", "p/hall/NCMD/7/x", true, true),
        ("pair", "hall:7", "p/hall/NCMD/8", false, false),
        ("esphome", "d", "homeassistant/lock/d/door/config", true, false),
        ("esphome", "d", "homeassistant/lock/e/door/config", false, false),
        ("esphome", "d", "homeassistant/status", false, true),
        ("esphome", "d", "esphome/discover", false, true),
        ("esphome", "d", "esphome/discover/d", true, false),
        ("esphome", "d", "esphome/discover/e", false, false),
        ("esphome", "d", "esphome/ping/d", false, true),
        ("zigbee2mqtt", "z", "homeassistant/light/0x1/light/config", true, true),
        ("zigbee2mqtt", "z", "homeassistant/status", false, true),
        ("server", "lns", "app/1/x", true, true),
        ("server", "other", "app/1/x", false, false),
    ] {
        let (kind, device) = (catalog.get(kind).expect(kind), id(device));
        let found = (
            catalog.may_publish(&kind, &device, filter),
            catalog.may_subscribe(&kind, &device, filter),
        );
        assert_eq!(found, (may_publish, may_subscribe), "{device} and {filter}");
    }
}

#[test]
fn a_mistake_or_a_conflict_is_refused_with_its_place() {
    let catalog = catalog();
    for (json, path, problem) in [
        (r#"{"own": ["acme/x/{device}"]}"#, "own", "the type acme"),
        (r#"{"own": ["app/#"], "owner": "second"}"#, "own", "the type server"),
        (r#"{"own": ["tele/x/{device}"]}"#, "", "tasmota would stop working"),
        (r#"{"common": {"subscribe": ["acme/+/secret"]}}"#, "common", "the type acme own"),
        (r#"{"private": ["p/#"]}"#, "private", "the type pair own"),
        (r#"{"common": {"publish": ["data/#"]}}"#, "private", "is common"),
        (r#"{"common": {"publish": ["+/x"]}}"#, "common.publish[0]", "fixed level"),
        (r#"{"own": ["new/#"]}"#, "own[0]", "owner"),
        (r#"{"own": ["+/{device}"]}"#, "own[0]", "begin with"),
        (r#"{"own": ["$drover/{device}"]}"#, "own[0]", "reserved"),
        (r#"{"up": [{}, {"decode": "js:gone"}]}"#, "up[1].decode", "no codec gone"),
        (r#"{"up": [{"map": {"a": []}}]}"#, "up[0].map", "a boolean"),
        (r#"{"up": [{"topics": "a"}]}"#, "up[0].topics", "unknown key"),
        (r#"{"down": {"a": {"topic": "x/+"}}}"#, "down.a.topic", "use only"),
        (r#"{"down": {"a": {"reply": true}}}"#, "down.a.reply", "add an up row"),
    ] {
        let wrong = with(&catalog, "new", json).expect_err(json);
        assert!(wrong.path == path && wrong.problem.contains(problem), "{json}: {wrong:?}");
    }
}

#[test]
fn only_other_owners_and_common_topics_among_owned_ones_move_homes() {
    let catalog = catalog();
    let moved = |name, json| catalog.homes.moved(&with(&catalog, name, json).expect(json).homes);
    assert_eq!(moved("new", r#"{"own": ["new/{device}", "acme/{device}/x"]}"#), ["new/#"]);
    assert_eq!(moved("pair", r#"{"own": ["p/x/{device}"]}"#), ["p/#"]);
    assert_eq!(moved("new", r#"{"common": {"publish": ["news/#", "acme/x/#"]}}"#), ["acme/x/#"]);
}

/// Scopes rely on the core, which cannot read the built-in types.
#[test]
fn the_core_knows_which_types_have_common_topics() {
    let catalog = with(&catalog(), "shelly", r#"{"own": ["{device}/#"]}"#).expect("it is valid");
    for catalog in [Catalog::built_in(), catalog] {
        for kind in catalog.types() {
            let defined = catalog.defined.iter().find(|(name, _)| *name == kind.name);
            let known = DeviceType::has_common_topics(&kind.name, defined.map(|(_, it)| &**it));
            let count = kind.common.publish.len() + kind.common.subscribe.len();
            assert_eq!(known, count > 0, "{}", kind.name);
        }
    }
}

/// A deletion relies on the core, too.
#[test]
fn the_core_knows_the_own_topics_of_each_type() {
    let replaced = with(&catalog(), "shelly", r#"{"private": ["log"]}"#).expect("it is valid");
    let labels = with(&replaced, "labels", "{}").expect("it is valid");
    for catalog in [Catalog::built_in(), labels] {
        for kind in catalog.types() {
            let defined = catalog.defined.iter().find(|(name, _)| *name == kind.name);
            let known = OwnTopics::of_type(&kind.name, defined.map(|(_, it)| &**it), "pump");
            let expected = catalog.get_with_topics(&kind.name).map(|it| it.own_topics("pump"));
            assert_eq!(known, expected, "{}", kind.name);
        }
    }
}

#[test]
fn a_definition_replaces_a_built_in_type_until_it_is_deleted() {
    let replaced = with(&Catalog::built_in(), "generic", "{}").expect("it is valid");
    let may =
        |it: &Catalog| it.may_publish(&it.get("generic").expect("it exists"), &id("d"), "d/t");
    assert!(!may(&replaced));
    assert!(may(&replaced.with_type("generic", None).expect("it can be deleted")));
}

#[test]
fn a_topic_names_the_device_that_sends_on_it_and_not_the_one_that_it_commands() {
    let catalog = Catalog::built_in();
    for (name, topic, expected) in [
        ("tasmota", "tele/plug/SENSOR", Some("plug")),
        ("tasmota", "cmnd/plug/POWER", None),
        ("tasmota", "boiler/level", None),
        ("generic", "boiler/level", Some("boiler")),
        ("generic", "boiler/set/pump", None),
        ("generic", "tele/plug/SENSOR", None),
    ] {
        let kind = catalog.get(name).expect("it is built in");
        let found = catalog.device_in_topic(&kind, topic);
        assert_eq!(found, expected.map(|it| Ok(id(it))), "{name} {topic}");
    }
}

#[test]
fn a_level_that_is_no_id_is_encoded_and_no_two_levels_name_one_device() {
    let (catalog, long) = (catalog(), " ".repeat(43));
    let kind = catalog.get("tasmota").expect("it is built in");
    for (level, expected) in [
        ("Living room", Some("Living%20room")),
        ("Living%20room", None),
        ("Living%2520room", Some("Living%2520room")),
        ("a%2Fb", Some("a%2Fb")),
        ("a%0Ab", Some("a%0Ab")),
        ("Küche", Some("K%C3%BCche")),
        ("hall~plug", Some("hall%7Eplug")),
        ("50%", Some("50%")),
        ("50% ", Some("50%25%20")),
        ("", None),
        (long.as_str(), None),
    ] {
        let topic = format!("tele/{level}/SENSOR");
        let found = catalog.device_in_topic(&kind, &topic).expect("devices send on it");
        assert_eq!(found, expected.map(id).ok_or_else(|| level.to_owned()));
        if let Ok(device) = found {
            assert!(kind.own_topics(&device.naming_level()).has(&topic), "{topic}");
            let key = device.key_of_decoded().unwrap_or(device);
            assert_eq!(catalog.classify(&topic), Class::Owned(key), "an erasure finds the topic");
        }
    }
    assert!(!catalog.may_publish(&kind, &id("Living%20room"), "tele/Living room/SENSOR"));
}
