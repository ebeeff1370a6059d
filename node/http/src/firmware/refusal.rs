//! The error of a download or of a DDI request. Agents read only its status, so the text is for people.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use drover_cluster::Error;
use drover_edge::auth::requests::RequestError;
use serde_json::json;

use crate::azure::problem::Problem;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub(super) status: StatusCode,
    text: String,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into() }
    }
}

/// The body has the members of hawkBit's errors.
impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let name = self.status.canonical_reason().unwrap_or_default().replace(' ', "");
        let body = json!({ "exceptionClass": name, "errorCode": name, "message": self.text });
        (self.status, Json(body)).into_response()
    }
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        Self::new(problem.status(), problem.text())
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        // The text may name the bucket, which devices need not know.
        if let Error::FileUnavailable { problem } = &error {
            tracing::debug!(problem, "an image cannot be served");
            let text = "the image cannot be read at the moment: try again later";
            return Self::new(StatusCode::SERVICE_UNAVAILABLE, text);
        }
        Problem::from(error).into()
    }
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Self {
        Problem::from(error).into()
    }
}
