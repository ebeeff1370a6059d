//! A status of gRPC as `application/problem+json` (RFC 9457), with the HTTP status that `google.rpc.Code` gives it.

use axum::response::{IntoResponse, Response};
use drover_base::json_api::{Method, PROBLEM};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use serde_json::json;
use tonic::{Code, Status};

use super::request::MALFORMED;
use crate::status;

#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    code: &'static str,
    reason: String,
    detail: String,
    field: Option<String>,
    retry_ms: Option<u64>,
}

impl Problem {
    pub(super) fn of(failed: &Status) -> Self {
        let (code, status) = meaning(failed.code());
        let is_unchanged = failed.code() == Code::Unavailable;
        Self {
            status,
            code,
            reason: status::reason(failed).unwrap_or_else(|| code.to_owned()),
            detail: failed.message().to_owned(),
            field: status::field(failed),
            retry_ms: status::retry_ms(failed).or(is_unchanged.then_some(0)),
        }
    }

    /// Services name a field as the protos do, and this names it as JSON does.
    pub(super) fn of_call(method: &Method, failed: &Status) -> Self {
        let mut problem = Self::of(failed);
        if let Some(field) = &mut problem.field
            && problem.reason != MALFORMED
        {
            let renamed = method.json_path(field);
            if let Some(rest) = problem.detail.strip_prefix(field.as_str()) {
                problem.detail = format!("{renamed}{rest}");
            }
            *field = renamed;
        }
        problem
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(super) fn text(&self) -> String {
        let mut members = json!({
            "title": self.status.canonical_reason().unwrap_or(self.code),
            "status": self.status.as_u16(),
            "detail": self.detail,
            "code": self.code,
            "reason": self.reason,
        });
        if let Some(field) = &self.field {
            members["field"] = json!(field);
        }
        if matches!(self.status.as_u16(), 499 | 500 | 504) {
            members["outcome"] = json!("unknown");
        }
        members.to_string()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status, [(CONTENT_TYPE, PROBLEM)], self.text()).into_response();
        if let Some(ms) = self.retry_ms {
            response.headers_mut().insert(RETRY_AFTER, ms.div_ceil(1_000).max(1).into());
        }
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

fn meaning(code: Code) -> (&'static str, StatusCode) {
    let (name, status) = match code {
        Code::Cancelled => ("CANCELLED", 499),
        // No call fails with OK.
        Code::Ok | Code::Unknown => ("UNKNOWN", 500),
        Code::InvalidArgument => ("INVALID_ARGUMENT", 400),
        Code::DeadlineExceeded => ("DEADLINE_EXCEEDED", 504),
        Code::NotFound => ("NOT_FOUND", 404),
        Code::AlreadyExists => ("ALREADY_EXISTS", 409),
        Code::PermissionDenied => ("PERMISSION_DENIED", 403),
        Code::ResourceExhausted => ("RESOURCE_EXHAUSTED", 429),
        Code::FailedPrecondition => ("FAILED_PRECONDITION", 400),
        Code::Aborted => ("ABORTED", 409),
        Code::OutOfRange => ("OUT_OF_RANGE", 400),
        Code::Unimplemented => ("UNIMPLEMENTED", 501),
        Code::Internal => ("INTERNAL", 500),
        Code::Unavailable => ("UNAVAILABLE", 503),
        Code::DataLoss => ("DATA_LOSS", 500),
        Code::Unauthenticated => ("UNAUTHENTICATED", 401),
    };
    (name, StatusCode::from_u16(status).expect("it has three digits"))
}

#[cfg(test)]
mod tests {
    use drover_base::json_api;
    use drover_cluster::Error;
    use drover_core::ids::GroupId;

    use super::*;

    #[test]
    fn only_an_unchanged_hub_invites_a_retry_and_an_unknown_outcome_says_so() {
        for (error, expected, retry_after) in [
            (Error::NoLeader { group: GroupId::Meta }, 503, Some("1")),
            (Error::DiskFull { node: "2".to_owned(), free_bytes: 1 }, 429, Some("30")),
            (Error::Timeout, 504, None),
            (Error::LeaderLost { group: GroupId::Meta }, 500, None),
        ] {
            let problem = Problem::of(&status::of(error));
            assert_eq!(problem.text().contains(r#""outcome":"unknown""#), retry_after.is_none());
            let response = problem.into_response();
            assert_eq!(response.status().as_u16(), expected);
            let header = response.headers().get(RETRY_AFTER);
            assert_eq!(header.map(|value| value.to_str().unwrap()), retry_after);
        }
    }

    #[test]
    fn an_error_names_its_field_as_json_does() {
        let invalid = status::of(status::Invalid::new("page_size", "at most 1000"));
        let problem = Problem::of_call(json_api::method("Devices/ListDevices").unwrap(), &invalid);
        assert_eq!(problem.field.as_deref(), Some("pageSize"));
        assert_eq!(problem.detail, "pageSize: at most 1000");
    }
}
