//! Starts the decoder's process, and kills it when a call takes too long.
//!
//! The limit counts CPU time, so a busy machine delays a codec and does not make it fail. Systems other than Linux
//! have no `/proc` to read it from, and count the elapsed time.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Once;
use std::time::Duration;

use drover_cluster::{confinement, this_program};
use metrics::counter;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::frames::{OUTPUT_BYTES_MAX, OVERRUN, RETURNED, frame};
use crate::metrics::DECODER_STARTS;

/// The hidden subcommand that runs codecs.
pub const DECODER_COMMAND: &str = "decoder";
#[cfg(not(test))]
const ARGUMENTS: [&str; 1] = [DECODER_COMMAND];
/// In the tests of this package, a test stands in for the subcommand.
#[cfg(test)]
const ARGUMENTS: [&str; 2] = ["a_codec_has_the_globals_of_node_and_a_fixed_clock", "--nocapture"];

pub(super) const CPU_MS_MAX: u64 = 200;
/// The unit of times in `/proc`, on every Linux.
const TICK_MS: u64 = 10;
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// For a process that gets no CPU at all.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    socket: UnixStream,
}

#[derive(Debug)]
pub(super) enum Answer {
    /// JSON.
    Returned(Vec<u8>),
    Thrown(String),
    /// Names the limit that the codec broke. The process must not be used again.
    Overrun(String),
}

impl Process {
    pub(super) async fn start() -> io::Result<Self> {
        let (mut socket, theirs) = UnixStream::pair()?;
        let theirs = theirs.into_std()?;
        theirs.set_nonblocking(false)?;
        let child = Command::new(this_program::path()?)
            .arg0("drover")
            .args(ARGUMENTS)
            .env_clear()
            .envs(confinement::environment(&[]))
            .env("TZ", "UTC0")
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Ctrl-C is for the node.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        counter!(DECODER_STARTS).increment(1);
        // The CPU time of its start must not count for the first codec.
        let mut warning = vec![0; timeout(SILENCE_MAX, socket.read_u32()).await?? as usize];
        if !warning.is_empty() {
            static WARNED: Once = Once::new();
            timeout(SILENCE_MAX, socket.read_exact(&mut warning)).await??;
            WARNED.call_once(|| warn!("the decoder is {}", String::from_utf8_lossy(&warning)));
        }
        Ok(Self { child, socket })
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id().unwrap_or_default()
    }

    /// Returns the answer and its CPU time. Fails if the process ends or stays silent.
    pub(super) async fn call(
        &mut self,
        source: &str,
        input: &str,
    ) -> io::Result<(Answer, Duration)> {
        let stat = format!("/proc/{}/stat", self.id());
        let began = Instant::now();
        let used_ms = || {
            if cfg!(target_os = "linux") {
                cpu_ms(&stat)
            } else {
                Ok(began.elapsed().as_millis() as u64)
            }
        };
        let before = used_ms()?;
        let watching = async {
            sleep(CHECK_EVERY).await;
            while used_ms()? <= before + CPU_MS_MAX {
                sleep(CHECK_EVERY).await;
            }
            Ok(Answer::Overrun(format!("{CPU_MS_MAX} ms of CPU time")))
        };
        let answer: io::Result<Answer> = tokio::select! {
            biased;
            answer = timeout(SILENCE_MAX, self.exchange(source, input)) => answer?,
            overrun = watching => overrun,
        };
        // A short call can cross a tick.
        let cost = Duration::from_millis(used_ms()?.saturating_sub(before)).min(began.elapsed());
        Ok((answer?, cost))
    }

    async fn exchange(&mut self, source: &str, input: &str) -> io::Result<Answer> {
        self.socket.write_all(&[source, input].map(|it| frame(it.as_bytes())).concat()).await?;
        let length = (self.socket.read_u32().await? as usize).checked_sub(1);
        let length = length.filter(|length| *length <= OUTPUT_BYTES_MAX);
        let mut content = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
        let mark = self.socket.read_u8().await?;
        self.socket.read_exact(&mut content).await?;
        Ok(match mark {
            RETURNED => Answer::Returned(content),
            OVERRUN => Answer::Overrun(String::from_utf8_lossy(&content).into_owned()),
            _ => Answer::Thrown(String::from_utf8_lossy(&content).into_owned()),
        })
    }
}

/// The sum of the fields `utime` and `stime`. Reading `/proc` does not wait for a disk.
fn cpu_ms(stat: &str) -> io::Result<u64> {
    let text = std::fs::read_to_string(stat)?;
    let after_name = text.rsplit(')').next().unwrap_or_default();
    let ticks = after_name.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    Ok(ticks.sum::<Result<u64, _>>().map_err(io::Error::other)? * TICK_MS)
}
