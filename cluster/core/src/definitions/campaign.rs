//! Campaigns: one firmware for the devices that match a condition, in phases (`docs/guides/firmware.md`).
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
