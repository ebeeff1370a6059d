//! One attempt at an import or an export. Its memory does not grow with the registry.

use std::sync::atomic::{AtomicU32, Ordering};

use drover_base::device_json::{self, BULK_MAX, Entry, Keys};
use drover_base::user_input;
use drover_cluster::{Cluster, Error};
use drover_core::change::Refusal;
use drover_core::definitions::Transfer;
use drover_core::device::Device;
use drover_core::json::{DOCUMENT_FOOTPRINT_MAX, footprint};
use drover_edge::definitions;
use drover_edge::service::import;
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::container::{Container, Containers, Writer};
use crate::azure::problem::FORMAT_ERROR;
use crate::service::{bulk, configurations};

const ERRORS_BLOB: &str = "importErrors.log";
/// A page of an export has up to 5,100 devices and modules, and the line of each can take a megabyte.
const TWINS_AT_ONCE: usize = 25;

pub(super) struct Work<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) definitions: &'a definitions::Writer,
    pub(super) containers: &'a Containers,
    pub(super) transfer: &'a Transfer,
    /// In per cent.
    pub(super) progress: &'a AtomicU32,
}

pub(super) enum Failure {
    /// The cluster could not serve for a while: another attempt may succeed.
    Transient(String),
    Final(String),
}

impl From<String> for Failure {
    fn from(problem: String) -> Self {
        Self::Final(problem)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let failure = if error.is_retryable() { Self::Transient } else { Self::Final };
        failure(error.to_string())
    }
}

/// The lines that an import has refused.
struct Errors {
    log: Writer,
    count: u64,
}

impl Errors {
    async fn add(&mut self, line: u64, mut error: Value) -> Result<(), String> {
        self.count += 1;
        error["line"] = line.into();
        self.log.line(error.to_string()).await
    }
}

