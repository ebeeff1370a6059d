//! Tests the gate with pumps over MQTT. Each campaign needs an approval, so it stays in its first phase however slow the machine is.

use anyhow::Result;
use drover_core::firmware::state::{State, Status};
use drover_tests::{needs, until};
use serde_json::json;

use super::STOPPED;
use super::pumps::{Hub, NEW, OLD, Pump, assert_no_offer, update};

const START: &str = "start spring --firmware pump:2.5.0 --devices * --soak 2s --approval";

/// Repeats what the pumps do until the campaign's state is as wanted.
async fn repeat_until(
    hub: &Hub,
    is_met: impl Fn(&State) -> bool,
    mut act: impl AsyncFnMut(),
) -> State {
    let round = async || {
        act().await;
        hub.until("spring", |_| true).await
    };
    until("the gate", round, is_met).await
}

fn says(state: &State, sentence: &str) -> bool {
    state.gate.iter().any(|comparison| comparison.sentence == sentence)
}

async fn send(pumps: &mut [Pump], body: impl Fn(usize) -> serde_json::Value) {
    for (number, pump) in pumps.iter_mut().enumerate() {
        pump.send(&body(number).to_string()).await;
    }
}

#[tokio::test]
async fn a_version_that_makes_devices_reconnect_is_stopped_and_rolled_back() -> Result<()> {
    let hub = Hub::start(1).await?;
    let mut others = hub.pumps("pump", 40).await?;
    hub.run(&format!("{START} --phases 10%,100%")).await?;
    let mut updated = update(&mut others, 4).await;
    let crash = async || {
        for pump in &mut updated {
            pump.reconnect().await;
        }
    };
    let state = repeat_until(&hub, |state| state.reason.is_some(), crash).await;
    let reason =
        "Stopped in phase 1: 4 of 4 updated devices keep reconnecting, against 0 of 36 others.";
    assert_eq!(state.summary, format!("{reason} Rolling back."));
    for pump in &mut updated {
        pump.install(OLD).await;
    }
    assert_eq!(
        hub.watch("spring").await?,
        (STOPPED, format!("{reason} Rolled back 4 of 4 devices."))
    );
    assert_no_offer(&mut others).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn one_odd_device_is_shown_and_a_reading_that_gets_worse_in_all_stops_it() -> Result<()> {
    let hub = Hub::start(1).await?;
    let mut others = hub.pumps("pump", 30).await?;
    hub.json(&["rules", "put", "errors", "--when", "errors > 0", "--enable"]).await?;
    send(&mut others, |_| json!({ "heat": 20 })).await;
    let conditions = ["errors>0", "$twin.properties.reported.firmware.crashes>0"];
    let gate = json!({ "readings": { "heat": "higher" }, "conditions": conditions });
    hub.run(&format!("{START} --phases 10,100% --gate {gate}")).await?;
    let mut updated = update(&mut others, 10).await;
    // An alarm counts only after the time for the restart.
    hub.until("spring", |state| state.gate.first().is_some_and(|it| it.updated.devices == 10))
        .await;
    updated[0].report(json!({ "crashes": 1 })).await;
    let [message, twin] = conditions.map(|condition| format!("report {condition}"));
    let is_shown = |state: &State| {
        let sentence = |what| format!("1 of 10 updated devices {what}, against 0 of 20 others");
        ["raised an alarm", &message, &twin].map(sentence).iter().all(|it| says(state, it))
    };
    let work = async || {
        send(&mut others, |_| json!({ "errors": 0 })).await;
        send(&mut updated, |number| json!({ "errors": u8::from(number == 0) })).await;
    };
    assert_eq!(repeat_until(&hub, is_shown, work).await.reason, None);

    let heat = async || {
        send(&mut others, |_| json!({ "heat": 21 })).await;
        send(&mut updated, |_| json!({ "heat": 35 })).await;
    };
    let summary = repeat_until(&hub, |state| state.reason.is_some(), heat).await.summary;
    let words = "updated devices report a higher heat (a change of +15 or more), against 0 of";
    assert!(summary.contains(words), "{summary}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_good_version_passes_although_all_devices_reconnect() -> Result<()> {
    let hub = Hub::start(1).await?;
    let mut others = hub.pumps("pump", 30).await?;
    hub.run(&format!("{START} --phases 10,100%")).await?;
    let mut updated = update(&mut others, 10).await;
    let outage = async || {
        for pump in others.iter_mut().chain(&mut updated) {
            pump.reconnect().await;
        }
    };
    let alike = "10 of 10 updated devices keep reconnecting, against 20 of 20 others";
    repeat_until(&hub, |state| says(state, alike), outage).await;
    hub.until_it_is("spring", Status::AwaitingApproval).await;
    hub.run("approve spring").await?;
    // If they went offline, the gate would pause the last phase.
    let _connected = update(&mut others, 20).await;
    assert_eq!(hub.watch("spring").await?, (0, format!("Completed: 30 of 30 devices run {NEW}.")));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn devices_that_reconnect_in_the_last_phase_pause_the_campaign() -> Result<()> {
    let hub = Hub::start(1).await?;
    let mut pumps = hub.pumps("pump", 4).await?;
    hub.run(&format!("{START} --phases 100%")).await?;
    // The fourth pump keeps the phase open.
    let mut updated = update(&mut pumps, 3).await;
    let crash = async || {
        for pump in &mut updated {
            pump.reconnect().await;
        }
    };
    let summary = repeat_until(&hub, |state| state.status == Status::Paused, crash).await.summary;
    assert!(summary.contains("3 of 3 updated devices keep reconnecting"), "{summary}");
    Ok(())
}
