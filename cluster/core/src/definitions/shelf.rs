//! Shelves: periods of maintenance, in which the new alarms of some devices are stored as shelved. Rules still act.
//!
//! ```json
//! {"device": "st-2", "start": "2027-02-01T06:00:00Z", "end": "2027-02-01T10:00:00Z", "reason": "New seal"}
//! {"devices": "tags.site = 'north'", "rule": "silent", "start": "2027-02-01T06:00:00Z", "end": "2027-02-02T06:00:00Z"}
//! ```

use std::collections::BTreeSet;

use super::{
    Define, Definition, Existing, Kind, Members, Properties, Scope, Spec, WrittenBy, check_room,
    violation,
};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::documents::parse_time;
use crate::ids::{DeviceId, LogTime};
use crate::meta::MetaRefusal;
use crate::query::Target;
use crate::query::fleet::Row;

/// Each new alarm is compared with all of them.
const SHELVES_MAX: usize = 100;
const SHELVES_OF_ONE_SCOPE_MAX: usize = 10;
const SHELF_DAYS_MAX: u64 = 31;
/// The ids below an asset.
pub const SHELF_MEMBERS_MAX: usize = 1_000;
const REASON_CHARACTERS_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq)]
pub struct Shelf {
    /// A device, a module or an asset. A shelf has either this or `devices`.
    pub device: Option<DeviceId>,
    /// All that was below the asset when the shelf was put.
    members: BTreeSet<DeviceId>,
    pub devices: Option<Target>,
    /// `None`: all rules.
    pub rule: Option<String>,
    pub start: LogTime,
    pub end: LogTime,
    pub reason: String,
    /// It owns the shelf, and limits its devices and rules.
    pub scope: Option<Scope>,
}

impl Define for Shelf {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead, Permission::ClusterAdmin],
        write: &[Permission::ServiceOperate, Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[Self::MEMBERS],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(4),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let devices = members.text("devices")?.map(Target::parse).transpose();
        let below = members.texts(Self::MEMBERS)?;
        let shelf = Self {
            device: members.text("device")?.map(|it| id("device", it)).transpose()?,
            members: below.iter().map(|it| id(Self::MEMBERS, it)).collect::<Result<_, _>>()?,
            devices: devices.map_err(|wrong| violation("devices", wrong.to_string()))?,
            rule: members.text("rule")?.map(str::to_owned),
            start: time(&mut members, "start")?,
            end: time(&mut members, "end")?,
            reason: members.text("reason")?.unwrap_or_default().to_owned(),
            scope: members.text(Scope::KEY)?.map(Scope::parse).transpose()?,
        };
        members.end()?;
        shelf.check().map(|()| shelf)
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::Shelf, name, SHELVES_MAX)?;
        let refused = |path: &str, problem: String| {
            Err(MetaRefusal::InvalidDefinition { path: path.to_owned(), problem })
        };
        let Some(scope) = &self.scope else {
            // A scope may name a private rule, so it must not learn whether that exists.
            let missing = self.rule.as_ref().filter(|rule| all.get(Kind::Rule, rule).is_none());
            return missing.map_or(Ok(()), |rule| {
                refused("rule", format!("there is no rule {rule}: check its spelling"))
            });
        };
        let others = all.of_kind(Kind::Shelf).filter(|it| it.name != name);
        let owners: Vec<_> = others.filter_map(Definition::owner).collect();
        if owners.iter().filter(|it| **it == scope.text()).count() >= SHELVES_OF_ONE_SCOPE_MAX {
            let limit = SHELVES_OF_ONE_SCOPE_MAX;
            refused("quota", format!("a scope may have {limit} shelves: end some"))
        } else if owners.len() >= SHELVES_MAX / 2 {
            let problem = "the hub has no room for more shelves of scopes: ask an administrator";
            refused("quota", problem.to_owned())
        } else {
            Ok(())
        }
    }
}

fn id(key: &str, text: &str) -> Result<DeviceId, Violation> {
    let id = if text.contains('/') { DeviceId::from_key(text) } else { text.parse() };
    id.map_err(|wrong| violation(key, wrong.to_string()))
}

fn time(members: &mut Members<'_>, key: &str) -> Result<LogTime, Violation> {
    let given = members.text(key)?.and_then(parse_time);
    given.ok_or_else(|| violation(key, "give a time such as 2027-02-01T06:00:00Z"))
}

impl Shelf {
    /// The hub lists the ids below an asset in this member.
    pub const MEMBERS: &str = "members";

    pub fn parse(document: &Object) -> Result<Self, Violation> {
        Self::read(document)
    }

    fn check(&self) -> Result<(), Violation> {
        let (key, problem) = if self.device.is_some() == self.devices.is_some() {
            ("device", "name a device or an asset, or else give a condition in devices".to_owned())
        } else if self.end <= self.start {
            ("end", "the shelf must end after it starts: give a later end".to_owned())
        } else if self.end.since_ms(self.start) > SHELF_DAYS_MAX * 24 * 3_600_000 {
            ("end", format!("a shelf lasts at most {SHELF_DAYS_MAX} days: give an earlier end"))
        } else if self.rule.as_ref().is_some_and(|it| it.is_empty() || it.contains(':')) {
            ("rule", "give the name of a rule, or leave it out for all rules".to_owned())
        } else if self.reason.chars().count() > REASON_CHARACTERS_MAX {
            ("reason", format!("use at most {REASON_CHARACTERS_MAX} characters"))
        } else {
            return Ok(());
        };
        Err(violation(key, problem))
    }

