//! What a route's handler is given.

use hyper::Request;
use hyper::body::Bytes;
use serde::de::DeserializeOwned;
use sunstar_metrics::Host;

use super::query::Inbox;

pub(super) type Parser<T> = fn(&[u8]) -> serde_json::Result<T>;

/// Brings the process's use of CPU and memory in a [`Host`] up to date.
pub(super) type WithUsage = fn(Host) -> Host;

/// A request that has been admitted.
pub(super) struct Call<'a> {
    pub(super) request: &'a Request<Bytes>,
    /// What stands in the path where the route has `<…>`.
    pub(super) parameter: &'a str,
    /// The caller's user and address; empty on a route that needs no right.
    pub(super) author: String,
    pub(super) inbox: &'a Inbox,
    pub(super) with_usage: WithUsage,
}

impl Call<'_> {
    /// Whether the query string has this `name=value`.
    pub(super) fn has(&self, option: &str) -> bool {
        self.request.uri().query().is_some_and(|query| query.split('&').any(|part| part == option))
    }

    /// Parses the body as JSON. `what` names the expected body in the error.
    pub(super) fn body<T: DeserializeOwned>(&self, what: &str) -> Result<T, String> {
        self.body_by(what, |body| serde_json::from_slice(body))
    }

    /// Parses the body with the type's own parser. `what` names the expected body in the error.
    pub(super) fn body_by<T>(&self, what: &str, parse: Parser<T>) -> Result<T, String> {
        parse(self.request.body()).map_err(|error| format!("no {what}: {error}\n"))
    }
}
