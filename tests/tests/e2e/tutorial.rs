//! Runs the commands and the code of pages of the manual against a real node.

use anyhow::{Context, Result};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs};

/// Follows a page on an empty hub, and returns the transcript.
async fn follow(page: &str) -> Result<String> {
    let nodes = Nodes::start(1).await?;
    let mut tutorial = programs::python("tutorial.py");
    // Each option of the command line has an environment variable of the same name.
    for [option, value] in nodes.cli_arguments(0)?.as_chunks().0 {
        tutorial.env(option.replace("--", "DROVER_").replace('-', "_").to_uppercase(), value);
    }
    let program = program()?;
    let folder = program.parent().context("the program is in a folder")?;
    tutorial.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH")?));
    tutorial.args(["--page", page, "--offline", "--port", &nodes.mqtts(0).port().to_string()]);
    programs::run(&mut tutorial).await
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_tutorial_works_as_written() -> Result<()> {
    let transcript = follow("docs/start/tutorial.md").await?;
    assert!(transcript.contains("clearAlarm"), "{transcript}");
    Ok(())
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_guide_for_two_customers_works_as_written() -> Result<()> {
    let transcript = follow("docs/guides/customers.md").await?;
    assert!(
        transcript.contains("Birch: 0, you: 1") && !transcript.contains("acme,9"),
        "{transcript}"
    );
    Ok(())
}
