//! Refuses a node that asks to join with a program too old for the cluster's version.
//!
//! Such a node could read none of its groups' logs, so every change of members that includes it would wait for ever. A node
//! that joins names the newest version that it supports in the query string, which nodes of any release pass over. Those
//! of 0.1.3 and before name none, and neither do operators who add a node by hand. So they are told apart by their headers.

use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use hyper::{HeaderMap, Request};
use sunstar_base::{ClusterVersion, NodeId};
use sunstar_reactor::{GroupReason, GroupRefusal};

/// The newest cluster version of the releases whose nodes name no version when they join.
const SILENT_MAX: u8 = 5;

/// Checks the `request` to add `node` to a cluster whose version is `in_force`.
pub(super) fn check_version<B>(
    request: &Request<B>,
    node: NodeId,
    in_force: ClusterVersion,
) -> Result<(), GroupRefusal> {
    let mut options = request.uri().query().into_iter().flat_map(|query| query.split('&'));
    let named = options.find_map(|it| it.strip_prefix("supports=")?.parse::<u8>().ok());
    let newest = named.or_else(|| is_of_older_node(request.headers()).then_some(SILENT_MAX));
    let Some(newest) = newest.filter(|&it| it < in_force.0) else { return Ok(()) };
    Err(GroupRefusal {
        reason: GroupReason::Refused,
        message: format!(
            "the program of {node} is too old to join: it supports cluster versions up to {newest} \
             at most, and the cluster uses version {}",
            in_force.0
        ),
        remedy: format!("start {node} with release {} or a later one", env!("CARGO_PKG_VERSION")),
    })
}

/// Whether a node of release 0.1.3 or before has sent these headers. HTTP tools and libraries send more: their names, or
/// what they accept.
fn is_of_older_node(headers: &HeaderMap) -> bool {
    let sent = [HOST, CONNECTION, CONTENT_TYPE, CONTENT_LENGTH];
    sent.iter().all(|name| headers.contains_key(name))
        && headers.keys().all(|name| sent.contains(name) || name == AUTHORIZATION)
        && headers[CONNECTION] == "close"
}
