//! The conditions that scripts wait for. Nodes may be paused or partitioned, so no response only means "not yet".

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sunstar_testbed::process::log_tail;
use sunstar_testbed::status::{GroupStatus, NodeStatus};
use sunstar_testbed::{Node, http, newest_cluster_version, wait};

use super::Result;

/// Waits until `attempt` yields something or fails.
pub(super) fn await_that<T>(
    what: &str,
    mut attempt: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let found = wait::poll(TIMEOUT, || {
        if is_input_closed() {
            Some(Err("the input has closed".into()))
        } else {
            attempt().transpose()
        }
    });
    found.unwrap_or_else(|| Err(format!("not within {TIMEOUT:?}: {what}").into()))
}

/// Waits until `condition` holds or fails.
pub(super) fn until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    await_that(what, || Ok(condition()?.then_some(())))
}

/// Returns whether the node is healthy. Fails if it is not running, because waiting would be futile.
pub(super) fn is_healthy(node: &mut Node) -> Result<bool> {
    if !node.is_running() {
        let (name, tail) = (node.config().name(), log_tail(&node.config().log));
        let how = node.exit_status().map_or("not started".to_owned(), |it| it.to_string());
        return Err(format!("{name} does not run ({how}):\n{tail}").into());
    }
    Ok(get::<Value>(node, "/health").is_some_and(|health| health["healthy"] == true))
}

pub(super) fn await_service(nodes: &mut [Node]) -> Result<()> {
    let newest = newest_cluster_version(&nodes[0].config().program)?;
    let held = nodes.iter().filter_map(|it| it.config().get("cluster-version-max")?.parse().ok());
    let version = held.fold(newest, u8::min);
    // Groups without slots take no commands, and lanes have no version of their own.
    let serves = |it: &GroupStatus| it.leader.is_some() && (it.slots == 0 || it.version >= version);
    until("all nodes serve", || {
        Ok(are_healthy(nodes)?
            && nodes.iter().all(|it| replicas(it, "").is_some_and(|it| it.iter().all(serves))))
    })
}

pub(super) fn await_health(nodes: &mut [Node]) -> Result<()> {
    until("all nodes are ready", || are_healthy(nodes))?;
    until("no problem is left", || {
        let overview = get::<Value>(&nodes[0], "/overview");
        Ok(overview.is_some_and(|it| it["problems"].as_array().is_some_and(Vec::is_empty)))
    })
}

/// Waits until a node reports that it leads `group`. A query forwarded to a dead leader would take ten seconds.
pub(super) fn await_leader(nodes: &mut [Node], group: u32) -> Result<u64> {
    await_that(&format!("g{group} has a leader"), || {
        let mut claims = Vec::new();
        for node in nodes.iter_mut() {
            if node.is_running() {
                let Some(replicas) = replicas(node, "") else { return Ok(None) };
                let led = replicas.iter().filter(|it| it.group == group && it.is_leader());
                claims.extend(led.map(|it| (it.term, node.config().id)));
            }
        }
        Ok(claims.into_iter().max().map(|(_, number)| number))
    })
}

/// The shard master's replicas are compared too.
pub(super) fn await_equal_states(nodes: &[Node]) -> Result<()> {
    until("replicas apply the same entries", || {
        let mut hashes = BTreeMap::new();
        for node in nodes {
            let Some(replicas) = replicas(node, "?hash=1") else { return Ok(false) };
            for GroupStatus { group, applied_index, state_hash, .. } in replicas {
                let first = hashes.entry((group, applied_index)).or_insert(state_hash.clone());
                if *first != state_hash {
                    let at = format!("g{group} at entry {applied_index}");
                    return Err(
                        format!("replicas of {at} differ: {first:?}, {state_hash:?}").into()
                    );
                }
            }
        }
        let groups: BTreeSet<_> = hashes.keys().map(|(group, _)| group).collect();
        Ok(groups.len() == hashes.len())
    })
}

fn are_healthy(nodes: &mut [Node]) -> Result<bool> {
    // All are asked, because the reason that the first is not healthy may be that the last has ended.
    nodes.iter_mut().try_fold(true, |all, node| Ok(is_healthy(node)? && all))
}

fn replicas(node: &Node, query: &str) -> Option<Vec<GroupStatus>> {
    let status: NodeStatus = get(node, &format!("/status{query}"))?;
    Some(status.cores.into_iter().flat_map(|core| core.groups).collect())
}

fn get<T: DeserializeOwned>(node: &Node, path: &str) -> Option<T> {
    let route = format!("GET {path}");
    let (_, body) = http::request(node.config().admin, &route, &[], "", ANSWER_TIMEOUT).ok()?;
    serde_json::from_str(&body).ok()
}

/// Whether the script has ended. Nothing is read: the kernel reports a hang-up without being asked for any event.
fn is_input_closed() -> bool {
    let input = std::io::stdin();
    let mut watched = [PollFd::new(&input, PollFlags::empty())];
    rustix::event::poll(&mut watched, Some(&Timespec::default())).is_ok_and(|events| events > 0)
}

/// Scripts run up to six clusters at once, beside a browser and Prometheus.
const TIMEOUT: Duration = Duration::from_mins(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
