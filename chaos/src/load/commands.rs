//! Load with commands: latency of delivery and of completion, and one call to many devices.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::read_feedback_request::From as ReadFrom;
use drover_proto::admin::send_commands_result::Result as Sent;
use drover_proto::admin::{
    Acknowledgement, BulkError, ReadFeedbackRequest, SendCommandRequest, SendCommandsRequest,
};
use futures::stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Code;

use super::recipients::{Recipients, Taken, all_taken, body};
use super::report::{Report, Tally};
use crate::fleet::Fleet;
use crate::nodes::backend::Backend;

/// Number of commands in one message of a bulk call.
const TOGETHER: usize = 100;
/// Capacity of the queues between tasks.
const QUEUE_MAX: usize = 4096;

/// Sends commands at a fixed rate, without waiting for their outcome.
#[derive(Debug, Clone)]
pub struct Pace {
    pub devices: usize,
    /// Commands a second over all devices.
    pub rate: u32,
    pub duration: Duration,
    /// Distance between the node that a device is connected to and the node that its commands are sent to; 0 is the same node.
    pub away: usize,
    pub shards: u32,
}

/// Latencies, counted from when a command should have been sent.
#[derive(Debug)]
pub struct Latencies {
    pub delivered: Report,
    /// Until a reader of the feedback sees the completion.
    pub completed: Report,
}

/// The times at which commands should be sent.
#[derive(Debug, Clone, Copy)]
struct Schedule {
    start: Instant,
    interval: Duration,
    count: u32,
}

impl Schedule {
    fn new(plan: &Pace) -> Self {
        let interval = Duration::from_secs(1) / plan.rate;
        let count = (f64::from(plan.rate) * plan.duration.as_secs_f64()) as u32;
        Self { start: Instant::now() + Duration::from_millis(50), interval, count }
    }

    fn due(&self, number: u32) -> Instant {
        self.start + self.interval * number
    }

    /// Sends each number to the channel when it is due. Uses its own thread, because tokio's timer has a resolution of one
    /// millisecond.
    fn run(self) -> mpsc::Receiver<u32> {
        let (ticks, ticking) = mpsc::channel(QUEUE_MAX);
        thread::spawn(move || {
            for number in 0..self.count {
                thread::sleep(self.due(number).saturating_duration_since(Instant::now()));
                if ticks.blocking_send(number).is_err() {
                    return;
                }
            }
        });
        ticking
    }

    fn report(&self, times: &BTreeMap<u64, Instant>) -> Report {
        let mut tally = Tally::new();
        for (number, at) in (0..self.count).zip(times.values()) {
            tally.record(at.saturating_duration_since(self.due(number)));
        }
        tally.report(self.interval * self.count, Vec::new())
    }
}

/// Sends commands at the rate of `plan`. The recipients must belong to `fleet`.
pub async fn pace(
    fleet: &Fleet,
    backends: &[Backend],
    recipients: &mut Recipients,
    plan: &Pace,
) -> anyhow::Result<Latencies> {
    let (endings, mut completed) = follow_feedback(&backends[0], plan.shards).await?;
    let schedule = Schedule::new(plan);
    let mut ticking = schedule.run();
    let mut sends = JoinSet::new();
    while let Some(number) = ticking.recv().await {
        let device = number as usize % plan.devices;
        let mut commands = backends[(device + plan.away) % backends.len()].commands.clone();
        let request = SendCommandRequest {
            acknowledgement: Acknowledgement::Positive.into(),
            ..command(fleet, device, number.into())
        };
        sends.spawn(async move { commands.send_command(request).await });
    }
    while let Some(sent) = sends.join_next().await {
        sent.context("a sending task panicked")?.context("a command was refused")?;
    }
    let taken = all_taken(&mut recipients.taken, schedule.count as usize).await?;
    let ended = all_taken(&mut completed, schedule.count as usize).await?;
    drop(endings);
    recipients.check()?;
    Ok(Latencies { delivered: schedule.report(&taken), completed: schedule.report(&ended) })
}

/// Reports commands that are completed from now on, by their numbers. Dropping the tasks ends it.
async fn follow_feedback(
    backend: &Backend,
    shards: u32,
) -> anyhow::Result<(JoinSet<anyhow::Result<()>>, mpsc::Receiver<Taken>)> {
    let (tell, completed) = mpsc::channel(QUEUE_MAX);
    let mut readers = JoinSet::new();
    for shard in 0..shards {
        let from = Some(ReadFrom::End(true));
        let request = ReadFeedbackRequest { shard, from, follow: true };
        let mut feedback = backend.commands.clone().read_feedback(request).await?.into_inner();
        let tell = tell.clone();
        readers.spawn(async move {
            while let Some(page) = feedback.message().await? {
                let at = Instant::now();
                for ended in page.feedback {
                    tell.send(Taken { number: ended.message_id.parse()?, at }).await?;
                }
            }
            Ok(())
        });
    }
    Ok((readers, completed))
}

/// Duration of one call that sends a command to each of many devices.
#[derive(Debug)]
pub struct FanOut {
    /// Until the last command was durable.
    pub queued: Duration,
    /// Until the last device had acknowledged its command.
    pub taken: Duration,
}

/// Sends one command to each of the devices 0 to `count`, with one call to one node.
pub async fn fan_out(
    fleet: &Fleet,
    backend: &Backend,
    recipients: &mut Recipients,
    count: usize,
) -> anyhow::Result<FanOut> {
    let commands = (0..count).map(|number| command(fleet, number, number as u64)).collect();
    let start = Instant::now();
    let call = async {
        let again = send_many(backend, commands).await?;
        ensure!(again.is_empty(), "{} of {count} were not queued", again.len());
        Ok(start.elapsed())
    };
    let (queued, taken) = tokio::try_join!(call, all_taken(&mut recipients.taken, count))?;
    recipients.check()?;
    let last = taken.values().max().context("nothing was sent")?;
    Ok(FanOut { queued, taken: *last - start })
}

/// Sends all commands with one call. Returns those to be sent again; any permanent refusal is an error.
async fn send_many(
    backend: &Backend,
    commands: Vec<SendCommandRequest>,
) -> anyhow::Result<Vec<SendCommandRequest>> {
    let chunks: Vec<_> = commands
        .chunks(TOGETHER)
        .map(|chunk| SendCommandsRequest { commands: chunk.to_vec() })
        .collect();
    let mut answers =
        backend.commands.clone().send_commands(stream::iter(chunks)).await?.into_inner();
    let (mut again, mut answered) = (Vec::new(), 0);
    while let Some(answer) = answers.message().await? {
        for result in answer.results {
            answered += 1;
            match result.result {
                Some(Sent::Sent(_)) => {}
                Some(Sent::Error(error)) if is_passing(&error) => {
                    again.push(commands[result.index as usize].clone());
                }
                refused => anyhow::bail!("command {} was not queued: {refused:?}", result.index),
            }
        }
    }
    ensure!(answered == commands.len(), "{answered} of {} were answered", commands.len());
    Ok(again)
}

/// Whether the error is temporary, so that the command can be sent again.
fn is_passing(error: &BulkError) -> bool {
    matches!(Code::from(error.code), Code::Unavailable | Code::Unknown | Code::DeadlineExceeded)
}

fn command(fleet: &Fleet, device: usize, number: u64) -> SendCommandRequest {
    SendCommandRequest {
        device_id: fleet.id(device),
        message_id: number.to_string(),
        body: body(number),
        ..SendCommandRequest::default()
    }
}
