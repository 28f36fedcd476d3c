//! What cluster version 6 added to the recording of `consumers.rs`: packed streams, compact lists and sorted sets,
//! lifetimes, entries under a `maxmemory`, and a random identity.
//!
//! `expected` goes on with a line for each key that expires, and for each further setting.

use sunstar_testbed::Cluster;

use super::across::Contents;
use super::nodes::{Client, bytes, integer};
use super::{consumers, latin1};

pub(super) const CONTENTS: Contents = Contents { dump, audit };

const SETTINGS: [&str; 4] =
    ["maxmemory", "min-replicas-max-lag", "acl-pubsub-default", "busy-reply-threshold"];

/// The identity that the recorded cluster drew.
const IDENTITY: &str = "731ced9439e2ca1a";

fn audit(cluster: &Cluster) -> Option<String> {
    let status = cluster.all()[0].json("/status");
    if status["cluster"] != IDENTITY {
        return Some(format!("the cluster's identity has changed: {}", status["cluster"]));
    }
    (consumers::CONTENTS.audit)(cluster)
}

fn dump(client: &mut Client) -> Vec<String> {
    let mut lines = (consumers::CONTENTS.dump)(client);
    let keys: Vec<_> =
        client.ask("KEYS *").elements().iter().map(|it| bytes(it).to_vec()).collect();
    for (key, expiry) in keys.iter().zip(client.call_for_each("PEXPIRETIME", &keys)) {
        if integer(&expiry) > 0 {
            lines.push(format!("{} expires: {}", latin1(key), integer(&expiry)));
        }
    }
    for name in SETTINGS {
        lines.push(format!("{name}: {}", client.ask(&format!("CONFIG GET {name}")).elements()[1]));
    }
    lines
}
