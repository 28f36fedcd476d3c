//! The shard master's words: maps, commands, answers, and all that it keeps. Format: `schema/map.fbs`.
//!
//! Each `encode_*` gives the bytes of one `FlatBuffer`, the same for the same value, and each `decode_*` reads
//! them at any alignment. The caller chooses the frame, entry or annex that carries them. This module checks
//! structure and limits, and `placement` checks the meaning, so a decoded map is valid whoever sent it.

mod amendment;
mod answer;
mod catalogue;
mod command;
mod layout;
mod policy;
mod state;

pub use answer::{Answer, decode_answer, encode_answer};
pub use command::{author_of_command, decode_command, encode_command, encode_command_by};
pub use state::{decode_master, encode_master};
// What is encoded, under the names of the schema's tables.
pub use sunstar_placement::{
    Change, Command, GroupInfo as Group, Handover, Layout, MapParts as Map, MasterParts as Master,
    NodeInfo as Node, Reason, Refusal,
};

use flatbuffers::{FlatBufferBuilder, ForwardsUOffset, Vector, WIPOffset};
use sunstar_base::limits::{ADDRESS_MAX, EPOCHS_MAX, NODES_MAX};
use sunstar_base::{AlignedBuf, GroupId, Incarnation, NodeId, SLOT_COUNT};
use sunstar_placement::{PlacementError, ShardMap, SlotRange};

use self::layout::{layout_built, layout_of};
use super::WireError;
use super::error::{check_count, verified_root};
use super::generated::map as schema;

/// Why bytes are no map, and nothing of the shard master's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapBytesError {
    /// They are not what they should be.
    #[error("the bytes of the shard map are not of this version, or damaged: {0}")]
    Wire(#[from] WireError),
    /// They are, but what they say cannot be.
    #[error("a shard map that cannot be: {0}")]
    Placement(#[from] PlacementError),
}

/// Groups and runs of slots in one list, at most.
const SLOTS_MAX: usize = SLOT_COUNT as usize;

/// The bytes of a map.
pub fn encode_map(map: &ShardMap) -> Vec<u8> {
    encode_map_parts(&map.parts())
}

/// Reads a map.
///
/// # Errors
/// If the bytes break the schema or a limit, or hold no valid map.
pub fn decode_map(bytes: &[u8]) -> Result<ShardMap, MapBytesError> {
    Ok(ShardMap::from_parts(decode_map_parts(bytes)?)?)
}

fn encode_map_parts(map: &Map) -> Vec<u8> {
    let mut body = Body::new();
    let root = map_built(map, &mut body);
    finish(body, root)
}

fn decode_map_parts(bytes: &[u8]) -> Result<Map, WireError> {
    map_of(&verified_root::<schema::Map<'_>>(&aligned(bytes))?)
}

fn map_built(map: &Map, body: &mut Body) -> WIPOffset<schema::Map<'static>> {
    let nodes = nodes_built(&map.nodes, body);
    let groups = groups_built(&map.groups, body);
    let meta = group_built(&map.meta, body);
    let handovers = (!map.handovers.is_empty()).then(|| {
        let built: Vec<_> = map.handovers.iter().map(|it| handover_built(it, body)).collect();
        body.create_vector(&built)
    });
    let args = schema::MapArgs {
        epoch: map.epoch,
        nodes: Some(nodes),
        meta: Some(meta),
        groups: Some(groups),
        slots: Some(runs_built(&map.ranges, body)),
        draining: Some(node_ids_built(&map.draining, body)),
        leaving: Some(group_ids_built(&map.leaving, body)),
        handovers,
        layout: layout_built(map.layout, body),
    };
    schema::Map::create(body, &args)
}

fn map_of(map: &schema::Map<'_>) -> Result<Map, WireError> {
    Ok(Map {
        epoch: map.epoch(),
        nodes: nodes_of(Some(map.nodes()))?,
        meta: group_of(&map.meta())?,
        groups: groups_of(Some(map.groups()))?,
        ranges: runs_of(Some(map.slots()))?,
        draining: node_ids_of(Some(map.draining()))?,
        leaving: group_ids_of(Some(map.leaving()))?,
        handovers: handovers_of(map.handovers())?,
        layout: layout_of(map.layout())?,
    })
}

fn handover_built(handover: &Handover, body: &mut Body) -> WIPOffset<schema::Handover<'static>> {
    let slots = Some(runs_built(&handover.ranges, body));
    schema::Handover::create(body, &schema::HandoverArgs { epoch: handover.epoch, slots })
}

fn handovers_of(all: Tables<'_, schema::Handover<'_>>) -> Result<Vec<Handover>, WireError> {
    check_count("epochs", all.map_or(0, |all| all.len()), EPOCHS_MAX)?;
    let handover = |it: schema::Handover<'_>| {
        Ok(Handover { epoch: it.epoch(), ranges: runs_of(Some(it.slots()))? })
    };
    all.into_iter().flatten().map(handover).collect()
}

type Body = FlatBufferBuilder<'static>;
type Built<T> = WIPOffset<Vector<'static, T>>;
type BuiltTables<T> = Built<ForwardsUOffset<T>>;
type Tables<'a, T> = Option<Vector<'a, ForwardsUOffset<T>>>;

fn finish<T>(mut body: Body, root: WIPOffset<T>) -> Vec<u8> {
    body.finish_minimal(root);
    body.finished_data().to_vec()
}

/// The same bytes where integers of eight bytes can be read in place.
fn aligned(bytes: &[u8]) -> AlignedBuf {
    AlignedBuf::copy_of(bytes)
}

