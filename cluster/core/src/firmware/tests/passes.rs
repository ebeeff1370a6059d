//! What a pass does with one device, and how it counts it.

use super::fleet::Fleet;
use super::samples::{device, second};
use crate::document::Value;
use crate::firmware::pass::Pass;
use crate::firmware::state::{Counts, Status};
use crate::ids::ShardCount;
use crate::json;
use crate::operations::ActionStep;

const PLAN: &str = "{phases:[1,100%],retries:1,deadline:100s}";

/// Each row has a device, and then its step and its counts in a pass of `spring` in second 100. Campaigns are ordered by name.
fn check(plan: &str, status: Status, rows: &[(&str, &str)]) {
    let mut fleet = Fleet::new(0);
    fleet.upload("2.0", r#"{"from": ["1.0"]}"#);
    fleet.put("ended", "{}", Status::Completed);
    fleet.put("late", "{}", Status::Continuing);
    fleet.put("older", "{}", Status::Running);
    let (campaign, shards) = (fleet.put("spring", plan, status), ShardCount::new(1).unwrap());
    for (words, expected) in rows {
        let pass = |last| {
            let mut pass = Pass::new(&fleet, ("spring", &campaign), last, 1, shards, second(100));
            (pass.look(&device(words)).map(|it| it.step), pass.finish())
        };
        let (_, first) = pass(None);
        let (step, tally) = pass(Some(&first));
        let is_offer = matches!(step, Some(ActionStep::Offer { .. }));
        assert_eq!((tally.changes, tally.offers), (step.is_some().into(), is_offer.into()));
        let step = step.map(shown).unwrap_or_default();
        assert_eq!(format!("{step}[{}]", counted(&tally.counts)), *expected, "{words}");
    }
}

fn shown(step: ActionStep) -> String {
    match step {
        ActionStep::Enroll { phase, forget } => {
            let names: Vec<_> = forget.into_iter().map(|key| key.name).collect();
            format!("phase {phase}, forgets ({}) ", names.join(" "))
        }
        ActionStep::Offer { offer, .. } => format!("{} ", offer.firmware),
        ActionStep::Enter { to, detail, .. } => {
            format!("{} ", detail.as_deref().unwrap_or(to.name()))
        }
    }
}

/// The names of the counts that are 1.
fn counted(counts: &Counts) -> String {
    let parts = [
        ("", serde_json::to_vec(&counts.total())),
        ("rollback:", serde_json::to_vec(&counts.rollbacks)),
        ("", serde_json::to_vec(counts)),
    ];
    let names = parts.into_iter().flat_map(|(prefix, text)| {
        let all = json::parse_object(&text.unwrap()).unwrap().into_iter();
        all.filter(|it| it.1 == Value::Integer(1)).map(move |it| format!("{prefix}{}", it.0))
    });
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_device_is_offered_the_image_unless_something_speaks_against_it() {
    let unfit = "the version is 0.9, and the image needs 1.0";
    let rows = [
        ("", "[]"),
        ("spring=waiting since=100 unmatched", "pump:2.0 [open]"),
        ("spring=waiting phase=2", "[waiting]"),
        ("spring=waiting disabled", "it is disabled [skipped]"),
        ("spring=waiting runs=2.0", "it runs the version already [skipped]"),
        ("spring=waiting runs=0.9", &format!("{unfit} [skipped withoutRollback]")),
        ("spring=failed since=94 runs=2.0", "pump:2.0 [open]"),
        ("spring=failed since=95", "[waiting]"),
        ("spring=failed attempts=2 since=0", "[failed]"),
        ("spring=cancelled", "[cancelled]"),
        ("spring=working", "[open]"),
        ("spring=working early", "lost [waiting]"),
        ("spring=working early attempts=2", "lost [lost]"),
        ("spring=succeeded runs=2.0 since=40", "[soaked succeeded]"),
        ("spring=succeeded runs=2.0 since=41", "[succeeded]"),
        ("spring=succeeded runs=2.0 since=40 awaited", "[succeeded]"),
    ];
    check(PLAN, Status::Running, &rows);
    check(PLAN, Status::Paused, &[("spring=waiting", "[waiting]")]);
    check("{retries:2}", Status::Running, &[("spring=lost attempts=2", "pump:2.0 [open]")]);
    check("{onHarm:stop}", Status::Running, &[("spring=failed previous=0.9", "[failed]")]);
}

#[test]
fn a_device_waits_for_an_older_campaign_and_belongs_to_a_newer_one() {
    let (blocked, offered) = ("[waiting blocked]", "pump:2.0 [open]");
    let skipped = "the newer campaign summer has updated it [skipped]";
    let rows = [
        ("older=waiting spring=waiting", blocked),
        ("older=succeeded spring=waiting", blocked),
        ("older=skipped spring=waiting", offered),
        ("late=waiting spring=waiting", blocked),
        ("late=succeeded spring=waiting", offered),
        ("ended=working spring=waiting", blocked),
        ("ended=waiting spring=waiting", offered),
        ("spring=waiting summer=waiting", offered),
        ("spring=waiting summer=succeeded runs=2.0", skipped),
    ];
    check(PLAN, Status::Running, &rows);
}

#[test]
fn a_continuous_campaign_takes_the_devices_that_match_into_its_last_phase() {
    let plan = "{phases:[1,100%],retries:1,continuous:true}";
    let rows = [
        ("", "phase 2, forgets () [waiting]"),
        ("ended=failed gone=failed older=failed", "phase 2, forgets (ended) [waiting]"),
        ("unmatched", "[]"),
        ("summer=failed", "[]"),
        ("runs=2.0", "[current]"),
        ("runs=0.9", "[incompatible]"),
        ("spring=waiting", "pump:2.0 [open]"),
        ("spring=waiting unmatched", "it does not match the condition any more [skipped]"),
        ("spring=failed unmatched", "pump:2.0 [open]"),
    ];
    check(plan, Status::Continuing, &rows);
    check(plan, Status::Paused, &[("", "[newcomers]")]);
}

#[test]
fn a_cancelled_campaign_closes_its_actions_and_retries_none() {
    let rows = [
        ("spring=waiting", "the campaign has ended [skipped]"),
        ("spring=offered", "cancelled [cancelled]"),
        ("spring=working", "cancelling [open]"),
        ("spring=cancelling early", "[open]"),
        ("spring=cancelling since=0", "lost [lost]"),
        ("spring=failed", "[failed]"),
        ("spring=succeeded runs=2.0", "[succeeded]"),
        ("spring=succeeded rollback=offered", "cancelled [succeeded rollback:cancelled]"),
    ];
    check(PLAN, Status::Cancelling, &rows);
}

#[test]
fn a_device_is_rolled_back_if_it_may_run_the_version_and_nothing_has_replaced_that() {
    let offered = "pump:1.0 [succeeded rollback:open]";
    let skipped = "[succeeded rollback:skipped withoutRollback]";
    let no_image = format!("the hub has no image of 0.9 {skipped}");
    let replaced = "the newer campaign summer has updated it [lost rollback:skipped]";
    let rows = [
        ("older=waiting spring=succeeded runs=2.0", offered),
        ("spring=lost", "pump:1.0 [lost rollback:open]"),
        ("spring=lost unseen", "[lost]"),
        ("spring=failed", "[failed]"),
        ("spring=working runs=2.0", "cancelling [open]"),
        ("spring=succeeded runs=2.0 previous=0.9", &no_image),
        ("spring=succeeded runs=2.0 previous=0.9 rollback=skipped", skipped),
        ("spring=succeeded runs=2.0 rollback=skipped", offered),
        ("spring=succeeded rollback=cancelled", "[succeeded rollback:cancelled]"),
        ("spring=succeeded runs=2.0 rollback=succeeded", "[succeeded rollback:succeeded]"),
        ("spring=succeeded runs=2.0 summer=failed", offered),
        ("spring=lost runs=2.0 summer=working", replaced),
        ("spring=lost runs=3.0 summer=succeeded", replaced),
    ];
    check(PLAN, Status::RollingBack, &rows);
}
