//! Runs the manual's files for load balancers, and its commands for a rolling restart, with real nodes.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use drover_chaos::ports::loopback;
use drover_proto::admin::GetDeviceRequest;
use drover_tests::clients::{Device, Login};
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Beside, Running, checkout};
use drover_tests::{needs, until_ok};
use tokio::process::Command;
use tokio::time::timeout;

use crate::sql::{policy, psql};

/// How soon HAProxy must disconnect the devices of a node whose cable is pulled.
const CABLE_LIMIT: Duration = Duration::from_secs(15);

/// The commands in the row of a page that begins like this.
fn commands(page: &str, row: &str) -> Result<Vec<String>> {
    let page = fs::read_to_string(checkout().join(page))?;
    let row = page.lines().find(|line| line.starts_with(row)).context("no such row")?;
    Ok(row.split('`').filter_map(|it| it.strip_prefix("drover ")).map(str::to_owned).collect())
}

#[tokio::test]
async fn the_rolling_restart_of_the_manual_works_on_nodes_that_drain_themselves() -> Result<()> {
    let restart = commands("docs/operate/nodes.md", "| restart a node")?;
    assert_eq!(restart, commands("docs/operate/upgrades.md", "| 3. for each old node")?);
    let (drain, afterwards) = restart.split_first().context("no commands")?;
    // As in the package.
    let mut nodes = Nodes::start_with(3, &[("stop.drain", "30s")]).await?;
    nodes.drover(0, &drain.split(' ').collect::<Vec<_>>()).await?;
    assert_eq!(nodes.stop(2)?, Some(0));
    nodes.restart(2)?;
    nodes.until_ready().await;
    for command in afterwards {
        nodes.drover(0, &command.split(' ').collect::<Vec<_>>()).await?;
    }
    let stranger = nodes.drover(0, &["cluster", "undrain", "9"]).await;
    assert!(stranger.is_err_and(|error| error.to_string().contains("has no member 9")));
    Ok(())
}

#[needs("haproxy", "ip", "namespaces", "nft", "nginx", "psql")]
#[tokio::test]
async fn the_balancers_forward_each_port_and_haproxy_tells_a_drain_from_a_pulled_cable()
-> Result<()> {
    if env::var_os("HAS_OWN_NETWORK").is_none() {
        return repeat_in_own_network().await;
    }
    programs::run(Command::new("ip").args(["link", "set", "lo", "up"])).await?;
    let nodes = Nodes::start(3).await?;
    use_the_addresses_of_the_manual(&nodes).await?;
    let folder = checkout().join("docs/operate");

    let mut nginx = Command::new("nginx");
    let pid = nodes.folder().join("nginx.pid");
    nginx.arg("-g").arg(format!("daemon off; master_process off; pid {};", pid.display()));
    let nginx = Beside::start(nginx.args(["-e", "stderr", "-c"]).arg(folder.join("nginx.conf")))?;
    each_port_is_forwarded(&nodes).await.context("nginx")?;
    nginx.interrupt()?;
    nginx.end().await?;

    // The file's `maxconn` needs more open files than a test may have.
    let mut haproxy = Command::new("haproxy");
    let mut haproxy =
        Beside::start(haproxy.args(["-n", "200", "-f"]).arg(folder.join("haproxy.cfg")))?;
    each_port_is_forwarded(&nodes).await.context("HAProxy")?;
    a_drain_closes_no_connection(&nodes, &mut haproxy).await?;

    // The drained node has the fewest connections. If HAProxy chose it, it would refuse each attempt.
    let (admin, mut devices) = (nodes.admin(0)?, HashMap::<_, Vec<_>>::new());
    for id in (0..4).map(|number| format!("pump-{number}")) {
        let key = admin.create_device(&id).await?;
        let device = connect(&nodes, &id, &key).await?;
        let request = GetDeviceRequest { id: id.clone() };
        let node = admin.devices.clone().get_device(request).await?.into_inner().connected_node;
        devices.entry(node).or_default().push((device, id, key));
    }
    nodes.drover(0, &["cluster", "undrain", "3"]).await?;
    nodes.until_ready().await;

    let unplugged = devices.get_mut("2").and_then(Vec::pop);
    let (mut device, id, key) = unplugged.context("node 2 has no device")?;
    device.send("before").await?;
    nft("add rule ip lab cable ct original ip daddr 10.0.0.2 drop").await?;
    // The other nodes must lose it, too.
    nodes.freeze(1)?;
    timeout(CABLE_LIMIT, device.until_closed()).await.context("the device still waits")??;
    until_ok("the device to continue at another node", async || {
        connect(&nodes, &id, &key).await?.send("after").await
    })
    .await;
    Ok(())
}

