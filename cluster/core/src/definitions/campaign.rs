//! Campaigns: one firmware for the devices that match a condition, in phases (`docs/reference/firmware.md`).
//!
//! ```json
//! {"firmware": "pump:2.5.0", "devices": "tags.kind = 'pump'", "url": "https://hub.example.com",
//!  "phases": ["1%", "10%", "100%"], "soak": "2h", "window": {"days": ["sun"], "from": "02:00", "to": "04:00"}}
//! ```
//!
//! The hub adds `state`. Nothing else changes after the start. The work is in [`crate::firmware`].

use super::{
    Define, Definition, Existing, Kind, Members, Properties, Spec, WrittenBy, gate, not_found,
    violation,
};
use crate::access::Permission;
use crate::document::{self, Object, Value, Violation};
use crate::firmware::action::CampaignKey;
use crate::firmware::gate::Gate;
use crate::firmware::state::{Counts, State};
use crate::firmware::window::{DAYS, Window};
use crate::meta::MetaRefusal;
use crate::named::named;
use crate::query::Target;

/// Campaigns that have not ended. Each of them reads the whole fleet again and again.
const OPEN_CAMPAIGNS_MAX: usize = 16;
/// Campaigns together with those that have ended.
const CAMPAIGNS_MAX: usize = 1000;
const PHASES_MAX: usize = 16;
/// Leaves room for the state.
const PLAN_BYTES_MAX: usize = 8 * 1024;
/// The longest time after an update in which the gate ignores a device.
const GRACE_MS_MAX: u64 = 120_000;

#[derive(Debug, Clone, PartialEq)]
pub struct Campaign {
    pub plan: Box<Plan>,
    pub state: Box<State>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The name of a firmware's definition.
    pub firmware: String,
    pub target: Target,
    /// The scheme, host and port of the download URLs.
    pub url: String,
    /// The devices that are updated at the end of each phase. The last one is 100 %.
    pub phases: Vec<PhaseSize>,
    /// How long a device must run the version before it counts for its phase.
    pub soak_seconds: u32,
    /// Devices that match later join the last phase.
    pub is_continuous: bool,
    /// More devices need an approval. `None`: the number that matches at the start.
    pub devices_max: Option<u32>,
    /// Each phase after the first needs an approval.
    pub needs_approval: bool,
    /// Offers a minute.
    pub per_minute: Option<u32>,
    /// Open actions.
    pub at_once: Option<u32>,
    pub window: Option<Window>,
    /// A phase passes when this share of its devices has run the version for the soak time.
    pub success_percent: u32,
    /// It stops when more than this share of the actions has failed, and at least `failures_min`.
    pub failure_percent: u32,
    pub failures_min: u32,
    /// An action without a result is lost this long after its offer.
    pub deadline_seconds: u32,
    pub retries: u32,
    pub on_harm: OnHarm,
    /// The firmware for the rollback of devices whose former version the hub does not have.
    pub rollback_to: Option<String>,
    pub gate: Gate,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum PhaseSize {
    Percent(f64),
    Devices(u32),
}

named! {
    /// What a campaign does when the gate or the failures speak against it.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum OnHarm {
        Rollback = "rollback",
        Stop = "stop",
        Pause = "pause",
    }
}

impl Campaign {
    pub fn key(&self, name: &str) -> CampaignKey {
        CampaignKey { start: self.state.start, name: name.to_owned() }
    }
}

impl Plan {
    /// The firmware's name without the version.
    pub fn product(&self) -> &str {
        self.firmware.split_once(':').map_or("", |(product, _)| product)
    }

    pub fn version(&self) -> &str {
        self.firmware.split_once(':').map_or("", |(_, version)| version)
    }

    pub fn soak_ms(&self) -> u64 {
        u64::from(self.soak_seconds) * 1000
    }

    /// The time for a device's restart, and the pause before a retry.
    pub fn grace_ms(&self) -> u64 {
        (self.soak_ms() / 10).min(GRACE_MS_MAX)
    }

    pub fn deadline_ms(&self) -> u64 {
        u64::from(self.deadline_seconds) * 1000
    }

