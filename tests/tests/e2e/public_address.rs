//! Tests that the addresses which a hub prints and sends work from elsewhere: `node.public_url` and `drover dev --network`.

use std::fs;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use drover_chaos::ports;
use drover_chaos::receiver::Receiver;
use drover_tests::balancer::Balancer;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, Beside};
use drover_tests::{needs, until};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::emulator::machine;
use crate::firmware_devices::{curl, until_offered};
use crate::notifications::warm_truck;
use crate::revocation::run;

/// Joins the hub's machine and a sensor by a cable, and starts three nodes without the option `$1`, then with it.
const TWO_MACHINES: &str = r#"
    export DROVER_PROFILE=$PWD/hub no_proxy='*'
    mount -t tmpfs tmpfs /run
    ip netns add sensor
    ip link add hub type veth peer name sensor netns sensor
    sensor() { nsenter --net=/run/netns/sensor "$@"; }
    ip address add 10.9.0.1/24 dev hub; ip link set hub up
    sensor ip address add 10.9.0.2/24 dev sensor; sensor ip link set sensor up
    ip route add default via 10.9.0.2

    start() { exec 3< <(exec "$0" dev --data hub --nodes 3 "$@"); hub=$!; sed /Ctrl-C/q <&3 >said; }
    open_ports() {
        echo open: $(sensor bash -c 'for port; do (: >/dev/tcp/10.9.0.1/$port) 2>&- && echo $port; done' - \
            1883 5433 5671 7070 7443 8443 8883 9600 7090 8903 9620)
    }
    start; open_ports; kill $hub; cat <&3
    start "$1"; open_ports
    grep -o 'node 3 *MQTT/TLS [^ ]*' said | tr -s ' '
    cut -d';' -f1 hub/device-1.connection

    publish=$("$0" devices create boiler --password | grep ^mosquitto_pub)
    echo "${publish%% --cafile*}"
    sensor bash -ec "$publish -q 1"
    until sensor bash -ec "${publish/-p 8883/-p 8903} -q 1"; do sleep 0.1; done
    "$0" readings boiler | grep -om1 71.5

    web() { sensor curl -sS --cacert hub/ca.pem -o /dev/null -w '%{http_code}\n' "$@"; }
    for link in $(grep sign-in= said) $("$0" console); do
        url=${link%%/#*}
        echo "$url $(web -c cookies -H 'content-type: application/json' -d "{\"link\":\"${link#*=}\"}" $url/console/session)"
    done
    echo "stranger: $(web $url/api/v1/Devices/ListDevices)"
    sensor mosquitto_pub -h 10.9.0.1 -t boiler/temperature -m 1 2>&1 | grep -om1 'Connection Refused'
"#;

#[needs("curl", "ip", "mosquitto_pub", "namespaces", "nsenter")]
#[tokio::test]
async fn the_option_in_the_readme_opens_an_existing_hub_to_a_sensor_with_a_credential() -> Result<()>
{
    let readme = fs::read_to_string(programs::checkout().join("README.md"))?;
    let line = readme.lines().find(|line| line.contains("real sensor")).context("no sensor")?;
    let option = line.split("ARGS=").nth(1).and_then(|rest| rest.split('`').next());
    let folder = TempDir::new()?;
    let mut bash = machine(folder.path(), "127.0.0.1 localhost\n", r#"bash -ec "$1" "$0" "$2""#)?;
    let said = programs::run(bash.args([TWO_MACHINES, option.context("no option")?])).await?;
    let expected = [
        "open:",
        "open: 1883 5433 5671 7443 8443 8883 8903",
        "node 3 MQTT/TLS 10.9.0.1:8903",
        "HostName=10.9.0.1",
        "mosquitto_pub -h 10.9.0.1 -p 8883",
        "71.5",
        "https://10.9.0.1:8443 200",
        "https://10.9.0.1:8443 200",
        "stranger: 401",
        "Connection Refused",
    ];
    assert_eq!(said.lines().collect::<Vec<_>>(), expected);
    Ok(())
}

#[needs("curl")]
#[tokio::test]
async fn links_tokens_and_notifications_name_the_public_url() -> Result<()> {
    let (plain, unused) = (ports::free()?, ports::free()?);
    let balancer = Balancer::start(unused).await?;
    // The commands call the node as `localhost`.
    let host = format!("127.0.0.1:{}", balancer.port());
    let url = format!("https://{host}");
    let settings = [("node.public_url", &*url), ("listen.firmware", &*plain.to_string())];
    let nodes = Nodes::start_with(1, &settings).await?;
    balancer.set_target(Some(nodes.https(0)));

    let hook = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
    let put = "contacts put chat --type webhook --template [{{link}}] --url";
    run(&nodes, &format!("{put} {}", hook.url("chat"))).await?;
    run(&nodes, "notifications put all --to chat").await?;
    let _truck = warm_truck(&nodes).await?;
    let link = async || hook.taken().pop().map(|taken| taken.event).unwrap_or_default();
    let alarm = Value::from(format!("{url}/alarms/truck-0/warm"));
    until("the link to the alarm", link, |link| *link == alarm).await;

    for (command, start) in [
        ("console", format!("{url}/#sign-in=")),
        ("devices connection-string truck-0", "HostName=127.0.0.1;".to_owned()),
        ("policies connection-string service", "HostName=127.0.0.1;".to_owned()),
        ("policies connection-string service --https", format!("HostName={host};")),
        ("policies token service", "SharedAccessSignature sr=127.0.0.1&".to_owned()),
    ] {
        let printed = run(&nodes, command).await?;
        assert!(printed.starts_with(&start), "{command}: {printed}");
    }
    for (command, arguments, path) in [
        ("policies token service", nodes.cli_arguments(0)?, "api/v1/Sessions/GetCaller"),
        ("login", nodes.endpoint_arguments(0), "account?approve="),
    ] {
        let mut drover = Command::new(program()?);
        drover.env("DROVER_PROFILE", nodes.folder()).args(command.split(' ')).args(arguments);
        Beside::start(&mut drover)?.until_it_says(&format!("{url}/{path}")).await?;
    }

    nodes.admin(0)?.upload_firmware("pump", "2", "pump.bin", b"image").await?;
    run(
        &nodes,
        "campaigns start 2 --firmware pump:2 --phases 100% --soak 0s --on-harm stop --devices *",
    )
    .await?;
    let offer = until_offered(&nodes, "truck-0").await;
    assert_eq!(curl(&nodes, &[offer["url"].as_str().context("a URL")?]).await?, "image");
    assert_eq!(balancer.connections(), 1);

    // A proxy has ended TLS, and has not passed `Host` on.
    let token = run(&nodes, "devices target-token truck-0").await?;
    let header = format!("Authorization: TargetToken {}", token.trim());
    let at = format!("http://{plain}/default/controller/v1/truck-0");
    let poll = curl(&nodes, &["-H", &header, "-H", "X-Forwarded-Proto: https", &at]).await?;
    assert!(poll.contains(&format!("\"{url}/DEFAULT/controller/v1/truck-0/")), "{poll}");
    let poll = curl(&nodes, &["-H", &header, &at]).await?;
    assert!(poll.contains(&format!("\"http://{plain}/DEFAULT/")), "{poll}");
    Ok(())
}
