//! Tests `drover dev --emulator` with the samples of the manual, on Azure's ports in a network namespace.

use std::fs;
use std::path::Path;

use anyhow::Result;
use drover_tests::nodes::program;
use drover_tests::{needs, programs};
use tempfile::TempDir;
use tokio::process::Command;

/// Runs the three samples of one language, and waits until the device and the reader have printed what they got.
const SAMPLES: &str = r#"
    run=$0 samples=$1 language=$2
    exec 3< <("$run" "$samples/device.$language") 4< <("$run" "$samples/reader.$language")
    "$run" "$samples/command.$language" && grep -om1 'command: open the valve' <&3 && grep -om1 'device-1: {"temperature":' <&4
"#;

/// Runs a shell script in `folder`, on a machine without DNS and with this `/etc/hosts`. Its processes end with it.
pub(crate) fn machine(folder: &Path, hosts: &str, script: &str) -> Result<Command> {
    fs::write(folder.join("hosts"), hosts)?;
    let set_up = "PATH=$PATH:/usr/sbin; ip link set lo up; mount --bind hosts /etc/hosts";
    let mut command = Command::new("unshare");
    command.args("--user --map-root-user --net --pid --kill-child --mount-proc".split(' '));
    command.args(["sh", "-ec", &format!("{set_up}; {script}")]).arg(program()?);
    command.current_dir(folder);
    Ok(command)
}

/// Returns the env file.
async fn run_samples(interpreter: &Path, language: &str, hosts: &str) -> Result<String> {
    let folder = TempDir::new()?;
    let mut emulator = machine(folder.path(), hosts, r#""$0" dev --emulator --data hub -- "$@""#)?;
    emulator.args(["bash", "-c", SAMPLES]).arg(interpreter);
    emulator.arg(programs::checkout().join("docs/samples")).arg(language);
    emulator.env("NODE_PATH", programs::clients().join("node/node_modules"));
    emulator.env("PYTHONUNBUFFERED", "1").env_remove("PYTHONDONTWRITEBYTECODE");
    let said = programs::run(&mut emulator).await?;
    let wanted = "feedback: Success\ncommand: open the valve\ndevice-1: {\"temperature\":";
    assert!(said.starts_with(wanted), "{language}: {said}");
    Ok(fs::read_to_string(folder.path().join("hub/emulator.env"))?)
}

#[needs(
    "ip",
    "namespaces",
    "npm",
    "python:azure-eventhub",
    "python:azure-iot-device",
    "python:azure-iot-hub"
)]
#[tokio::test]
async fn the_samples_work_with_the_variables_of_the_emulator() -> Result<()> {
    let python = programs::clients().join("bin/python");
    let (bare, named) = tokio::try_join!(
        run_samples(&python, "py", "127.0.0.1 localhost\n"),
        run_samples(Path::new("node"), "js", "127.0.0.1 localhost hub.localhost\n"),
    )?;
    // A machine with systemd's resolver knows the name without that file.
    assert!(bare.contains("=127.0.0.1;") || bare.contains("=hub.localhost;"), "{bare}");
    assert!(named.contains("'HostName=hub.localhost;DeviceId=device-1;"), "{named}");
    Ok(())
}

#[needs("ip", "namespaces", "setpriv")]
#[tokio::test]
async fn the_emulator_explains_a_missing_privilege_and_fails_with_its_command() -> Result<()> {
    let folder = TempDir::new()?;
    let script = r#"
        setpriv --bounding-set -net_bind_service "$0" dev --emulator --data hub -- true || echo "refused $?"
        "$0" dev --emulator --data hub -- env -i sh -ec '. hub/emulator.env
            "$0" policies connection-string service --event-hubs
            "$0" routes put hook --to http://127.0.0.1:9/ --condition "a = 1" >/dev/null
            "$0" routes put all --to events >/dev/null
            "$0" routes put rest --to events --fallback --disabled >/dev/null
            "$0" routes list | tr -s " "
            exit 9' "$0" || echo "failed $?"
    "#;
    let hosts = "127.0.0.1 localhost\n";
    let output = programs::output(&mut machine(folder.path(), hosts, script)?).await?;
    let [said, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    for wanted in [
        "refused 1\nEndpoint=sb://localhost/;SharedAccessKeyName=service;",
        "all telemetry builtin://events healthy",
        "rest telemetry builtin://events (fallback) disabled",
        "failed 1",
    ] {
        assert!(said.contains(wanted), "no {wanted:?} in {said}{errors}");
    }
    for wanted in ["ip_unprivileged_port_start=443", "no longer reaches", "exit status: 9"] {
        assert_eq!(errors.matches(wanted).count(), 1, "{wanted:?} in {errors}");
    }
    Ok(())
}