    pub fn rolls_back(&self) -> bool {
        self.on_harm == OnHarm::Rollback
    }

    /// Whether the newcomers would make the campaign larger than was approved. Then none of them joins.
    pub fn is_over_size(&self, state: &State, counts: &Counts) -> bool {
        let size = counts.total().devices() + counts.newcomers;
        counts.newcomers > 0 && state.approved.or(self.devices_max).is_some_and(|most| size > most)
    }

    /// How many of the newcomers each phase takes.
    pub(crate) fn room(&self, state: &State, counts: &Counts) -> Vec<u32> {
        let all = counts.total().devices() + counts.newcomers;
        let (mut left, mut before) = (counts.newcomers, 0);
        let mut room = vec![0; self.phases.len()];
        let early = self.phases.iter().zip(&counts.phases).zip(&mut room);
        for ((size, enrolled), room) in early.filter(|_| state.phase == 0) {
            *room = size.of(all).saturating_sub(before + enrolled.devices()).min(left);
            (left, before) = (left - *room, before + enrolled.devices() + *room);
        }
        room[self.phases.len() - 1] += left;
        room
    }

    fn read(members: &mut Members<'_>) -> Result<Self, Violation> {
        let mut required = |key, advice: &str| {
            let text = members.text(key)?.filter(|text| !text.trim().is_empty());
            text.ok_or_else(|| violation(key, advice))
        };
        let firmware = required("firmware", "give its name and version, such as pump:2.5.0")?;
        let devices = required("devices", "give a condition, or * for all")?;
        let url = required("url", "give the hub's address, such as https://hub.example.com")?;
        if !["https://", "http://"]
            .iter()
            .any(|scheme| url.strip_prefix(scheme).is_some_and(|host| !host.is_empty()))
        {
            return Err(violation("url", "use https:// or http://, and then a host"));
        }
        let rollback_to = members.text("rollbackTo")?;
        if rollback_to == Some(firmware) {
            return Err(violation("rollbackTo", "use another image than the campaign's"));
        }
        let on_harm = OnHarm::from_name(members.text("onHarm")?.unwrap_or("rollback"));
        let gate = gate::read(members.object("gate")?.unwrap_or(&Object::new()));
        let given = |number: u32| (number > 0).then_some(number);
        Ok(Self {
            firmware: firmware.to_owned(),
            target: Target::parse(devices).map_err(|it| violation("devices", it.to_string()))?,
            url: url.trim_end_matches('/').to_owned(),
            phases: phases(members.list("phases")?)?,
            soak_seconds: members.duration("soak", 3600, 0..=2_592_000)?,
            is_continuous: members.flag("continuous", false)?,
            devices_max: given(members.number("maxDevices", 0, 1..=u32::MAX)?),
            needs_approval: members.flag("approval", false)?,
            per_minute: given(members.number("perMinute", 0, 1..=1_000_000)?),
            at_once: given(members.number("atOnce", 0, 1..=1_000_000)?),
            window: members
                .object("window")?
                .map(window)
                .transpose()
                .map_err(|it| it.under("window"))?,
            success_percent: members.number("successPercent", 90, 1..=100)?,
            failure_percent: members.number("failurePercent", 10, 0..=100)?,
            failures_min: members.number("minFailures", 3, 1..=u32::MAX)?,
            deadline_seconds: members.duration("deadline", 86_400, 1..=31_536_000)?,
            retries: members.number("retries", 0, 0..=10)?,
            on_harm: on_harm.ok_or_else(|| violation("onHarm", "use rollback, stop or pause"))?,
            rollback_to: rollback_to.map(str::to_owned),
            gate: gate.map_err(|wrong| wrong.under("gate"))?,
        })
    }
}

impl PhaseSize {
    fn of(self, all: u32) -> u32 {
        match self {
            #[expect(clippy::cast_sign_loss, reason = "it is not negative")]
            Self::Percent(percent) => (f64::from(all) * percent / 100.0 - 1e-9).ceil() as u32,
            Self::Devices(count) => count.min(all),
        }
    }

