//! The primaries of the source and their slots, which must stay the same throughout an import.

use std::collections::BTreeMap;

use sunstar_base::{Slot, SlotSet};
use sunstar_client::Reply;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::error::{LiveError, LiveResult};
use super::error_code::ErrorCategory;

pub(super) struct Topology {
    /// The source's shards, which together cover every slot.
    pub(super) shards: Vec<Shard>,
    pub(super) role: Role,
    /// The slot assignment of a Redis Cluster, or `None` for a standalone server.
    slot_owners: Option<SlotsByNode>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Replica,
    /// The server's replication role is unknown, because it denies `INFO`.
    Unknown,
}

impl Role {
    pub(super) fn from_info(info: &str) -> Self {
        match info_field(info, "role") {
            Some("master") => Self::Primary,
            Some(_) => Self::Replica,
            None => Self::Unknown,
        }
    }
}

pub(super) struct Shard {
    /// The server to import from. In a standalone setup it may be a replica.
    pub(super) primary: Endpoint,
    pub(super) slots: SlotSet,
}

/// The ranges of slots, as `CLUSTER NODES` writes them, by node ID.
type SlotsByNode = BTreeMap<String, String>;

impl Topology {
    pub(super) fn discover(seed: &Endpoint) -> LiveResult<Self> {
        let mut connection = Connection::open(seed)?;
        let info = connection.info("default")?;
        let role = Role::from_info(&info);
        if role == Role::Unknown && !info.is_empty() {
            return Err(LiveError::permanent(
                "it is a sentinel: import from the primary or a replica",
            ));
        }
        let is_cluster = match role {
            // Assume a cluster unless the server says otherwise, since it may hold only some of the slots.
            Role::Unknown if is_standalone(&mut connection)? => false,
            Role::Unknown => {
                let reply = connection.try_call(&["CLUSTER", "NODES"])?;
                ErrorCategory::from_reply(&reply) != Some(ErrorCategory::ClusterDisabled)
            }
            _ => info_field(&info, "cluster_enabled") == Some("1"),
        };
        if is_cluster {
            let cluster =
                Self::from_cluster_nodes(&connection.call_for_text(&["CLUSTER", "NODES"])?, seed)?;
            return Ok(if role == Role::Unknown { Self { role, ..cluster } } else { cluster });
        }
        let shards = vec![Shard { primary: seed.clone(), slots: SlotSet::full() }];
        Ok(Self { shards, role, slot_owners: None })
    }

    /// Fails if the connected node reports different primaries or slots, or a slot in migration.
    pub(super) fn check_unchanged(&self, connection: &mut Connection) -> LiveResult<()> {
        let Some(expected) = &self.slot_owners else { return Ok(()) };
        let nodes = connection.call_for_text(&["CLUSTER", "NODES"])?;
        if parse_slot_owners(&nodes) == *expected { Ok(()) } else { Err(LiveError::resharded()) }
    }

    pub(super) fn from_cluster_nodes(nodes: &str, seed: &Endpoint) -> LiveResult<Self> {
        let shard = |[_, address, ranges]: [&str; 3]| {
            let primary = parse_endpoint(address, seed)?;
            Some(Shard { primary, slots: parse_slot_ranges(ranges)? })
        };
        let shards: Vec<_> =
            parse_primaries(nodes).map(shard).collect::<Option<_>>().unwrap_or_default();
        let has_one_owner =
            |slot| shards.iter().filter(|shard| shard.slots.contains(slot)).count() == 1;
        if !Slot::all().all(has_one_owner) {
            return Err(LiveError::permanent(
                "slots are moving or unassigned: see `redis-cli --cluster check`",
            ));
        }
        Ok(Self { shards, role: Role::Primary, slot_owners: Some(parse_slot_owners(nodes)) })
    }
}

/// Returns whether the server is in standalone mode. Uses `HELLO`, which needs no permission.
fn is_standalone(connection: &mut Connection) -> LiveResult<bool> {
    let Reply::Array(fields) = connection.try_call(&["HELLO", "2"])? else { return Ok(false) };
    let mode = ["mode", "standalone"].map(|word| Reply::Bulk(word.into()));
    Ok(fields.as_chunks().0.contains(&mode))
}

pub(super) fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Yields the ID, address and slot ranges of each node that owns slots.
fn parse_primaries(nodes: &str) -> impl Iterator<Item = [&str; 3]> {
    nodes.lines().filter_map(|line| {
        let mut words = line.trim_end().splitn(9, ' ');
        Some([words.next()?, words.next()?, words.nth(6)?])
    })
}

fn parse_slot_owners(nodes: &str) -> SlotsByNode {
    parse_primaries(nodes).map(|[id, _, ranges]| (id.to_owned(), ranges.to_owned())).collect()
}

/// Reads `ip:port@bus[,hostname]`. A node that never met another does not know its own IP address.
fn parse_endpoint(address: &str, seed: &Endpoint) -> Option<Endpoint> {
    let (ip, port) = address.split('@').next()?.rsplit_once(':')?;
    let hostname = address.split(',').nth(1).unwrap_or_default();
    let host = [hostname, ip, &seed.host].into_iter().find(|host| !host.is_empty())?;
    Some(Endpoint { host: host.to_owned(), port: port.parse().ok()?, ..seed.clone() })
}

/// Parses slot ranges. Returns `None` if they are malformed or include a migrating slot (in brackets).
fn parse_slot_ranges(ranges: &str) -> Option<SlotSet> {
    let mut slots = SlotSet::new();
    for range in ranges.split(' ') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        for number in first.parse().ok()?..=last.parse().ok()? {
            slots.insert(Slot::new(number)?);
        }
    }
    Some(slots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_needs_a_settled_owner_for_every_slot() {
        let seed = Endpoint { host: "seed".into(), port: 1, credentials: Vec::new(), tls: None };
        let nodes = "a :1@11 myself,master - 0 0 1 connected 0-9 11\n\
                     b ::1:2@12 master - 0 0 2 connected 10\n\
                     c ::1:3@13 slave a 0 0 1 connected\n\
                     d ::1:4@14,named master - 0 0 3 connected 12-16383\n";
        let shards = Topology::from_cluster_nodes(nodes, &seed).unwrap().shards;
        let found: Vec<_> =
            shards.iter().map(|it| format!("{} {}", it.primary, it.slots.len())).collect();
        assert_eq!(found, ["seed:1 11", "[::1]:2 1", "named:4 16372"]);
        for ranges in ["0-9", "0-10", "0-9 11 [11->-b]"] {
            assert!(Topology::from_cluster_nodes(&nodes.replace("0-9 11", ranges), &seed).is_err());
        }
    }
}