impl Work<'_> {
    /// Returns a note if lines were refused.
    pub(super) async fn run(&self) -> Result<Option<String>, Failure> {
        let output = self.containers.open(&self.transfer.output)?;
        let Some(input) = &self.transfer.input else {
            if !self.transfer.excludes_keys {
                self.cluster.record_secret_read("device", "*");
            }
            self.export(&output).await?;
            self.export_configurations(&output).await?;
            return Ok(None);
        };
        let input = self.containers.open(input)?;
        let mut errors = Errors { log: output.write(ERRORS_BLOB), count: 0 };
        self.import(&input, &mut errors).await?;
        self.import_configurations(&input, &mut errors).await?;
        let Errors { log, count } = errors;
        log.finish().await?;
        Ok((count > 0).then(|| format!("refused lines: {count}, see {ERRORS_BLOB}")))
    }

    async fn import(&self, input: &Container, errors: &mut Errors) -> Result<(), Failure> {
        let mut file = input.read(&self.transfer.blob).await?;
        let mut number = 0;
        while let Some(text) = file.next().await? {
            let lines: Vec<_> = text.lines().map(user_input::trimmed).collect();
            let mut rest = lines.as_slice();
            while !rest.is_empty() {
                let (batch, later) = rest.split_at(batch_length(rest));
                self.import_lines(number + 1, batch, errors).await?;
                number += batch.len() as u64;
                rest = later;
            }
            self.advance(file.position());
        }
        Ok(())
    }

    async fn import_lines(
        &self,
        first: u64,
        lines: &[&str],
        errors: &mut Errors,
    ) -> Result<(), Failure> {
        let (mut numbers, mut entries) = (Vec::new(), Vec::new());
        for (number, line) in (first..).zip(lines) {
            match Entry::parse(line.as_bytes()) {
                Ok(entry) => {
                    numbers.push(number);
                    entries.push(entry);
                }
                Err(_) if line.is_empty() => {}
                Err(problem) => {
                    let error = json!({ "errorCode": FORMAT_ERROR.1, "errorStatus": problem });
                    errors.add(number, error).await?;
                }
            }
        }
        let outcomes = import::all(self.cluster, &entries).await;
        for ((number, entry), outcome) in numbers.into_iter().zip(&entries).zip(outcomes) {
            match outcome {
                Ok(_) => {}
                Err(problem) if problem.is_transient() => {
                    return Err(Failure::Transient(problem.text));
                }
                Err(problem) => errors.add(number, bulk::error(entry, &problem.into())).await?,
            }
        }
        Ok(())
    }

    async fn import_configurations(
        &self,
        input: &Container,
        errors: &mut Errors,
    ) -> Result<(), Failure> {
        let Some(name) = &self.transfer.configurations_blob else { return Ok(()) };
        let (mut file, mut number) = (input.read(name).await?, 0);
        while let Some(text) = file.next().await? {
            for line in text.lines() {
                number += 1;
                let line = user_input::trimmed(line);
                if !line.is_empty()
                    && let Err(problem) =
                        configurations::import(self.cluster, self.definitions, line).await
                {
                    if problem.status().is_server_error() {
                        return Err(Failure::Transient(problem.text().to_owned()));
                    }
                    let error = json!({ "file": name, "errorCode": problem.code.1, "errorStatus": problem.text() });
                    errors.add(number, error).await?;
                }
            }
        }
        Ok(())
    }

    async fn export_configurations(&self, output: &Container) -> Result<(), Failure> {
        let Some(name) = &self.transfer.configurations_blob else { return Ok(()) };
        let mut file = output.write(name);
        for line in configurations::export(self.cluster).await? {
            file.line(line).await?;
        }
        Ok(file.finish().await?)
    }

    /// Devices are read one after the other, so an export is not one snapshot of all of them.
    async fn export(&self, output: &Container) -> Result<(), Failure> {
        let mut total = 0;
        for shard in self.cluster.meta().ok_or(Error::NotInitialized)?.shard_count.shards() {
            total += self.cluster.stream_state(shard).await?.device_count;
        }
        let mut file = output.write(&self.transfer.blob);
        let (mut from, mut done) = (None, 0);
        loop {
            let page = self.cluster.devices(from, BULK_MAX as u32).await?;
            done += page.devices.len() as u64;
            let families = try_join_all(page.devices.into_iter().map(|it| self.with_modules(it)));
            let identities = families.await?.concat();
            for batch in identities.chunks(TWINS_AT_ONCE) {
                let lines = try_join_all(batch.iter().map(|identity| self.line(identity)));
                let lines: Vec<String> = lines.await?.into_iter().flatten().collect();
                for line in lines {
                    file.line(line).await?;
                }
            }
            self.advance((done, total));
            from = page.next;
            if from.is_none() {
                return Ok(file.finish().await?);
            }
        }
    }

    async fn with_modules(&self, device: Device) -> Result<Vec<Device>, Error> {
        let mut modules = Vec::new();
        if !device.modules.is_empty() {
            modules = unless_deleted(self.cluster.modules(&device.id).await)?.unwrap_or_default();
        }
        Ok([device].into_iter().chain(modules).collect())
    }

    /// `None`: the identity was deleted meanwhile.
    async fn line(&self, identity: &Device) -> Result<Option<String>, Error> {
        let keys = if self.transfer.excludes_keys { Keys::Hidden } else { Keys::Shown };
        let twin = unless_deleted(self.cluster.twin(&identity.id).await)?;
        Ok(twin.map(|twin| device_json::line(identity, &twin, keys)))
    }

    /// Only a job that has ended shows 100.
    fn advance(&self, (done, total): (u64, u64)) {
        self.progress.store((done * 100 / total.max(1)).min(99) as u32, Ordering::Relaxed);
    }
}

/// How many of these lines are parsed and imported together: at least one. A hub runs one job at a time, so it needs no lease.
fn batch_length(lines: &[&str]) -> usize {
    let mut bytes = 0;
    let fitting = lines.iter().take(BULK_MAX).take_while(|line| {
        bytes += footprint(line.as_bytes());
        bytes <= DOCUMENT_FOOTPRINT_MAX
    });
    fitting.count().max(1)
}

fn unless_deleted<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(Error::Refused(Refusal::DeviceNotFound { .. } | Refusal::ModuleNotFound { .. })) => {
            Ok(None)
        }
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_fewer_lines_if_they_take_much_memory() {
        // An item takes 732 bytes.
        for (items, expected) in [(10, BULK_MAX), (4_000, 4), (20_000, 1)] {
            let line = format!("[{}1]", r#"{"a":1},"#.repeat(items));
            assert_eq!(batch_length(&[line.as_str(); 200]), expected);
        }
    }
}
