//! Calls `decodeUplink` and `encodeDownlink` of scripts. Scripts take turns, and so do the senders of each.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_cluster::admission::{Holder, Pool, Rate, Rates};
use drover_core::document::Value;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::render_value;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::process::{Answer, CPU_MS_MAX, Process};
use super::script::{Admission, Direction, Script, Sender};

/// After a call with more CPU time, its script and its sender leave as much time to those who were waiting. With turns alone, a slow codec
/// would get almost all of the process.
const QUICK: Duration = Duration::from_millis(10);
/// The cost of an overrun, which includes a new process.
const COST_MAX: Duration = Duration::from_millis(2 * CPU_MS_MAX);
/// The pause after a decoder has failed to start.
const START_RETRY: Duration = Duration::from_secs(5);
/// A sender's waits count as lag after two seconds of waiting, or if it keeps waiting for over half of its time.
const WAIT_MS: Rate = Rate { per_second: 500.0, burst: 1_200.0 };

#[derive(Debug)]
pub(crate) struct Runner {
    /// One for each identity, over all scripts: each put of a codec brings a new script.
    places: Pool,
    process: Arc<Mutex<Option<Process>>>,
    waits: Rates,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) script: &'a Arc<Script>,
    pub(crate) device: &'a DeviceId,
    pub(crate) now: LogTime,
    pub(crate) variables: Option<&'a Value>,
}

/// The result of a codec, as `host.js` has normalized it.
#[derive(Debug, Deserialize)]
struct Output {
    data: Option<Box<RawValue>>,
    bytes: Option<Vec<u8>>,
    port: Option<serde_json::Number>,
    #[serde(default)]
    errors: Vec<String>,
}

impl Default for Runner {
    fn default() -> Self {
        Self {
            places: Pool::new("codec calls", usize::MAX).with_share(1),
            process: Arc::default(),
            waits: Rates::new("codec waits", WAIT_MS),
        }
    }
}

impl Runner {
    /// Counts a wait, and returns whether it counts as lag. A gateway's messages queue behind each other, so short waits add up.
    pub(crate) fn count_wait(&self, device: &DeviceId, wait: Duration) -> bool {
        if wait <= QUICK {
            return false;
        }
        let identity = Holder::device(device);
        // The debt stays small, so that it ends with the waits.
        if !self.waits.is_in_debt(&identity) {
            self.waits.charge(&identity, wait.as_millis() as u64);
        }
        self.waits.is_in_debt(&identity)
    }

    /// Takes back the part of a wait that the sender has caused. Otherwise one sender could suspend the alarms of its shard.
    fn refund_wait(&self, identity: &Holder, own: Duration) {
        self.waits.refund(identity, own.as_millis() as u64);
    }

