//! Determines which cluster a list of addresses belongs to. Addresses get reused, so a list may span two clusters,
//! which makes a command ambiguous.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use sunstar_base::ClusterId;

use super::admin_request::now;
use super::http;

/// The timeout for querying an admin port's cluster ID.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the remaining addresses after the first response, so that a hung node causes little delay.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks all addresses at once with `identify`. Returns their cluster, or zero if none answers.
///
/// # Errors
/// Names two addresses at which different clusters answer.
pub(crate) fn common_cluster_id(
    addresses: &[String],
    identify: fn(&str) -> Option<ClusterId>,
) -> Result<ClusterId, String> {
    let (sender, answers) = mpsc::channel();
    for address in addresses {
        let (sender, address) = (sender.clone(), address.clone());
        let probe = move || _ = identify(&address).map(|cluster| sender.send((address, cluster)));
        thread::Builder::new()
            .spawn(probe)
            .map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    drop(sender);
    let Ok((first, cluster)) = answers.recv() else { return Ok(ClusterId(0)) };
    let end = now() + STRAGGLER_TIMEOUT;
    while let Ok((address, found)) = answers.recv_timeout(end.saturating_duration_since(now())) {
        if !cluster.accepts(found) {
            return Err(format!(
                "the nodes belong to different clusters: {first} to {:016x}, and {address} to {:016x}",
                cluster.0, found.0
            ));
        }
    }
    Ok(cluster)
}

/// Queries the cluster ID at an admin port.
pub(crate) fn query_cluster_id(address: &str) -> Option<ClusterId> {
    http::get_response_and_cluster_id(address, "/livez", PROBE_TIMEOUT).ok()?.1
}

pub(crate) fn id_in_status(status: &Value) -> Option<ClusterId> {
    u64::from_str_radix(status["cluster"].as_str()?, 16).ok().map(ClusterId)
}