    /// Whether it is for alarms with this name. The alarms `RULE:@…` belong to their rule.
    pub fn covers_alarm(&self, alarm: &str) -> bool {
        let own = crate::alarm::rule_of(alarm);
        let scope = self.scope.as_ref();
        let names_it =
            |rule: &String| rule == own || scope.is_some_and(|it| it.qualified(rule) == own);
        self.rule.as_ref().is_none_or(names_it) && scope.is_none_or(|it| !it.is_foreign(own))
    }

    /// Whether it names an identity, or the device of a module. The caller must also ask the scope.
    pub fn names(&self, id: &DeviceId) -> bool {
        id.with_owner().any(|id| self.device.as_ref() == Some(&id) || self.members.contains(&id))
    }

    /// The same for its condition. One that is over its budget does not hold, so that no alarm is lost.
    pub fn selects(&self, row: &Row<'_>) -> bool {
        self.devices.as_ref().is_some_and(|it| it.query().condition.holds(row) == Ok(true))
    }
}

impl Definition {
    /// `None`: it is not a shelf.
    pub fn shelf(&self) -> Option<&Shelf> {
        if let Spec::Shelf(shelf) = self.content.spec() { Some(shelf) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::All;
    use crate::definitions::fixtures::{LEGAL, assert_paths, assert_room, parsed, put, with};
    use crate::testing::define;

    const NORTH: &str = "tags.site = 'north'";

    fn monday() -> Object {
        let (start, end) = ("2027-02-01T06:00:00Z", "2027-02-01T10:00:00Z");
        parsed(json!({ "device": "st-2", "start": start, "end": end }))
    }

    #[test]
    fn a_shelf_has_one_target_and_ends_within_31_days_after_its_start() {
        let rows = [
            (json!({ "end": "2027-03-04T06:00:00Z", "reason": "ä".repeat(200) }), LEGAL),
            (json!({ "end": "2027-03-04T06:00:01Z" }), "end"),
            (json!({ "end": "2027-02-01T06:00:00Z" }), "end"),
            (json!({ "end": "2027-01-31T06:00:00Z" }), "end"),
            (json!({ "start": "Monday" }), "start"),
            (json!({ "devices": NORTH }), "device"),
            (json!({ "rule": "warm:1" }), "rule"),
            (json!({ "reason": "a".repeat(201) }), "reason"),
            (json!({ "shared": true }), "shared"),
        ];
        assert_paths(Kind::Shelf, &monday(), rows);
    }

    #[test]
    fn a_shelf_covers_its_members_with_their_modules_and_all_alarms_of_its_rule() {
        let shelf = |more| Shelf::parse(&with(&monday(), more)).expect("legal");
        let station = shelf(json!({ "members": ["pump", "plc/io"], "rule": "warm" }));
        let names = |key| station.names(&DeviceId::from_key(key).expect("an id"));
        let ids = ["st-2", "pump", "pump/filter", "plc/io", "plc", "st-3"];
        assert_eq!(ids.map(names), [true, true, true, true, false, false]);
        let alarms = ["warm", "warm:@3", "warm:@action", "warmer"];
        assert_eq!(alarms.map(|it| station.covers_alarm(it)), [true, true, true, false]);

        let [own, foreign] = [NORTH, "tags.site = 'south'"]
            .map(|scope| Scope::parse(scope).expect("a scope").qualified("warm"));
        let alarms = ["warm", own.as_str(), foreign.as_str(), "cold"];
        let covered = |shelf: Shelf| alarms.map(|it| shelf.covers_alarm(it));
        assert_eq!(covered(shelf(json!({}))), [true; 4]);
        assert_eq!(covered(shelf(json!({ "scope": NORTH }))), [true, true, false, true]);
        let of_rule = shelf(json!({ "scope": NORTH, "rule": "warm" }));
        assert_eq!(covered(of_rule), [true, true, false, false]);
    }

    #[test]
    fn a_hub_has_100_shelves_and_a_scope_ten_and_a_named_rule_exists() {
        assert_room(Kind::Shelf, [&monday(); 2], 100);
        let (mut all, of_rule) = (All::new(), with(&monday(), json!({ "rule": "warm" })));
        define(&mut all, Kind::Shelf, "a", of_rule.clone()).expect_err("no such rule");
        put(&mut all, Kind::Rule, "warm", r#"{"when":"t > 8"}"#).expect("a rule");
        define(&mut all, Kind::Shelf, "a", of_rule).expect("the rule exists");
        let fill = |site: u32| {
            let scope = Scope::parse(&format!("tags.site = {site}")).expect("a scope");
            let document = with(&monday(), json!({ "scope": scope.text() }));
            let fits = |number: &u32| {
                let name = scope.qualified(&format!("s{number}"));
                define(&mut all, Kind::Shelf, &name, document.clone()).is_ok()
            };
            (0..11).take_while(fits).count()
        };
        assert_eq!([1, 2, 3, 4, 5, 6].map(fill), [10, 10, 10, 10, 10, 0]);
    }
}
