//! Fetches a node's `/status`, and reads the fields that commands display or wait on.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use sunstar_base::ClusterVersion;

use super::admin_request::{AdminError, parse_json_response};
use super::http;

/// One node's answer to `/status`.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// The full `/status` response.
    pub json: Value,
    /// Whether `/readyz` succeeded.
    pub is_ready: bool,
    /// The first reason that `/readyz` gives if the node is not ready.
    pub reason: String,
}

impl NodeStatus {
    /// Returns the highest cluster version among the node's replicas, if it has any. The first release names none.
    pub fn cluster_version(&self) -> Option<ClusterVersion> {
        let named = |it: &Value| it["version"].as_u64()?.try_into().ok().map(ClusterVersion);
        self.replicas().map(|it| named(it).unwrap_or(ClusterVersion::FIRST)).max()
    }
}

/// Fetches the status of the node at `address`. With `with_hash`, every replica also hashes its state.
///
/// # Errors
/// If the node is silent or starting. The cause names the address.
pub fn fetch_node_status(address: &str, with_hash: bool) -> Result<NodeStatus, AdminError> {
    let path = if with_hash { "/status?hash=1" } else { "/status" };
    let fail = |cause: String| AdminError::NoResponse(format!("{address}: {cause}"));
    let get = |path| http::get(address, path, REQUEST_TIMEOUT).map_err(|it| fail(it.to_string()));
    let (ready, status) = (get("/readyz")?, get(path)?);
    if status.code != 200 {
        return Err(AdminError::from_status(address, &status, &format!(" to {path}")));
    }
    let json = serde_json::from_slice(&status.body)
        .map_err(|error| fail(format!("answered what is not JSON: {error}")))?;
    let reason = String::from_utf8_lossy(&ready.body).lines().next().unwrap_or_default().to_owned();
    Ok(NodeStatus { json, is_ready: ready.code == 200, reason })
}

/// Fetches the status of all `addresses` at once, so that the timeouts of frozen nodes do not add up.
pub fn fetch_each_status(
    addresses: &[String],
    with_hash: bool,
) -> Vec<Result<NodeStatus, AdminError>> {
    thread::scope(|scope| {
        let start = |address| {
            thread::Builder::new()
                .spawn_scoped(scope, move || fetch_node_status(address, with_hash))
        };
        let threads: Vec<_> = addresses.iter().map(String::as_str).map(start).collect();
        let answers = threads.into_iter().zip(addresses).map(|(thread, address)| match thread {
            Ok(thread) => thread.join().expect("a request does not panic"),
            Err(_) => fetch_node_status(address, with_hash),
        });
        answers.collect()
    })
}

/// Fetches the whole cluster as the node at `address` sees it.
///
/// # Errors
/// If the node is silent, or of a release without `/overview`.
pub fn fetch_overview(address: &str) -> Result<Value, AdminError> {
    parse_json_response(address, http::get(address, "/overview", REQUEST_TIMEOUT))
}

/// Returns the lines of `overview` on what the nodes' cores do.
pub fn describe_core_use(overview: &Value) -> String {
    let lines = overview["core_use"].as_array().into_iter().flatten().filter_map(Value::as_str);
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns a message that lists each cluster's nodes, or `None` if all nodes are in one cluster.
pub fn cluster_mismatch<'a>(nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Option<String> {
    let mut members = BTreeMap::<&str, Vec<String>>::new();
    for NodeStatus { json, .. } in nodes {
        if let Some(cluster) = json["cluster"].as_str() {
            members.entry(cluster).or_default().push(format!("n{}", json["node"]));
        }
    }
    let describe =
        |(cluster, nodes): (&str, Vec<String>)| format!("{} to {cluster}", nodes.join(","));
    let clusters: Vec<String> = members.into_iter().map(describe).collect();
    (clusters.len() > 1).then(|| {
        format!(
            "the nodes belong to different clusters: {}. Check --admin-addr. If a node has founded a cluster \
             after losing its disk, stop it, move its data directory aside and start it again",
            clusters.join("; ")
        )
    })
}

/// The timeout of a status request, which is long only because hashing a large state takes time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeStatus {
    /// Returns the status of each of the node's cores.
    pub fn cores(&self) -> &[Value] {
        self.json["cores"].as_array().map_or(&[], Vec::as_slice)
    }

    /// How many of the node's cores run without `io_uring`.
    pub fn cores_on_epoll(&self) -> usize {
        self.cores().iter().filter(|core| core["io_backend"] == "epoll").count()
    }

    /// Iterates over the node's replicas on all cores.
    pub fn replicas(&self) -> impl Iterator<Item = &Value> {
        self.cores().iter().flat_map(|core| core["groups"].as_array().into_iter().flatten())
    }

    /// Iterates over the peers whose connections the node rejects.
    pub fn rejected_peers(&self) -> impl Iterator<Item = &Value> {
        self.json["refused"].as_array().into_iter().flatten()
    }

    /// Iterates over the node's view of each peer.
    pub fn peers(&self) -> impl Iterator<Item = &Value> {
        self.json["peers"].as_array().into_iter().flatten()
    }

    /// The sum of a counter over all cores.
    pub fn sum_counter(&self, counter: &str) -> u64 {
        self.cores().iter().filter_map(|core| core[counter].as_u64()).sum()
    }

    /// Returns the number of groups that the node leads.
    pub fn leader_count(&self) -> usize {
        self.replicas().filter(|group| group["role"] == "leader").count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds the status of a node with one core and two groups. The second has a leader only if `has_leader` is true.
    fn sample_status(has_leader: bool) -> NodeStatus {
        let leader = if has_leader { Value::from(2) } else { Value::Null };
        let json = serde_json::json!({
            "node": 1, "stalls": 0, "cores": [{
                "core": 0, "commands": 7, "groups": [
                    {"group": 1, "role": "leader", "leader": 1, "keys": 5, "applied_index": 9,
                     "term": 1, "commit_index": 9},
                    {"group": 2, "role": "follower", "leader": leader, "keys": 1,
                     "applied_index": 3, "term": 2, "commit_index": 4},
                ],
            }],
        });
        NodeStatus { json, is_ready: has_leader, reason: "group g2 has no leader".to_owned() }
    }

    #[test]
    fn status_totals_are_summed() {
        let status = sample_status(true);
        assert_eq!((status.leader_count(), status.replicas().count()), (1, 2));
        assert_eq!(status.sum_counter("commands"), 7);
    }
}
