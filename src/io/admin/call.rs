//! What a route's handler is given.

use hyper::Request;
use hyper::body::Bytes;
use serde::de::DeserializeOwned;

use super::query::Inbox;

/// A request that has been admitted.
pub(super) struct Call<'a> {
    pub(super) request: &'a Request<Bytes>,
    /// What stands in the path where the route has `<…>`.
    pub(super) parameter: &'a str,
    /// User and address; empty on an open route.
    pub(super) author: String,
    pub(super) inbox: &'a Inbox,
}

impl Call<'_> {
    /// Whether the query string has this `name=value`.
    pub(super) fn has(&self, option: &str) -> bool {
        self.request.uri().query().is_some_and(|query| query.split('&').any(|part| part == option))
    }

    /// The body as JSON, which is to be `what`.
    pub(super) fn body<T: DeserializeOwned>(&self, what: &str) -> Result<T, String> {
        serde_json::from_slice(self.request.body()).map_err(|error| format!("no {what}: {error}\n"))
    }
}
