//! An authorized request of a back end: its ids, conditions, pages and JSON.

use axum::http::request::Parts;
use bytes::Bytes;
use drover_base::azure_json;
use drover_base::device_json::Entry;
use drover_cluster::Cluster;
use drover_core::change::Condition;
use drover_core::document::Value;
use drover_core::ids::DeviceId;
use drover_core::json;
use drover_edge::service::authorization::Caller;
use drover_edge::service::parameters::{self, PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX};
use percent_encoding::percent_decode_str;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Server;
use super::response::CONTINUATION;
use super::router::Names;
use crate::azure::problem::{
    ARGUMENT_INVALID, ARGUMENT_NULL, FORMAT_ERROR, PRECONDITION_FAILED, Problem,
};
use crate::azure::request::{header_text, query_item};

pub(super) struct Call {
    pub(super) server: Server,
    pub(super) caller: Caller,
    pub(super) parts: Parts,
    pub(super) names: Names,
    pub(super) body: Bytes,
}

impl Call {
    pub(super) fn cluster(&self) -> &Cluster {
        &self.server.cluster
    }

    /// A variable of the path, decoded. Empty if the path has no such variable.
    pub(super) fn name(&self, variable: &str) -> &str {
        let found = self.names.iter().find(|(known, _)| *known == variable);
        found.map_or("", |(_, value)| value)
    }

    /// The device or module that `{device}` and `{module}` name.
    pub(super) fn identity(&self) -> Result<DeviceId, Problem> {
        Ok(parameters::identity(self.name("device"), self.name("module"))?)
    }

    /// An item of the query, decoded. An empty one counts as absent.
    pub(super) fn query(&self, name: &str) -> Option<String> {
        let value = query_item(self.parts.uri.query(), name).filter(|value| !value.is_empty())?;
        Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
    }

    /// An empty header counts as absent.
    pub(super) fn header(&self, name: &str) -> Option<String> {
        let value = self.parts.headers.get(name).filter(|value| !value.is_empty())?;
        Some(header_text(value.as_bytes()).into_owned())
    }

    /// The body, read as leniently as Azure reads it.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        if self.body.is_empty() {
            return Err(Problem::new(ARGUMENT_NULL, "the request has no body: send JSON"));
        }
        parse(&self.body)
    }

    /// The body as JSON text.
    pub(super) fn text(&self) -> &[u8] {
        azure_json::without_mark(&self.body)
    }

    /// The body with the exact digits of its numbers.
    pub(super) fn value(&self) -> Result<Value, Problem> {
        self.json::<IgnoredAny>()?;
        json::parse_value(self.text()).map_err(|wrong| invalid(wrong.problem))
    }

    /// The body as an identity or a twin.
    pub(super) fn entry(&self) -> Result<Entry, Problem> {
        self.json::<IgnoredAny>()?;
        Entry::parse(self.text()).map_err(invalid)
    }

    /// `None` without the header `If-Match`.
    pub(super) fn if_match(&self) -> Result<Option<Condition>, Problem> {
        self.header("if-match").as_deref().map(condition).transpose()
    }

    /// How many items a page may have: 1 to 1,000. Larger wishes are lowered, as Azure does it.
    pub(super) fn page_size(&self) -> Result<u32, Problem> {
        let wanted = self.header("x-ms-max-item-count").or_else(|| self.query("pageSize"));
        count("the size of a page", wanted.as_deref(), PAGE_SIZE_DEFAULT)
    }

    /// The query item `top`: 1 to 1,000, which is also the default.
    pub(super) fn top(&self) -> Result<u32, Problem> {
        count("top", self.query("top").as_deref(), PAGE_SIZE_MAX)
    }

    /// The token that came with the previous page.
    pub(super) fn continuation(&self) -> Option<String> {
        self.header(CONTINUATION).or_else(|| self.query("continuationToken"))
    }
}

pub(super) fn invalid(text: impl Into<String>) -> Problem {
    Problem::new(ARGUMENT_INVALID, text)
}

/// Tells text that is not JSON (400006) from JSON with wrong members (400004).
pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Problem> {
    azure_json::parse(json).map_err(|error| {
        if error.is_data() {
            return Problem::new(ARGUMENT_INVALID, error.to_string());
        }
        Problem::new(FORMAT_ERROR, format!("this is not JSON: {error}"))
    })
}

/// An etag of another hub matches nothing here.
pub(super) fn condition(etag: &str) -> Result<Condition, Problem> {
    parameters::condition("etag", etag)
        .map_err(|invalid| Problem::new(PRECONDITION_FAILED, invalid.problem))
}

/// Some clients send 0 or -1 for the default.
fn count(what: &str, wanted: Option<&str>, default: u32) -> Result<u32, Problem> {
    let Some(wanted) = wanted.filter(|it| !matches!(*it, "0" | "-1")) else { return Ok(default) };
    let count = wanted.parse::<u32>().ok().filter(|count| *count > 0);
    let invalid = || Problem::new(ARGUMENT_INVALID, format!("{what} must be a number from 1 on"));
    Ok(count.ok_or_else(invalid)?.min(PAGE_SIZE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_of_zero_means_the_default() {
        let counts = ["0", "-1", "5", "many"].map(|it| count("top", Some(it), 100).ok());
        assert_eq!(counts, [Some(100), Some(100), Some(5), None]);
    }
}