    fn read(value: &Value) -> Option<Self> {
        let count = |count: u32| (count > 0).then_some(Self::Devices(count));
        if let Value::Integer(number) = value {
            return count((*number).try_into().ok()?);
        }
        let text = value.as_text()?.trim();
        let Some(percent) = text.strip_suffix('%') else { return count(text.parse().ok()?) };
        percent.trim().parse().ok().filter(|it| *it > 0.0 && *it <= 100.0).map(Self::Percent)
    }
}

fn phases(list: &[Value]) -> Result<Vec<PhaseSize>, Violation> {
    use PhaseSize::{Devices, Percent};
    if list.is_empty() {
        return Ok(vec![Percent(1.0), Percent(10.0), Percent(100.0)]);
    }
    let grows = |pair: &[PhaseSize]| match *pair {
        [Percent(first), _] if first >= 100.0 => false,
        [Percent(first), Percent(second)] => first < second,
        [Devices(first), Devices(second)] => first < second,
        _ => true,
    };
    let is_legal = |sizes: &Vec<PhaseSize>| {
        sizes.len() <= PHASES_MAX
            && sizes.windows(2).all(grows)
            && sizes.last() == Some(&Percent(100.0))
    };
    let sizes: Option<Vec<_>> = list.iter().map(PhaseSize::read).collect();
    sizes.filter(is_legal).ok_or_else(|| {
        let advice = "growing shares or numbers of devices that end with 100%, such as 5,10%,100%";
        violation("phases", format!("give up to {PHASES_MAX} {advice}"))
    })
}

fn window(document: &Object) -> Result<Window, Violation> {
    let mut members = Members::given(document);
    let mut minute = |key| {
        let read = |text: &str| {
            let (hour, minute) = text.split_once(':')?;
            let (hour, minute): (u16, u16) = (hour.parse().ok()?, minute.parse().ok()?);
            (hour < 24 && minute < 60).then(|| hour * 60 + minute)
        };
        members.text(key)?.and_then(read).ok_or_else(|| violation(key, "give a time such as 02:30"))
    };
    let (from, to, days) = (minute("from")?, minute("to")?, members.texts("days")?);
    if !days.iter().all(|day| DAYS.contains(&day.as_str())) {
        return Err(violation("days", format!("use {}", DAYS.join(", "))));
    }
    let days = DAYS.map(|day| days.is_empty() || days.iter().any(|given| given == day));
    let zone = members.text("zone")?.unwrap_or("UTC").to_owned();
    members.end()?;
    Ok(Window { days, from, to, zone })
}

impl Define for Campaign {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead],
        write: &[Permission::ServiceConnect],
        written_by: WrittenBy::ClientsOnce,
        hub_fields: &["state"],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let plan = Box::new(Plan::read(&mut members)?);
        let missing = || violation("state", "the hub sets it: use drover campaigns start");
        let state = State::read(members.object("state")?.ok_or_else(missing)?);
        let state = Box::new(state.map_err(|problem| violation("state", problem))?);
        members.end()?;
        if state.log.is_empty() {
            let mut plan = document.clone();
            plan.remove("state");
            document::check_size(&plan, PLAN_BYTES_MAX)?;
        }
        Ok(Self { plan, state })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let former = all.get(Kind::Campaign, name).and_then(Definition::campaign);
        if former.is_some_and(|former| former.plan != self.plan) {
            return Err(MetaRefusal::CampaignIsFixed { name: name.to_owned() });
        }
        let is_open = |campaign: &Self| !campaign.state.status.has_ended();
        if former.is_some_and(is_open) || !is_open(self) {
            return Ok(());
        }
        let needed = [&self.plan.firmware].into_iter().filter(|_| former.is_none());
        for firmware in needed.chain(&self.plan.rollback_to) {
            all.get(Kind::Firmware, firmware).ok_or_else(|| not_found(Kind::Firmware, firmware))?;
        }
        let campaigns = || all.of_kind(Kind::Campaign).filter_map(Definition::campaign);
        let is_full = former.is_none() && campaigns().count() >= CAMPAIGNS_MAX;
        if is_full || campaigns().filter(|one| is_open(one)).count() >= OPEN_CAMPAIGNS_MAX {
            return Err(MetaRefusal::TooManyCampaigns {
                open: OPEN_CAMPAIGNS_MAX,
                kept: CAMPAIGNS_MAX,
            });
        }
        Ok(())
    }

    /// Nothing would close the actions of a campaign that is gone.
    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let campaign = all.get(Kind::Campaign, name).and_then(Definition::campaign);
        if campaign.is_some_and(|campaign| !campaign.state.status.has_ended()) {
            let problem = "it has not ended: cancel it first, and wait for its end".to_owned();
            return Err(MetaRefusal::CampaignForbids { name: name.to_owned(), problem });
        }
        Ok(())
    }
}