    /// Returns the member `data` as JSON.
    pub(crate) async fn decode(
        &self,
        call: Call<'_>,
        topic: &str,
        bytes: &[u8],
        port: Option<u8>,
    ) -> Result<Option<Bytes>, String> {
        let (bytes, port, topic) = (Listed(bytes), port.unwrap_or(1), json!(topic));
        let input = format!(r#""bytes":[{bytes}],"fPort":{port},"topic":{topic}"#);
        let output = self.call(call, Direction::Up, &input).await?;
        Ok(output.data.map(|data| Bytes::copy_from_slice(data.get().as_bytes())))
    }

    /// Returns the bytes and the port.
    pub(crate) async fn encode(
        &self,
        call: Call<'_>,
        data: &Value,
    ) -> Result<(Vec<u8>, Option<u8>), String> {
        let input = format!(r#""data":{}"#, render_value(data));
        let Output { bytes, port, .. } = self.call(call, Direction::Down, &input).await?;
        let port = port.map(|port| port.as_u64().and_then(|port| u8::try_from(port).ok()));
        let port = port.map(|port| port.ok_or("fPort is not from 0 to 255")).transpose()?;
        Ok((bytes.ok_or("encodeDownlink returned no bytes")?, port))
    }

    /// Checks that a script can be loaded, and has one of the two functions.
    pub(crate) async fn check(&self, script: &Arc<Script>) -> Result<(), String> {
        self.run(script, Sender::new(None, Direction::Up), r#"{"now":0}"#.to_owned())
            .await
            .map(drop)
    }

    /// `members`: those of the function's argument, as JSON.
    async fn call(
        &self,
        call: Call<'_>,
        direction: Direction,
        members: &str,
    ) -> Result<Output, String> {
        let Call { script, device, now, variables } = call;
        let function = match direction {
            Direction::Up => "decodeUplink",
            Direction::Down => "encodeDownlink",
        };
        let sender = Sender::new(Some(device), direction);
        let variables = variables.map_or_else(|| "{}".to_owned(), render_value);
        let input = format!(
            r#"{{"call":"{function}","now":{now},"input":{{{members},"variables":{variables}}}}}"#
        );
        let output: Output = drover_core::json::from_slice(&self.run(script, sender, input).await?)
            .map_err(|error| format!("the result of {function} cannot be read: {error}"))?;
        if output.errors.is_empty() { Ok(output) } else { Err(output.errors.join("; ")) }
    }

    async fn run(
        &self,
        script: &Arc<Script>,
        sender: Sender,
        input: String,
    ) -> Result<Vec<u8>, String> {
        let (began, identity) = (Instant::now(), sender.identity.clone());
        let place = self.places.take(&identity, 1).await;
        let own = began.elapsed() + script.pause_of(&sender);
        let admitted = script.admit(&sender).await;
        self.refund_wait(&identity, own);
        let Admission { turn, shared_place } = admitted?;
        let (script, process) = (Arc::clone(script), Arc::clone(&self.process));
        let (reply, result) = oneshot::channel();
        // In a task, so that a sender cannot avoid the cost by disconnecting.
        tokio::spawn(async move {
            let (result, cost) = loop {
                let mut slot = process.lock().await;
                let problem = match execute(&mut slot, &script, &sender, &input).await {
                    Ok(executed) => break executed,
                    Err(error) => format!("no decoder can start: {error}"),
                };
                drop(slot);
                if !sender.is_uplink() || reply.is_closed() {
                    break (Err(problem), Duration::ZERO);
                }
                warn!(problem, "messages wait for their codec");
                sleep(START_RETRY).await;
            };
            let is_awaited = process.try_lock().is_err();
            reply.send((result, cost)).ok();
            if cost > QUICK && is_awaited {
                sleep(cost).await;
            }
            drop(turn);
            if cost > QUICK && script.is_in_use() {
                sleep(cost).await;
            }
            drop((shared_place, place));
        });
        let (result, cost) = result.await.map_err(|_| "the node is stopping")?;
        self.refund_wait(&identity, cost);
        result
    }
}

/// Returns the result and its cost. After an overrun or a crash, the slot is empty. Fails if no decoder can start.
async fn execute(
    slot: &mut Option<Process>,
    script: &Script,
    sender: &Sender,
    input: &str,
) -> io::Result<(Result<Vec<u8>, String>, Duration)> {
    let mut process = slot.take().and_then(|mut it| it.is_running().then_some(it));
    let problem = loop {
        let is_new = process.is_none();
        let mut running = match process.take() {
            Some(running) => running,
            None => Process::start().await?,
        };
        let result = match running.call(&script.source, input).await {
            Ok((Answer::Returned(json), cost)) => (Ok(json), cost),
            Ok((Answer::Thrown(exception), cost)) => (Err(exception), cost),
            Ok((Answer::Overrun(limit), _)) => break format!("the codec needs more than {limit}"),
            Err(error) if is_new => break format!("the decoder has failed: {error}"),
            // An earlier call may have damaged the process, or the system may have killed it.
            Err(_) => continue,
        };
        *slot = Some(running);
        script.trust(sender);
        return Ok(result);
    };
    script.count_overrun(sender);
    Ok((Err(problem), COST_MAX))
}

/// Bytes as numbers with commas between them.
struct Listed<'a>(&'a [u8]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, rest)) = self.0.split_first() else { return Ok(()) };
        write!(f, "{first}")?;
        rest.iter().try_for_each(|byte| write!(f, ",{byte}"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use drover_core::json::parse_value;
    use futures::FutureExt as _;
    use rustix::process::{Pid, Signal, kill_process};

    use super::*;
    use crate::javascript::run_decoder;

    static PUMP: LazyLock<DeviceId> = LazyLock::new(|| "pump".parse().expect("an id"));

    fn codec(source: &str) -> Arc<Script> {
        Arc::new(Script::new(source))
    }

    fn call(script: &Arc<Script>) -> Call<'_> {
        Call { script, device: &PUMP, now: LogTime::new(1_800_000_000_000), variables: None }
    }

    async fn decode(runner: &Runner, script: &Arc<Script>, bytes: &[u8]) -> Result<String, String> {
        let json = runner.decode(call(script), "a/b", bytes, Some(2)).await?;
        Ok(String::from_utf8_lossy(&json.unwrap_or_default()).into_owned())
    }

    #[tokio::test]
    async fn a_codec_has_the_globals_of_node_and_a_fixed_clock() {
        // `Process::start` runs this test as its child, with an environment of its own.
        if std::env::var("TZ").is_ok_and(|it| it == "UTC0") && std::env::var("PATH").is_err() {
            run_decoder();
            return;
        }
        let runner = Runner::default();
        let script = codec(
            r"
            const driver = { decodeUplink({ bytes, fPort, recvTime, topic }) {
              calls = (globalThis.calls ?? 0) + 1;
              console.log(calls);
              if (bytes.length < 3) return { errors: ['too short'] };
              const buffer = Buffer.from(bytes);
              return { data: [calls, fPort, topic, recvTime, new Date().getHours(), buffer.readInt16BE(1),
                buffer.readIntLE(0, 3), buffer.slice(1).toString('hex'), buffer.toString('base64'), typeof require] };
            } };
            exports.encodeDownlink = ({ data }) => ({ fPort: 7, bytes: Buffer.from(data.text, 'base64') });",
        );
        for _ in 0..2 {
            let expected =
                r#"[1,2,"a/b","2027-01-15T08:00:00.000Z",8,-2,-65791,"fffe","Af/+","undefined"]"#;
            assert_eq!(decode(&runner, &script, &[1, 255, 254]).await.as_deref(), Ok(expected));
        }
        assert_eq!(decode(&runner, &script, &[]).await, Err("too short".to_owned()));
        let data = parse_value(br#"{"text":"Af8="}"#).expect("JSON");
        assert_eq!(runner.encode(call(&script), &data).await, Ok((vec![1, 255], Some(7))));
        let thrown = runner.encode(call(&script), &Value::Null).await.expect_err("it has no text");
        assert!(thrown.starts_with("TypeError") && thrown.contains("codec.js:10"), "{thrown}");
        let empty = runner.check(&codec("let x;")).await.expect_err("no function");
        assert!(empty.contains("neither"), "{empty}");
    }

    #[tokio::test]
    async fn a_sender_that_breaks_limits_is_suspended_and_others_continue() {
        let runner = Runner::default();
        let good = codec("function decodeUplink({ bytes }) { return { data: bytes[0] } }");
        let bad = codec(
            r"function decodeUplink({ bytes: [kind] }) {
              if (kind == 0) for (;;) try { /(a*)*b/.test('a'.repeat(99)) } catch {}
              if (kind == 1) for (const all = []; ; ) all.push(new Uint8Array(8e6));
              if (kind == 2) return { data: 'x'.repeat(3e5) };
              if (kind == 3) return decodeUplink({ bytes: [3] });
              return { data: kind };
            }",
        );
        for (kind, problem) in [
            (0, "200 ms of CPU"),
            (3, "stack"),
            (1, "32 MiB of memory"),
            (2, "256 KiB of output"),
            (9, "suspended for this sender"),
        ] {
            let error = decode(&runner, &bad, &[kind]).await.expect_err(problem);
            assert!(error.contains(problem), "{kind}: {error}");
            assert_eq!(decode(&runner, &good, &[kind]).await, Ok(kind.to_string()));
        }
        let other = Call { device: &"valve".parse().expect("an id"), ..call(&bad) };
        assert_eq!(runner.decode(other, "a/b", &[9], None).await, Ok(Some("9".into())));
    }

    #[tokio::test]
    async fn a_call_is_repeated_if_the_system_kills_the_decoder() {
        let process = Process::start().await.expect("it starts");
        let id = Pid::from_raw(process.id().cast_signed()).expect("it runs");
        kill_process(id, Signal::STOP).expect("it runs");
        let (mut slot, script) = (Some(process), codec("function decodeUplink() {}"));
        let sender = Sender::new(None, Direction::Up);
        let calling = execute(&mut slot, &script, &sender, r#"{"now":0}"#);
        let killing = async { kill_process(id, Signal::KILL).expect("it runs") };
        let (executed, ()) = tokio::join!(biased; calling, killing);
        assert_eq!(executed.expect("it starts").0, Ok(b"{}".to_vec()));
    }

    #[tokio::test]
    async fn a_sender_that_disconnects_still_pays() {
        let (runner, bad) = (Runner::default(), codec("function decodeUplink() { for (;;); }"));
        for _ in 0..3 {
            assert!(decode(&runner, &bad, &[0]).now_or_never().is_none());
            // It waits for the end of that call.
            drop(runner.places.take(&Holder::device(&PUMP), 1).await);
        }
        let error = decode(&runner, &bad, &[0]).await.expect_err("it is suspended");
        assert!(error.contains("suspended"), "{error}");
    }

    #[tokio::test]
    async fn a_slow_codec_leaves_as_much_time_to_another() {
        let (runner, bad) = (Runner::default(), codec("function decodeUplink() { for (;;); }"));
        let good = codec("function decodeUplink() { return { data: 1 } }");
        let slow = async {
            decode(&runner, &bad, &[0]).await.expect_err("it loops");
            assert!(bad.is_in_use(), "its next call must wait");
        };
        let other = Call { device: &"valve".parse().expect("an id"), ..call(&good) };
        let ((), quick) = tokio::join!(biased; slow, runner.decode(other, "a/b", &[0], None));
        assert_eq!(quick, Ok(Some("1".into())));
    }

    #[tokio::test]
    async fn a_sender_with_many_codecs_has_one_place_in_the_queue() {
        let (runner, scripts) = (Runner::default(), ["1", "2", "3"].map(codec));
        for script in &scripts {
            assert!(runner.check(script).now_or_never().is_none());
        }
        assert_eq!(scripts.map(|script| script.is_in_use()), [true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_the_senders_own_call_is_no_lag() {
        let (runner, script, pump) = (Runner::default(), codec("1"), Holder::device(&PUMP));
        let earlier = runner.places.take(&pump, 1).await;
        let mut decoding = Box::pin(decode(&runner, &script, &[]));
        assert!((&mut decoding).now_or_never().is_none());
        sleep(Duration::from_secs(2)).await;
        assert!(runner.count_wait(&PUMP, Duration::from_secs(2)));
        drop(earlier);
        assert!(decoding.now_or_never().is_none());
        assert!(!runner.waits.is_in_debt(&pump));
    }

    #[tokio::test(start_paused = true)]
    async fn the_short_waits_of_many_children_add_up_for_their_gateway() {
        let (gateway, wait) = ("gateway".parse::<DeviceId>().unwrap(), Duration::from_millis(100));
        for (interval, expected) in [(wait, true), (wait * 3, false)] {
            let (runner, mut is_held) = (Runner::default(), false);
            for number in 0..25_u32 {
                sleep(interval).await;
                is_held |= runner.count_wait(&gateway.child(&number.to_string()).unwrap(), wait);
            }
            assert_eq!(is_held, expected);
            assert!(!runner.count_wait(&"pump".parse().unwrap(), wait));
        }
    }
}
