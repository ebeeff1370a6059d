//! Tests stopping a node: it waits for requests in progress, but not for silent clients. A failed task stops it, too.

use std::time::Duration;

use anyhow::Result;
use drover_tests::clients::Device;
use drover_tests::https::Https;
use drover_tests::nodes::{Build, Nodes};
use drover_tests::until;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Less than the 10 s that a silent client has for its handshake while the node runs.
const PROMPT: Duration = Duration::from_secs(8);

#[tokio::test]
async fn clients_that_say_nothing_do_not_hold_up_a_stop() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    let tls = nodes.tls()?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("pump").await?;
    let device = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    let mut mute = Vec::new();
    for address in [nodes.mqtts(0), nodes.https(0), nodes.grpc(0)] {
        mute.push((TcpStream::connect(address).await?, tls.connect(address).await?));
    }

    // This call blocks the thread, so none of these clients answers meanwhile.
    let begun = Instant::now();
    assert_eq!(nodes.stop(0)?, Some(0), "{}", nodes.log(0));
    let took = begun.elapsed();
    assert!(took < PROMPT, "{took:?}");
    assert!(!nodes.log(0).contains("did not end in time"), "{}", nodes.log(0));
    assert!(!nodes.log(0).contains(" ERROR "), "{}", nodes.log(0));
    drop((admin, device, mute));
    Ok(())
}

#[tokio::test]
async fn a_task_that_panics_ends_the_process_with_its_own_exit_code() -> Result<()> {
    let mut nodes = Nodes::start_as(1, Build::Newer).await?;
    let trigger = nodes.folder().join("panic");
    nodes.stop(0)?;
    nodes.set_variables(0, &[("PANIC_IF_EXISTS".to_owned(), trigger.display().to_string())]);
    nodes.restart(0)?;
    nodes.until_ready().await;
    assert_eq!(nodes.get(0, "/healthz").await?, "ok\n");

    // The node waits for this request, so that the test can see it between its failure and its end.
    let mut stalled = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    stalled.begin("POST /console/session", &["Content-Length: 2", "Expect: 100-continue"]).await?;
    assert_eq!(stalled.answer().await?.status, 100);

    std::fs::write(&trigger, "")?;
    let health = async || nodes.get(0, "/healthz").await.map_err(|error| error.to_string());
    let failed = until("the node to fail", health, Result::is_err).await.unwrap_err();
    assert!(failed.contains(r#"503 Service Unavailable failed: the task "metrics"#), "{failed}");
    drop(stalled);
    assert_eq!(nodes.wait_for_end(0)?, Some(15), "{}", nodes.log(0));
    let log = nodes.log(0);
    assert!(log.contains(r#"must end task="metrics upkeep" cause="on purpose""#), "{log}");
    assert!(log.contains(r#"drover: the task "metrics upkeep" has panicked"#), "{log}");
    Ok(())
}
