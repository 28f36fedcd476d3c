//! The context passed to a route's handler.

use hyper::Request;
use hyper::body::Bytes;
use serde::de::DeserializeOwned;
use sunstar_metrics::HostStats;

use super::query::QuerySender;

pub(super) type BodyParser<T> = fn(&[u8]) -> serde_json::Result<T>;

/// Brings the process's use of CPU and memory in a [`HostStats`] up to date.
pub(super) type HostStatsUpdater = fn(HostStats) -> HostStats;

/// An authorized request, with the context that its handler needs.
pub(super) struct Context<'a> {
    pub(super) request: &'a Request<Bytes>,
    /// The part of the path that matches the route's `<…>` placeholder.
    pub(super) path_param: &'a str,
    /// The caller's user name and address; empty on routes that need no permission.
    pub(super) author: String,
    pub(super) inbox: &'a QuerySender,
    pub(super) update_host_stats: HostStatsUpdater,
}

impl Context<'_> {
    /// Whether the query string has this `name=value`.
    pub(super) fn has_query_param(&self, option: &str) -> bool {
        self.request.uri().query().is_some_and(|query| query.split('&').any(|part| part == option))
    }

    /// Parses the body as JSON. `noun` describes the body in the error.
    pub(super) fn parse_json_body<T: DeserializeOwned>(&self, noun: &str) -> Result<T, String> {
        self.parse_body_with(noun, |body| serde_json::from_slice(body))
    }

    /// Parses the body with `parse`. `noun` describes the body in the error.
    pub(super) fn parse_body_with<T>(&self, noun: &str, parse: BodyParser<T>) -> Result<T, String> {
        parse(self.request.body()).map_err(|error| format!("no {noun}: {error}\n"))
    }
}
