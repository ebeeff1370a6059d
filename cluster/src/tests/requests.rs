//! Single requests of a device, through whole nodes: without a session, and beside one.

use drover_core::mailbox::{FinalStatus, Settlement, State};
use drover_core::operations::{Update, UploadedFile};
use drover_core::upload::UploadId;

use super::commands::{command, state};
use super::*;
use crate::hub::requests::Requests;

pub(super) async fn requests(cluster: &Cluster, device: &DeviceId) -> Requests {
    let identity = cluster.credentials(device).await.expect("an answer").expect("a device");
    let authenticated = AuthenticatedDevice { device: device.clone(), credentials: identity.etag };
    cluster.requests_of(authenticated).expect("the cluster is made")
}

/// New keys, or a new reason for the status: the credential has to be checked again.
async fn change_identity(cluster: &Cluster, device: &DeviceId) {
    let update = Update {
        if_match: Condition::Any,
        status: None,
        status_reason: Some(Some("moved".to_owned())),
        authentication: None,
    };
    cluster.update_device(device, update).await.expect("updated");
}

#[tokio::test]
async fn requests_leave_the_session_alone_and_end_with_the_identity_that_was_checked() {
    let nodes = start(3, |_| {}).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    let requests = requests(&nodes[1].cluster, &device).await;
    let first = requests.append(vec![message("a"), message("b")]).await.expect("stored");
    let next = session.append(vec![message("c")]).await.expect("the session is live");
    assert!(next > first);
    assert_eq!(cluster.device(&device).await.expect("it is there").presence.epoch, session.epoch());

    change_identity(cluster, &device).await;
    let refused = Err(Error::Refused(Refusal::CredentialsChanged));
    assert_eq!(requests.append(vec![message("late")]).await, refused);
    let refused = requests.fetch_command(None).await.expect_err("the identity has changed");
    assert_eq!(refused, Error::Refused(Refusal::CredentialsChanged));
    session.append(vec![message("d")]).await.expect("the same keys end no session");
}

#[tokio::test]
async fn a_device_without_a_session_fetches_its_commands_and_settles_them() {
    let nodes = start(3, |_| {}).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let requests = requests(&nodes[1].cluster, &device).await;
    assert!(requests.fetch_command(None).await.expect("an answer").is_none());
    for text in ["first", "second"] {
        cluster.send_command(&device, command(text)).await.expect("accepted");
    }
    let first = requests.fetch_command(None).await.expect("an answer").expect("a command");
    let second = requests.fetch_command(None).await.expect("an answer").expect("a command");
    assert_eq!((first.message, second.message), (message("first"), message("second")));
    assert!(requests.fetch_command(None).await.expect("an answer").is_none(), "both are locked");
    requests.settle(first.lock, Settlement::Complete).await.expect("settled");
    requests.settle(second.lock, Settlement::Abandon).await.expect("settled");
    let ended = state(cluster, &device, "first").await;
    assert!(matches!(ended, State::Ended { ending: FinalStatus::Completed, .. }), "{ended:?}");
    let again = requests.fetch_command(Some(1)).await.expect("an answer").expect("a command");
    assert_eq!((again.command.deliveries, again.command.id.as_str()), (2, "second"));
    let lost = requests.settle(second.lock, Settlement::Complete).await;
    assert_eq!(lost, Err(Error::Refused(Refusal::CommandNotLocked)));
}

#[tokio::test]
async fn an_upload_is_reported_once() {
    let node = single().await;
    let (cluster, device) = (&node.cluster, id("pump-7"));
    create(cluster, &device).await;
    let requests = requests(cluster, &device).await;
    let (upload, file) = (UploadId::new(7), UploadedFile { name: "log".to_owned(), bytes: 5 });
    requests.begin_upload(upload, 60_000).await.expect("there is room");
    let known = cluster.credentials(&device).await.expect("an answer").expect("a device");
    assert!(known.uploads.has(upload, cluster.now()));
    requests.end_upload(upload, Some(file.clone())).await.expect("it was open");
    let again = requests.end_upload(upload, Some(file)).await;
    assert_eq!(again, Err(Error::Refused(Refusal::UploadNotFound)));
}

#[tokio::test(start_paused = true)]
async fn a_patch_costs_its_device_the_whole_twin_and_a_will_counts_as_a_message() {
    let rate = Rate { per_second: 1.0, burst: 10_000.0 };
    let nodes = start_in_memory_with(1, |config| config.limits.device_bytes = Some(rate)).await;
    let (cluster, [pump, truck]) = (&nodes[0].cluster, ["pump", "truck"].map(id));
    let large = "x".repeat(4_000);
    create(cluster, &pump).await;
    let (session, _queue) = open(cluster, &pump).await;
    let patch = drover_core::documents::members([("a", drover_core::documents::text(&large))]);
    for patch in [patch, Object::new()] {
        session.patch_reported(None, patch).await.expect("within the burst");
    }
    assert_eq!(session.patch_reported(None, Object::new()).await, Err(Error::RateLimited));

    create(cluster, &truck).await;
    let connect = async || open_with(cluster, &truck, Some(message(&large))).await.err();
    assert_eq!([connect().await, connect().await], [None, None]);
    assert_eq!(connect().await, Some(Error::RateLimited));
}
