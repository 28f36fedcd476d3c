//! Rejects a joining node whose release is too old for the cluster version.
//!
//! Such a node could not read its groups' logs, so every membership change that includes it would hang. A joining node
//! states its newest supported version in the query string, which older releases ignore. Nodes up to 0.1.3 state none,
//! and neither do operators who add a node manually, so these two cases are distinguished by their HTTP headers.

use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use hyper::{HeaderMap, Request};
use sunstar_base::{ClusterVersion, NodeId};
use sunstar_reactor::{GroupError, GroupRefusal};

/// The newest cluster version supported by releases that state no version when they join.
const ASSUMED_CLUSTER_VERSION_MAX: u8 = 5;

/// Rejects the `request` to add `node` if that node is known not to support the cluster's `active_version`.
pub(super) fn check_version<B>(
    request: &Request<B>,
    node: NodeId,
    active_version: Option<ClusterVersion>,
) -> Result<(), GroupRefusal> {
    let active_version = active_version.unwrap_or(ClusterVersion::OLDEST_SERVED);
    let mut options = request.uri().query().into_iter().flat_map(|query| query.split('&'));
    let named = options.find_map(|it| it.strip_prefix("supports=")?.parse::<u8>().ok());
    let newest = named
        .or_else(|| is_from_legacy_node(request.headers()).then_some(ASSUMED_CLUSTER_VERSION_MAX));
    let Some(newest) = newest.filter(|&it| it < active_version.0) else { return Ok(()) };
    Err(GroupRefusal {
        reason: GroupError::Refused,
        message: format!(
            "the program of {node} is too old to join: it supports cluster versions up to {newest} \
             at most, and the cluster uses version {}",
            active_version.0
        ),
        remedy: format!("start {node} with release {} or a later one", env!("CARGO_PKG_VERSION")),
    })
}

/// Whether these headers come from a node of release 0.1.3 or older. HTTP tools and libraries send more headers, such
/// as `User-Agent` or `Accept`.
fn is_from_legacy_node(headers: &HeaderMap) -> bool {
    let sent = [HOST, CONNECTION, CONTENT_TYPE, CONTENT_LENGTH];
    sent.iter().all(|name| headers.contains_key(name))
        && headers.keys().all(|name| sent.contains(name) || name == AUTHORIZATION)
        && headers[CONNECTION] == "close"
}
