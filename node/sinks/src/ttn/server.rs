//! The requests to the application server of The Things Stack.

use std::fmt;

use bytes::Bytes;
use drover_cluster::Error;
use drover_cluster::error::with_causes;
use drover_types::PushTarget;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};

use crate::ANSWER_TIMEOUT;
use crate::webhook::{beginning, client_builder};

const QUEUE_BYTES_MAX: usize = 1024 * 1024;

/// The ids of an application and of a sensor in it.
pub(super) type Address = [String; 2];

pub(super) enum Failure {
    /// The request had no effect, and a retry would get the same answer.
    Refused(StatusCode, String),
    /// The request had no effect, and a retry may succeed.
    Busy(String),
    /// The request may have had its effect.
    Outage(String),
}

pub(super) struct Server {
    client: Client,
    target: PushTarget,
}

impl Server {
    pub(super) fn new(target: PushTarget) -> Result<Self, String> {
        let client = client_builder(None, ANSWER_TIMEOUT)?.build();
        Ok(Self { client: client.map_err(|error| error.to_string())?, target })
    }

    pub(super) async fn queue(&self, address: &Address) -> Result<Vec<Value>, Failure> {
        let ([application, device], url) = (address, &self.target.url);
        let url = format!("{url}/api/v3/as/applications/{application}/devices/{device}/down");
        let (mut answer, mut bytes) = (self.send(self.client.get(url)).await?, Vec::new());
        while let Some(chunk) = answer.chunk().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > QUEUE_BYTES_MAX {
                return Err(Failure::Outage("the sensor's queue is too long".to_owned()));
            }
        }
        let body: Value = drover_core::json::from_slice(&bytes)
            .map_err(|_| Failure::Outage("the sensor's queue is not JSON".to_owned()))?;
        Ok(body["downlinks"].as_array().cloned().unwrap_or_default())
    }

    pub(super) async fn push(&self, address: &Address, body: Bytes) -> Result<(), Failure> {
        self.post(address, "push", body).await
    }

    /// Leaves only these listed downlinks in the queue. If the server refuses one of them, the queue is emptied.
    pub(super) async fn keep(
        &self,
        address: &Address,
        mut kept: Vec<Value>,
    ) -> Result<(), Failure> {
        // The list has both forms of a payload, and the formatter must not run again.
        for downlink in kept.iter_mut().filter_map(Value::as_object_mut) {
            if downlink.contains_key("frm_payload") {
                downlink.remove("decoded_payload");
            }
        }
        let body = json!({ "downlinks": kept }).to_string();
        let replaced = self.post(address, "replace", body.into()).await;
        if kept.is_empty() || !matches!(replaced, Err(Failure::Refused(..))) {
            return replaced;
        }
        self.post(address, "replace", Bytes::from_static(br#"{"downlinks":[]}"#)).await
    }

    async fn post(&self, address: &Address, verb: &str, body: Bytes) -> Result<(), Failure> {
        let ([application, device], PushTarget { url, webhook, .. }) = (address, &self.target);
        let hook = format!("{url}/api/v3/as/applications/{application}/webhooks/{webhook}");
        let request = self.client.post(format!("{hook}/devices/{device}/down/{verb}"));
        self.send(request.header(CONTENT_TYPE, "application/json").body(body)).await.map(drop)
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        let answer = request.bearer_auth(&self.target.key).send().await?;
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let text = beginning(answer).await.replace(char::is_control, " ");
        let problem = format!("The Things Stack answered {status} {text}").trim_end().to_owned();
        let busy = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
        if busy.contains(&status) {
            return Err(Failure::Busy(problem));
        }
        if status.is_client_error() {
            return Err(Failure::Refused(status, problem));
        }
        Err(Failure::Outage(problem))
    }
}

/// The mark of the command that a downlink carries. The server adds correlation ids of its own.
pub(super) fn mark_in(downlink: &Value) -> Option<&str> {
    let mut ids = downlink["correlation_ids"].as_array()?.iter().filter_map(Value::as_str);
    ids.find(|id| PushTarget::child_in(id).is_some())
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let problem = with_causes(&error);
        if error.is_connect() { Self::Busy(problem) } else { Self::Outage(problem) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Outage(error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Refused(_, problem) | Self::Busy(problem) | Self::Outage(problem)) = self;
        f.write_str(problem)
    }
}
