//! Positions and tracks, and the count of offline devices, before and after messages are sealed.

use drover_core::ids::LogTime;
use drover_core::readings::position::Coordinates;

use super::history::{sealing_soon, until_sealed};
use super::*;
use crate::wire::message::Content;

/// Sends by single requests, which leave no activity in the device's record. The messages are 10 ms apart.
async fn send(cluster: &Cluster, device: &DeviceId, bodies: &[&'static str]) {
    let identity = cluster.credentials(device).await.expect("an answer").expect("a device");
    let authenticated = AuthenticatedDevice { device: device.clone(), credentials: identity.etag };
    let requests = cluster.requests_of(authenticated).expect("a cluster");
    for body in bodies {
        let message = Content { body: Bytes::from_static(body.as_bytes()), ..Content::default() };
        requests.append(vec![message.encode()]).await.expect("stored");
        sleep(Duration::from_millis(10)).await;
    }
}

/// All positions, from pages of one.
async fn positions(cluster: &Cluster, devices: &str) -> Vec<String> {
    let (mut all, mut from) = (Vec::new(), None);
    loop {
        let (page, next) = cluster.positions(devices, None, from, 1).await.expect("a page");
        all.extend(page.iter().map(|found| format!("{} {}", found.device, found.point.latitude)));
        from = next;
        if from.is_none() {
            all.sort();
            return all;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_valid_position_and_the_track_stay_when_messages_are_sealed() {
    let nodes = sealing_soon(1, None).await;
    let cluster = &nodes[0].cluster;
    let [truck, mast, lost] = ["truck", "mast", "lost"].map(id);
    let place = |latitude| Some([object("lat", latitude), object("lon", 8)].into_iter().flatten());
    for (device, latitude) in [(&truck, 1), (&mast, 2), (&lost, 91)] {
        create(cluster, device).await;
        let (if_match, tags) = (Condition::Any, place(latitude).map(Iterator::collect));
        let mode = TwinUpdate::Merge;
        let change = UpdateTwin { if_match, expected_desired: None, mode, tags, desired: None };
        cluster.ask(device, change).await.expect("tagged");
    }
    let (from, no_fix) = (cluster.now(), r#"{"gps":{"lat":0,"lng":0}}"#);
    let fixes = [r#"{"gps":{"lat":47.1,"lng":8}}"#, r#"{"gps":{"lat":47.2,"lng":8}}"#];
    send(cluster, &truck, &[fixes[0], no_fix, fixes[1], r#"{"battery":3}"#]).await;
    send(cluster, &lost, &[no_fix]).await;
    let names = Coordinates { latitude: "gps.lat".to_owned(), longitude: "gps.[[lng]]".to_owned() };
    let times: std::ops::Range<LogTime> = from..cluster.now().next();
    for _ in 0..2 {
        assert_eq!(positions(cluster, "").await, ["mast 2", "truck 47.2"]);
        assert_eq!(positions(cluster, "tags.lat > 1").await, ["mast 2"]);
        let track = cluster.track(&truck, &names, times.clone()).await.expect("a track");
        let latitudes: Vec<_> = track.iter().map(|(_, it)| it.latitude.to_string()).collect();
        assert_eq!(latitudes, ["47.1", "47.2"]);
        until_sealed(&nodes, shard(cluster, &truck)).await;
    }
    send(cluster, &truck, &[no_fix]).await;
    assert_eq!(positions(cluster, "deviceId = 'truck'").await, ["truck 47.2"]);
    let wrong = cluster.positions("site = 1", None, None, 1).await;
    assert!(matches!(&wrong, Err(Error::Invalid { field, .. }) if field == "devices"), "{wrong:?}");
}

#[tokio::test(start_paused = true)]
async fn a_device_is_offline_once_it_has_connected_or_sent_a_request() {
    let nodes = sealing_soon(1, None).await;
    let cluster = &nodes[0].cluster;
    // Ids that begin with each other are neighbours in the history.
    let devices: Vec<_> = (0..40).map(|number| id(&format!("d{number}"))).collect();
    for device in &devices {
        create(cluster, device).await;
    }
    let _connected = open(cluster, &devices[2]).await;
    open(cluster, &devices[3]).await.0.close(None).await.expect("closed");
    for number in [1, 2, 30] {
        send(cluster, &devices[number], &["{}"]).await;
    }
    let rows = async |condition: &str| {
        let columns = "SELECT deviceId, lastActivityTime FROM devices";
        let text = format!("{columns} WHERE connectionState = 'Disconnected' AND {condition}");
        cluster.query(&text, None, 100).await.expect("rows").rows
    };
    for _ in 0..2 {
        // Only the comparison with a real time reads the time of each device.
        let offline = rows("lastActivityTime != '0001-01-01T00:00:00Z'").await;
        assert_eq!(offline.len(), 3, "{offline:?}");
        assert_eq!(offline, rows("lastActivityTime > '2020-01-01T00:00:00Z'").await);
        assert_eq!(rows("lastActivityTime = '0001-01-01T00:00:00Z'").await.len(), 36);
        assert_eq!(offline, rows("wasActive").await);
        let text = "SELECT wasActive, COUNT() AS n FROM devices GROUP BY wasActive";
        let groups = cluster.query(text, None, 100).await.expect("groups").rows;
        assert_eq!(groups, [r#"{"n":36,"wasActive":false}"#, r#"{"n":4,"wasActive":true}"#]);
        for number in [1, 30] {
            until_sealed(&nodes, shard(cluster, &devices[number])).await;
        }
    }
}
