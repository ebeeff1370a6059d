//! Calls `decodeUplink` and `encodeDownlink` of scripts. Scripts take turns, and one that keeps breaking limits must rest.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::json::render_value;
use metrics::counter;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::process::{Answer, Process};
use crate::metrics::CODEC_OVERRUNS;

/// After this many overruns in a row, a script rests.
const OVERRUNS_MAX: u32 = 3;
const REST: Duration = Duration::from_mins(1);

/// One version of a codec in JavaScript.
pub struct Script {
    source: Box<str>,
    /// A call holds this lock while it waits for the process. So each script has one place in that queue, however busy it is.
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    overruns: u32,
    rests_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Runner {
    process: Mutex<Option<Process>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) script: &'a Script,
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

impl Script {
    pub(crate) fn new(source: &str) -> Self {
        Self { source: source.into(), record: Mutex::default() }
    }
}

impl PartialEq for Script {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a script of {} bytes", self.source.len())
    }
}

impl Runner {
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
        let output = self.call(call, "decodeUplink", &input).await?;
        Ok(output.data.map(|data| Bytes::copy_from_slice(data.get().as_bytes())))
    }

    /// Returns the bytes and the port.
    pub(crate) async fn encode(
        &self,
        call: Call<'_>,
        data: &Value,
    ) -> Result<(Vec<u8>, Option<u8>), String> {
        let input = format!(r#""data":{}"#, render_value(data));
        let Output { bytes, port, .. } = self.call(call, "encodeDownlink", &input).await?;
        let port = port.map(|port| port.as_u64().and_then(|port| u8::try_from(port).ok()));
        let port = port.map(|port| port.ok_or("fPort is not from 0 to 255")).transpose()?;
        Ok((bytes.ok_or("encodeDownlink returned no bytes")?, port))
    }

    /// Checks that a script can be loaded, and has one of the two functions.
    pub(crate) async fn check(&self, script: &Script) -> Result<(), String> {
        self.run(script, r#"{"now":0}"#).await.map(drop)
    }

    /// `members`: those of the function's argument, as JSON.
    async fn call(&self, call: Call<'_>, function: &str, members: &str) -> Result<Output, String> {
        let Call { script, now, variables } = call;
        let variables = variables.map_or_else(|| "{}".to_owned(), render_value);
        let input = format!(
            r#"{{"call":"{function}","now":{now},"input":{{{members},"variables":{variables}}}}}"#
        );
        let output: Output = serde_json::from_slice(&self.run(script, &input).await?)
            .map_err(|error| format!("the result of {function} cannot be read: {error}"))?;
        if output.errors.is_empty() { Ok(output) } else { Err(output.errors.join("; ")) }
    }

    async fn run(&self, script: &Script, input: &str) -> Result<Vec<u8>, String> {
        let mut record = script.record.lock().await;
        if record.rests_until.is_some_and(|until| Instant::now() < until) {
            return Err("the codec rests for a minute, because it keeps breaking limits".to_owned());
        }
        let mut slot = self.process.lock().await;
        // The process leaves its slot for the call, so that a cancelled call leaves no half answer behind.
        let running = slot.take().and_then(|mut it| it.is_running().then_some(it));
        let mut process = match running {
            Some(process) => process,
            None => Process::start().await.map_err(|it| format!("no decoder can start: {it}"))?,
        };
        let result = match process.call(&script.source, input).await {
            Ok(Answer::Returned(json)) => Ok(json),
            Ok(Answer::Thrown(exception)) => Err(exception),
            // A huge payload is its sender's fault, and must not rest the codec of other devices.
            Ok(Answer::Overrun(limit)) if input.len() > 8 * 1024 => {
                counter!(CODEC_OVERRUNS).increment(1);
                return Err(format!("the codec needs more than {limit}"));
            }
            Ok(Answer::Overrun(limit)) => {
                return Err(record.overrun(format!("the codec needs more than {limit}")));
            }
            Err(error) => return Err(record.overrun(format!("the decoder has failed: {error}"))),
        };
        (*slot, *record) = (Some(process), Record::default());
        result
    }
}

impl Record {
    fn overrun(&mut self, problem: String) -> String {
        counter!(CODEC_OVERRUNS).increment(1);
        self.overruns = self.overruns.saturating_add(1);
        if self.overruns >= OVERRUNS_MAX {
            self.rests_until = Some(Instant::now() + REST);
        }
        problem
    }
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
    use drover_core::json::parse_value;

    use super::*;
    use crate::javascript::run_decoder;

    fn call(script: &Script) -> Call<'_> {
        Call { script, now: LogTime::new(1_800_000_000_000), variables: None }
    }

    async fn decode(runner: &Runner, script: &Script, bytes: &[u8]) -> Result<String, String> {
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
        let script = Script::new(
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
        let empty = runner.check(&Script::new("let x;")).await.expect_err("no function");
        assert!(empty.contains("neither"), "{empty}");
    }

    #[tokio::test]
    async fn a_codec_that_breaks_limits_rests_and_others_continue() {
        let runner = Runner::default();
        let good = Script::new("function decodeUplink({ bytes }) { return { data: bytes[0] } }");
        let bad = Script::new(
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
            (0, "200 ms of CPU"),
            (9, "rests"),
        ] {
            let error = decode(&runner, &bad, &[kind]).await.expect_err(problem);
            assert!(error.contains(problem), "{kind}: {error}");
            assert_eq!(decode(&runner, &good, &[kind]).await, Ok(kind.to_string()));
        }
        bad.record.lock().await.rests_until = Some(Instant::now());
        assert_eq!(decode(&runner, &bad, &[9]).await.as_deref(), Ok("9"));
    }
}