impl Definition {
    /// `None`: it is not a campaign.
    pub fn campaign(&self) -> Option<&Campaign> {
        if let Spec::Campaign(campaign) = self.content.spec() { Some(campaign) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::All;
    use crate::definitions::fixtures::{
        LEGAL, assert_paths, copies, may_delete, parsed, stored, with,
    };
    use crate::firmware::state::{Actions, Status};
    use crate::ids::LogTime;
    use crate::testing::define;

    fn campaign(status: Status, more: serde_json::Value) -> Object {
        let plan = json!({"firmware": "pump:2", "devices": "*", "url": "https://hub"});
        let mut document = with(&parsed(plan), more);
        let state = State { status, ..State::new(LogTime::new(1)) };
        document.insert("state".to_owned(), Value::Object(state.document()));
        document
    }

    fn plan(more: serde_json::Value) -> Plan {
        *Campaign::read(&campaign(Status::Running, more)).expect("it is legal").plan
    }

    fn image() -> Object {
        let [sha256, sha1, md5] = [64, 40, 32].map(|digits| "a".repeat(digits));
        parsed(json!({"file": "f", "size": 1, "sha256": sha256, "sha1": sha1, "md5": md5}))
    }

    #[test]
    fn a_plan_has_defaults_and_gives_its_times_in_milliseconds() {
        let usual = plan(json!({}));
        assert_eq!((usual.product(), usual.version(), usual.rolls_back()), ("pump", "2", true));
        assert_eq!([usual.devices_max, usual.per_minute, usual.at_once], [None; 3]);
        let times = |it: &Plan| [it.soak_ms(), it.grace_ms(), it.deadline_ms()];
        assert_eq!(times(&usual), [3_600_000, 120_000, 86_400_000]);
        let window = json!({"from": "02:30", "to": "23:59", "days": ["tue"]});
        let own = plan(json!({"soak": "7s", "onHarm": "stop", "atOnce": 1, "window": window}));
        assert_eq!(times(&own), [7_000, 700, 86_400_000]);
        assert_eq!((own.rolls_back(), own.at_once), (false, Some(1)));
        let days = DAYS.map(|day| day == "tue");
        assert_eq!(own.window, Some(Window { days, from: 150, to: 1_439, zone: "UTC".to_owned() }));
        let daily = plan(json!({"window": {"from": "0:00", "to": "1:00"}}));
        assert_eq!(daily.window.map(|it| it.days), Some([true; 7]));
    }

    #[test]
    fn phases_grow_to_all_devices_and_other_mistakes_name_their_key() {
        let phases =
            |count| (1..count).map(|it| json!(it)).chain([json!("100%")]).collect::<Vec<_>>();
        let url = |bytes: usize| {
            format!("https://{}", "h".repeat(bytes - "firmwarepump:2devices*urlhttps://".len()))
        };
        assert_paths(
            Kind::Campaign,
            &campaign(Status::Running, json!({})),
            [
                (json!({"phases": ["5", "0.5%", "10%", 20, "100%"]}), LEGAL),
                (json!({"phases": phases(16)}), LEGAL),
                (json!({"phases": phases(17)}), "phases"),
                (json!({"phases": [0, "100%"]}), "phases"),
                (json!({"phases": ["0%", "100%"]}), "phases"),
                (json!({"phases": [5, 5, "100%"]}), "phases"),
                (json!({"phases": ["5%", "5%", "100%"]}), "phases"),
                (json!({"phases": ["100%", 5, "100%"]}), "phases"),
                (json!({"phases": ["5%", "99%"]}), "phases"),
                (json!({"window": {"from": "24:00", "to": "1:00"}}), "window.from"),
                (json!({"window": {"from": "0:00", "to": "1:60"}}), "window.to"),
                (json!({"window": {"from": "0:00", "to": "1:00", "days": ["so"]}}), "window.days"),
                (json!({"rollbackTo": "pump:2"}), "rollbackTo"),
                (json!({"url": "https://"}), "url"),
                (json!({"url": url(8_192)}), LEGAL),
                (json!({"url": url(8_193)}), ""),
            ],
        );
    }

    #[test]
    fn newcomers_fill_the_phases_until_the_first_begins_and_only_as_far_as_approved() {
        let plan = plan(json!({"phases": ["10%", "50%", "100%"], "maxDevices": 100}));
        let phases = [3, 20, 7].map(|waiting| Actions { waiting, ..Actions::default() });
        let counts = |newcomers| Counts { phases: phases.to_vec(), newcomers, ..Counts::default() };
        let state = State::new(LogTime::new(1));
        assert_eq!(plan.room(&state, &counts(70)), [7, 20, 43]);
        assert_eq!(plan.room(&state, &counts(71)), [8, 20, 43], "shares are rounded up");
        assert_eq!(plan.room(&State { phase: 1, ..state.clone() }, &counts(70)), [0, 0, 70]);
        assert_eq!([70, 71].map(|it| plan.is_over_size(&state, &counts(it))), [false, true]);
        let state = State { approved: Some(10), ..state };
        assert_eq!([0, 1].map(|it| plan.is_over_size(&state, &counts(it))), [false, true]);
    }

    #[test]
    fn a_hub_has_16_open_campaigns_and_keeps_1000() {
        let [open, ended] = [Status::Running, Status::Completed].map(|it| campaign(it, json!({})));
        assert_room_for(&open, 16);
        let mut all = assert_room_for(&ended, 1_000);
        define(&mut all, Kind::Campaign, "other0", open).expect("it opens again");
    }

    /// Returns the full cluster.
    fn assert_room_for(other: &Object, limit: usize) -> All {
        let mut all = copies(&stored(Kind::Campaign, "other", other), limit - 1);
        define(&mut all, Kind::Firmware, "pump:2", image()).unwrap();
        let mut put =
            |name, status| define(&mut all, Kind::Campaign, name, campaign(status, json!({})));
        assert_eq!([put("last", Status::Running), put("last", Status::Paused)], [Ok(()), Ok(())]);
        let refusal = MetaRefusal::TooManyCampaigns { open: 16, kept: 1_000 };
        assert_eq!(put("more", Status::Running), Err(refusal));
        all
    }

    #[test]
    fn a_campaign_keeps_its_plan_and_until_its_end_itself_and_its_images() {
        let put = |all: &mut All, status, back| {
            define(all, Kind::Campaign, "a", campaign(status, json!({ "rollbackTo": back })))
        };
        let (all, images) = (&mut All::new(), ["pump:2", "old:1", "pump:1", "old:2"]);
        for name in &images[..2] {
            assert_eq!(put(all, Status::Running, "old:1"), Err(not_found(Kind::Firmware, name)));
            define(all, Kind::Firmware, name, image()).unwrap();
        }
        for name in &images[2..] {
            define(all, Kind::Firmware, name, image()).unwrap();
        }
        put(all, Status::Running, "old:1").expect("its images are there");
        let fixed = MetaRefusal::CampaignIsFixed { name: "a".to_owned() };
        assert_eq!(put(all, Status::Running, "old:2"), Err(fixed));
        let free = |all: &All| images.map(|name| may_delete(all, Kind::Firmware, name).is_ok());
        assert_eq!(free(all), [false, false, false, true]);
        may_delete(all, Kind::Campaign, "a").expect_err("it runs");
        put(all, Status::Completed, "old:1").expect("only the state changes");
        assert_eq!((free(all), may_delete(all, Kind::Campaign, "a")), ([true; 4], Ok(())));
    }
}
