//! What a node with an empty data directory asks the others, before it decides which cluster it is of.
//!
//! A cluster's identity follows from its name, its first nodes and its number of groups (`cluster_id`). That number is
//! by default taken from the CPUs of the machine where the cluster begins, and another machine may have more or
//! fewer. So a blank node takes the number that the others have, if there is one with which they are of its cluster.
//! If none has begun yet, that of the first node in the list counts, and the others wait a little for it.
//!
//! ```text
//!  n1  2 CPUs  asks once ─▶ nobody is there ─▶ 6 groups, begins
//!  n2  8 CPUs  asks ─▶ nobody ─▶ asks ─▶ n1: cluster 5f3a… ─▶ that is with 6 groups, begins
//! ```

use std::io::{Read, Write};
use std::time::Duration;

use crate::base::limits::HANDSHAKE_BODY_MAX;
use crate::base::{AlignedBuf, ClusterId, GroupId, NodeId};
use crate::client::Credentials;
use crate::io;
use crate::placement::NodeInfo;
use crate::server::config::Config;
use crate::server::config::membership::{FirstNodes, Membership};
use crate::server::failure::Failure;
use crate::server::remote::asking::Pauses;
use crate::server::remote::connection;
use crate::wire::frame::{PROTOCOL_VERSION, Scan, scan};
use crate::wire::handshake::{ClientHello, ClientHelloReply};

/// How long the first node of the list is waited for.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long one node may take to answer: it may be starting, too.
const ANSWER_TIME: Duration = Duration::from_millis(500);
/// Nodes asked in one round.
const ASKED_MAX: usize = 5;

/// `config`, in the cluster that the others are of.
///
/// # Errors
/// If they have another number of groups than was asked for.
pub(super) fn agreed(config: &Config) -> Result<Config, Failure> {
    let mut config = config.clone();
    let Membership::First(first) = &config.membership else { return Ok(config) };
    let others: Vec<&NodeInfo> = first
        .nodes
        .iter()
        .filter(|other| other.id != config.settings.node.node)
        .take(ASKED_MAX)
        .collect();
    if others.is_empty() || io::identity_of(&config.settings.node.data_dir).is_some() {
        return Ok(config);
    }
    let waits = first.groups_follow_cpus && first.nodes[0].id != config.settings.node.node;
    let mut pauses = Pauses::within(if waits { PATIENCE } else { Duration::ZERO });
    let told = loop {
        if let Some(told) = others.iter().find_map(|other| cluster_of(other)) {
            break told;
        }
        if !pauses.take_one() {
            return Ok(config);
        }
    };
    let agreed = agree(first, told, &config.settings.cluster_name).map_err(Failure::failed)?;
    if let Some(agreed) = agreed {
        config.membership = Membership::First(Box::new(agreed));
    }
    Ok(config)
}

/// Which cluster a node is of, if it answers.
fn cluster_of(other: &NodeInfo) -> Option<(NodeId, ClusterId)> {
    let mut stream = connection::connect(&other.client_address, ANSWER_TIME).ok()?;
    let mut hello = Vec::new();
    // Cluster 0 is any. A refusal names the cluster too.
    let credentials = connection::access().credentials.as_ref().map(Credentials::parts);
    ClientHello { protocol: PROTOCOL_VERSION, cluster: ClusterId(0), group: GroupId(0) }
        .encode_with(credentials, &mut hello);
    stream.write_all(&hello).ok()?;
    let mut received = AlignedBuf::new();
    loop {
        if let Scan::Frame(frame) = scan(&received, HANDSHAKE_BODY_MAX).ok()? {
            let reply = ClientHelloReply::parse(&frame).ok()?;
            return (reply.node == other.id).then_some((reply.node, reply.cluster));
        }
        let mut bytes = [0; 512];
        match stream.read(&mut bytes).ok()? {
            0 => return None,
            count => received.extend_from_slice(&bytes[..count]),
        }
    }
}

/// The same nodes in the cluster that `node` is of; nothing if they are.
fn agree(
    first: &FirstNodes,
    (node, cluster): (NodeId, ClusterId),
    name: &str,
) -> Result<Option<FirstNodes>, String> {
    if cluster == first.cluster {
        return Ok(None);
    }
    let asked_for = first.groups;
    let Some(theirs) = first.with_groups_of(cluster, name) else {
        tracing::warn!(
            %node,
            "another cluster runs there: --cluster-name and --initial-nodes must be the same on all nodes, and stay \
             as they were at the first start"
        );
        return Ok(None);
    };
    let groups = theirs.groups;
    if !first.groups_follow_cpus {
        return Err(format!(
            "{node} runs with --groups {groups}, which is fixed at a cluster's first start, and this node is to have \
             {asked_for}: leave --groups out, or set it to {groups}"
        ));
    }
    tracing::info!(%node, groups, "--groups is taken from a node that runs");
    Ok(Some(theirs))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(groups: u32, groups_follow_cpus: bool) -> FirstNodes {
        let node = |id| NodeInfo {
            id: NodeId(id),
            client_address: format!("h{id}:2"),
            peer_address: format!("h{id}:1"),
        };
        let first = FirstNodes::new(vec![node(1), node(2), node(3)], false, "c", groups);
        FirstNodes { groups_follow_cpus, ..first.expect("a cluster") }
    }

    #[test]
    fn a_blank_node_takes_the_number_of_groups_that_makes_it_one_of_them() {
        let (here, there) = (first(24, true), first(6, true));
        let agreed = agree(&here, (NodeId(1), there.cluster), "c").expect("not asked for");
        let agreed = agreed.expect("another number");
        assert_eq!((agreed.groups, agreed.cluster), (6, there.cluster));
        assert_eq!(agreed.shard_map, there.shard_map);
        assert!(agree(&there, (NodeId(1), there.cluster), "c").expect("the same").is_none());
        assert!(agree(&here, (NodeId(1), ClusterId(5)), "c").expect("a warning").is_none());
    }

    #[test]
    fn who_asks_for_another_number_is_told_the_right_one() {
        let refused = agree(&first(24, false), (NodeId(1), first(6, true).cluster), "c");
        let refused = refused.expect_err("24 were asked for");
        assert!(refused.contains("n1 runs with --groups 6") && refused.contains("set it to 6"));
    }
}
