//! Which cluster a list of addresses names. Addresses get reused, so a list may name two, and then no command can
//! tell which one is meant.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use sunstar_base::ClusterId;

use super::asking::{answer_of, now};
use super::http;

/// How long an administration port may take to name its cluster.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// How long the other addresses are waited for once one has answered. A node that hangs must not delay every command.
const STRAGGLER_TIME: Duration = Duration::from_millis(500);

/// Asks all addresses at once with `identify`. Returns their cluster, or zero if none answers.
///
/// # Errors
/// Names two addresses at which different clusters answer.
pub(crate) fn common(
    addresses: &[String],
    identify: fn(&str) -> Option<ClusterId>,
) -> Result<ClusterId, String> {
    let (sender, answers) = mpsc::channel();
    for address in addresses {
        let (sender, address) = (sender.clone(), address.clone());
        let ask = move || _ = identify(&address).map(|cluster| sender.send((address, cluster)));
        thread::Builder::new()
            .spawn(ask)
            .map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    drop(sender);
    let Ok((first, cluster)) = answers.recv() else { return Ok(ClusterId(0)) };
    let end = now() + STRAGGLER_TIME;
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

/// The cluster that answers at an administration port. Before release 0.1.5 only a node's status names it.
pub(crate) fn at_admin_port(address: &str) -> Option<ClusterId> {
    let (_, named) = http::probe(address, "/livez", ANSWER_TIME).ok()?;
    named.or_else(|| {
        in_status(&answer_of(address, http::get(address, "/status", ANSWER_TIME)).ok()?)
    })
}

/// The cluster that an answer to `/status` names.
pub(crate) fn in_status(status: &Value) -> Option<ClusterId> {
    u64::from_str_radix(status["cluster"].as_str()?, 16).ok().map(ClusterId)
}
