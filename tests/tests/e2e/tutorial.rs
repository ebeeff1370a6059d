//! Runs the commands and the code of `docs/start/tutorial.md` against a real node.

use anyhow::{Context, Result};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs};

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_tutorial_works_as_written() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut tutorial = programs::python("tutorial.py");
    // Each option of the command line has an environment variable of the same name.
    for [option, value] in nodes.cli_arguments(0)?.as_chunks().0 {
        tutorial.env(option.replace("--", "DROVER_").replace('-', "_").to_uppercase(), value);
    }
    let program = program()?;
    let folder = program.parent().context("the program is in a folder")?;
    tutorial.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH")?));
    tutorial.args(["--offline", "--port", &nodes.mqtts(0).port().to_string()]);
    let transcript = programs::run(&mut tutorial).await?;
    assert!(transcript.contains("clearAlarm"), "{transcript}");
    Ok(())
}