fn node_built(node: &Node, body: &mut Body) -> WIPOffset<schema::Node<'static>> {
    let client_address = Some(body.create_string(&node.client_address));
    let peer_address = Some(body.create_string(&node.peer_address));
    schema::Node::create(body, &schema::NodeArgs { id: node.id.0, client_address, peer_address })
}

fn node_of(node: &schema::Node<'_>) -> Result<Node, WireError> {
    Ok(Node {
        id: NodeId(node.id()),
        client_address: address_of(node.client_address())?,
        peer_address: address_of(node.peer_address())?,
    })
}

fn address_of(address: &str) -> Result<String, WireError> {
    let length = address.len();
    if length <= ADDRESS_MAX {
        Ok(address.to_owned())
    } else {
        Err(WireError::LongAddress { length })
    }
}

fn group_built(group: &Group, body: &mut Body) -> WIPOffset<schema::Group<'static>> {
    let have_changed = group.founders != group.members;
    let args = schema::GroupArgs {
        id: group.id.0,
        members: Some(node_ids_built(&group.members, body)),
        leader: group.preferred_leader.0,
        founders: have_changed.then(|| node_ids_built(&group.founders, body)),
        born: group.born,
        members_epoch: group.members_epoch,
        incarnations: identities_built(&group.incarnations, body),
    };
    schema::Group::create(body, &args)
}

fn group_of(group: &schema::Group<'_>) -> Result<Group, WireError> {
    Ok(Group {
        id: GroupId(group.id()),
        members: node_ids_of(Some(group.members()))?,
        preferred_leader: NodeId(group.leader()),
        founders: node_ids_of(Some(group.founders().unwrap_or(group.members())))?,
        born: group.born(),
        members_epoch: group.members_epoch(),
        incarnations: identities_of(group.incarnations())?,
    })
}

fn nodes_built(nodes: &[Node], body: &mut Body) -> BuiltTables<schema::Node<'static>> {
    let nodes: Vec<_> = nodes.iter().map(|node| node_built(node, body)).collect();
    body.create_vector(&nodes)
}

fn nodes_of(nodes: Tables<'_, schema::Node<'_>>) -> Result<Vec<Node>, WireError> {
    check_count("nodes", nodes.map_or(0, |nodes| nodes.len()), NODES_MAX)?;
    nodes.into_iter().flatten().map(|node| node_of(&node)).collect()
}

fn groups_built(groups: &[Group], body: &mut Body) -> BuiltTables<schema::Group<'static>> {
    let groups: Vec<_> = groups.iter().map(|group| group_built(group, body)).collect();
    body.create_vector(&groups)
}

fn groups_of(groups: Tables<'_, schema::Group<'_>>) -> Result<Vec<Group>, WireError> {
    check_count("groups", groups.map_or(0, |groups| groups.len()), SLOTS_MAX)?;
    groups.into_iter().flatten().map(|group| group_of(&group)).collect()
}

fn runs_built(runs: &[SlotRange], body: &mut Body) -> Built<schema::SlotRun> {
    let runs = runs.iter().map(|&(first, last, group)| schema::SlotRun::new(first, last, group.0));
    let runs: Vec<_> = runs.collect();
    body.create_vector(&runs)
}

fn runs_of(runs: Option<Vector<'_, schema::SlotRun>>) -> Result<Vec<SlotRange>, WireError> {
    check_count("runs of slots", runs.map_or(0, |runs| runs.len()), SLOTS_MAX)?;
    let run = |run: &schema::SlotRun| (run.first(), run.last(), GroupId(run.group()));
    Ok(runs.into_iter().flatten().map(run).collect())
}

fn node_ids_built(ids: &[NodeId], body: &mut Body) -> Built<u64> {
    body.create_vector_from_iter(ids.iter().map(|id| id.0))
}

fn node_ids_of(ids: Option<Vector<'_, u64>>) -> Result<Vec<NodeId>, WireError> {
    check_count("nodes", ids.map_or(0, |ids| ids.len()), NODES_MAX)?;
    Ok(ids.into_iter().flatten().map(NodeId).collect())
}

/// Nothing takes no room.
fn identities_built(
    list: &[(NodeId, Incarnation)],
    body: &mut Body,
) -> Option<Built<schema::Identity>> {
    let identity =
        |&(node, incarnation): &(NodeId, Incarnation)| schema::Identity::new(node.0, incarnation.0);
    let list: Vec<_> = list.iter().map(identity).collect();
    (!list.is_empty()).then(|| body.create_vector(&list))
}

fn identities_of(
    list: Option<Vector<'_, schema::Identity>>,
) -> Result<Vec<(NodeId, Incarnation)>, WireError> {
    check_count("nodes", list.map_or(0, |list| list.len()), NODES_MAX)?;
    let identity = |it: &schema::Identity| (NodeId(it.node()), Incarnation(it.incarnation()));
    Ok(list.into_iter().flatten().map(identity).collect())
}

fn group_ids_built(ids: &[GroupId], body: &mut Body) -> Built<u32> {
    body.create_vector_from_iter(ids.iter().map(|id| id.0))
}

fn group_ids_of(ids: Option<Vector<'_, u32>>) -> Result<Vec<GroupId>, WireError> {
    check_count("groups", ids.map_or(0, |ids| ids.len()), SLOTS_MAX)?;
    Ok(ids.into_iter().flatten().map(GroupId).collect())
}

#[cfg(test)]
mod tests;