/// Runs the current test in a network namespace, where fixed addresses and ports are free. Its processes end with it.
async fn repeat_in_own_network() -> Result<()> {
    let name = thread::current().name().context("a test's thread has its name")?.to_owned();
    let mut test = Command::new("unshare");
    test.args("--user --map-root-user --net --pid --kill-child --mount-proc".split(' '));
    test.env("HAS_OWN_NETWORK", "1").env("PATH", format!("{}:/usr/sbin", env::var("PATH")?));
    let said = programs::run(test.arg(env::current_exe()?).args(["--exact", &name])).await?;
    ensure!(said.contains(" 1 passed"), "{said}");
    Ok(())
}

/// Makes the nodes answer at 10.0.0.1 to 10.0.0.3 and the usual ports, so that the files run unchanged.
async fn use_the_addresses_of_the_manual(nodes: &Nodes) -> Result<()> {
    programs::run(Command::new("ip").args(["address", "add", "10.0.0.5/24", "dev", "lo"])).await?;
    let mut rules = vec![
        "add table ip lab".to_owned(),
        "add chain ip lab ports { type nat hook output priority -100; }".to_owned(),
        "add chain ip lab cable { type filter hook input priority 0; }".to_owned(),
    ];
    for (index, host) in ["10.0.0.1", "10.0.0.2", "10.0.0.3"].into_iter().enumerate() {
        let listeners: [(u16, SocketAddr); 6] = [
            (8883, nodes.mqtts(index)),
            (5671, nodes.amqps(index)),
            (8443, nodes.https(index)),
            (7443, nodes.grpc(index)),
            (5433, nodes.sql(index)),
            (9600, nodes.http(index)),
        ];
        rules.extend(listeners.map(|(port, real)| {
            format!("add rule ip lab ports ip daddr {host} tcp dport {port} dnat to {real}")
        }));
    }
    nft(&rules.join("; ")).await
}

async fn nft(rules: &str) -> Result<()> {
    programs::run(Command::new("nft").arg(rules)).await.map(drop)
}

async fn each_port_is_forwarded(nodes: &Nodes) -> Result<()> {
    let tls = nodes.tls()?;
    for port in [8883, 5671, 443, 7443] {
        until_ok(&format!("port {port}"), async || tls.connect(loopback(port)).await.map(drop))
            .await;
    }
    let answer = programs::run(&mut balanced_psql(nodes, &["SELECT 7"]).await?).await?;
    ensure!(answer.trim() == "7", "{answer}");
    Ok(())
}

async fn balanced_psql(nodes: &Nodes, commands: &[&str]) -> Result<Command> {
    let mut psql = psql(nodes, 0, "serviceRead", &policy(nodes, "serviceRead").await?.primary_key);
    psql.args(["--port", "5433"]).args(commands.iter().map(|it| format!("--command={it}")));
    Ok(psql)
}

/// Drains node 3. A drain ends no session of SQL, so only HAProxy could close the one that this node has.
async fn a_drain_closes_no_connection(nodes: &Nodes, haproxy: &mut Beside) -> Result<()> {
    let noticed = nodes.folder().join("noticed");
    let wait = format!(r"\! until [ -e {} ]; do sleep 0.1; done", noticed.display());
    let mut psql = balanced_psql(nodes, &["SELECT 'open'", &wait, "SELECT 'kept'"]).await?;
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let mut session = Running::start(&mut psql)?;
        session.says("open").await?;
        sessions.push(session);
    }
    nodes.drover(0, &["cluster", "drain", "3", "--keep-replicas"]).await?;
    haproxy.until_it_says("Server sql/node3 is").await?;
    fs::write(noticed, "")?;
    for session in &mut sessions {
        session.says("kept").await.context("HAProxy has closed a connection")?;
    }
    Ok(())
}

/// Connects through the load balancer, and retries as devices do.
async fn connect(nodes: &Nodes, id: &str, key: &str) -> Result<Device> {
    let (tls, mut device) = (nodes.tls()?, None);
    until_ok(&format!("{id} to connect"), async || {
        device = Some(Device::log_in(loopback(8883), Some(&tls), Login::new(id, key)?).await?);
        anyhow::Ok(())
    })
    .await;
    device.context("it has connected")
}
