//! Starts the program again, so that it repairs its store. A single node may have no supervisor that would.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use tracing::warn;

/// A failed store completes no request, so a longer wait would only prolong the outage.
pub(super) const STOP_MAX: Duration = Duration::from_secs(1);

/// Replaces this process, which keeps its id. Returns only if that is not possible.
pub(super) fn now() {
    // `drover dev` must neither delete its data again, nor run its command twice.
    let arguments: Vec<_> = env::args_os().skip(1).filter(|it| it != "--fresh").collect();
    if arguments.iter().any(|it| it == "--") {
        return;
    }
    warn!("restarting to repair the store");
    let error = match env::current_exe() {
        Ok(program) => Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    warn!(%error, "the node cannot restart itself");
}
