//! Encodes the shard master's maps, commands, responses and state. Format: `schema/map.fbs`.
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
pub use command::{author_of_command, decode_command, encode_command, encode_command_with_author};
pub use state::{decode_master, encode_master};
// The encoded types, re-exported under the names of the schema's tables.
pub use sunstar_placement::{
    Change, ChangeReason, Command, GroupInfo as Group, Handover, Layout, MapParts as Map,
    MasterParts as Master, NodeInfo as Node, Refusal,
};

use flatbuffers::{FlatBufferBuilder, ForwardsUOffset, Vector, WIPOffset};
use sunstar_base::limits::{ADDRESS_MAX, EPOCHS_MAX, NODES_MAX};
use sunstar_base::{AlignedBuf, GroupId, Incarnation, NodeId, SLOT_COUNT};
use sunstar_placement::{PlacementError, ShardMap, SlotRange};

use self::layout::{build_layout, parse_layout};
use super::WireError;
use super::error::{check_count, verify_flatbuffer};
use super::generated::map as schema;

/// Why a shard map or other shard master data cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapBytesError {
    /// The encoding is malformed.
    #[error("the bytes of the shard map are not of this version, or damaged: {0}")]
    Wire(#[from] WireError),
    /// The encoding is well-formed, but its content is invalid.
    #[error("a shard map that cannot be: {0}")]
    InvalidContent(#[from] PlacementError),
}

/// The maximum number of groups or slot ranges in one list.
const LIST_LEN_MAX: usize = SLOT_COUNT as usize;

/// Encodes a shard map.
pub fn encode_map(map: &ShardMap) -> Vec<u8> {
    encode_map_parts(&map.to_parts())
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
    let root = build_map(map, &mut body);
    finish_body(body, root)
}

fn decode_map_parts(bytes: &[u8]) -> Result<Map, WireError> {
    parse_map(&verify_flatbuffer::<schema::Map<'_>>(&AlignedBuf::copy_of(bytes))?)
}

fn build_map(map: &Map, body: &mut Body) -> WIPOffset<schema::Map<'static>> {
    let nodes = build_nodes(&map.nodes, body);
    let groups = build_groups(&map.groups, body);
    let meta = build_group(&map.meta, body);
    let handovers = (!map.handovers.is_empty()).then(|| {
        let built: Vec<_> = map.handovers.iter().map(|it| build_handover(it, body)).collect();
        body.create_vector(&built)
    });
    let args = schema::MapArgs {
        epoch: map.epoch,
        nodes: Some(nodes),
        meta: Some(meta),
        groups: Some(groups),
        slots: Some(build_ranges(&map.slot_ranges, body)),
        draining: Some(build_node_ids(&map.draining, body)),
        leaving: Some(build_group_ids(&map.leaving, body)),
        handovers,
        layout: build_layout(map.layout, body),
    };
    schema::Map::create(body, &args)
}

fn parse_map(map: &schema::Map<'_>) -> Result<Map, WireError> {
    Ok(Map {
        epoch: map.epoch(),
        nodes: parse_nodes(Some(map.nodes()))?,
        meta: parse_group(&map.meta())?,
        groups: parse_groups(Some(map.groups()))?,
        slot_ranges: parse_ranges(Some(map.slots()))?,
        draining: parse_node_ids(Some(map.draining()))?,
        leaving: parse_group_ids(Some(map.leaving()))?,
        handovers: parse_handovers(map.handovers())?,
        layout: parse_layout(map.layout())?,
    })
}

fn build_handover(it: &Handover, body: &mut Body) -> WIPOffset<schema::Handover<'static>> {
    let slots = Some(build_ranges(&it.ranges, body));
    schema::Handover::create(body, &schema::HandoverArgs { epoch: it.epoch, slots })
}

fn parse_handovers(all: TableVector<'_, schema::Handover<'_>>) -> Result<Vec<Handover>, WireError> {
    check_count("epochs", all.map_or(0, |all| all.len()), EPOCHS_MAX)?;
    let handover = |it: schema::Handover<'_>| {
        Ok(Handover { epoch: it.epoch(), ranges: parse_ranges(Some(it.slots()))? })
    };
    all.into_iter().flatten().map(handover).collect()
}

type Body = FlatBufferBuilder<'static>;
type VectorOffset<T> = WIPOffset<Vector<'static, T>>;
type TableVectorOffset<T> = VectorOffset<ForwardsUOffset<T>>;
type TableVector<'a, T> = Option<Vector<'a, ForwardsUOffset<T>>>;

fn finish_body<T>(mut body: Body, root: WIPOffset<T>) -> Vec<u8> {
    body.finish_minimal(root);
    body.finished_data().to_vec()
}

fn build_node(node: &Node, body: &mut Body) -> WIPOffset<schema::Node<'static>> {
    let client_address = Some(body.create_string(&node.client_address));
    let peer_address = Some(body.create_string(&node.peer_address));
    schema::Node::create(body, &schema::NodeArgs { id: node.id.0, client_address, peer_address })
}

fn parse_node(node: &schema::Node<'_>) -> Result<Node, WireError> {
    let client_address = parse_address(node.client_address())?;
    let peer_address = parse_address(node.peer_address())?;
    Ok(Node { id: NodeId(node.id()), client_address, peer_address })
}

fn parse_address(address: &str) -> Result<String, WireError> {
    let length = address.len();
    if length > ADDRESS_MAX {
        return Err(WireError::LongAddress { length });
    }
    Ok(address.to_owned())
}

fn build_group(group: &Group, body: &mut Body) -> WIPOffset<schema::Group<'static>> {
    let have_changed = group.founders != group.members;
    let args = schema::GroupArgs {
        id: group.id.0,
        members: Some(build_node_ids(&group.members, body)),
        leader: group.preferred_leader.0,
        founders: have_changed.then(|| build_node_ids(&group.founders, body)),
        born: group.born,
        members_epoch: group.members_epoch,
        incarnations: build_node_incarnations(&group.incarnations, body),
    };
    schema::Group::create(body, &args)
}

fn parse_group(group: &schema::Group<'_>) -> Result<Group, WireError> {
    Ok(Group {
        id: GroupId(group.id()),
        members: parse_node_ids(Some(group.members()))?,
        preferred_leader: NodeId(group.leader()),
        founders: parse_node_ids(Some(group.founders().unwrap_or(group.members())))?,
        born: group.born(),
        members_epoch: group.members_epoch(),
        incarnations: parse_node_incarnations(group.incarnations())?,
    })
}

fn build_nodes(nodes: &[Node], body: &mut Body) -> TableVectorOffset<schema::Node<'static>> {
    let nodes: Vec<_> = nodes.iter().map(|node| build_node(node, body)).collect();
    body.create_vector(&nodes)
}

fn parse_nodes(nodes: TableVector<'_, schema::Node<'_>>) -> Result<Vec<Node>, WireError> {
    check_count("nodes", nodes.map_or(0, |nodes| nodes.len()), NODES_MAX)?;
    nodes.into_iter().flatten().map(|node| parse_node(&node)).collect()
}

fn build_groups(groups: &[Group], body: &mut Body) -> TableVectorOffset<schema::Group<'static>> {
    let groups: Vec<_> = groups.iter().map(|group| build_group(group, body)).collect();
    body.create_vector(&groups)
}

fn parse_groups(groups: TableVector<'_, schema::Group<'_>>) -> Result<Vec<Group>, WireError> {
    check_count("groups", groups.map_or(0, |groups| groups.len()), LIST_LEN_MAX)?;
    groups.into_iter().flatten().map(|group| parse_group(&group)).collect()
}

fn build_ranges(runs: &[SlotRange], body: &mut Body) -> VectorOffset<schema::SlotRun> {
    let runs = runs.iter().map(|&(first, last, group)| schema::SlotRun::new(first, last, group.0));
    body.create_vector(&runs.collect::<Vec<_>>())
}

fn parse_ranges(runs: Option<Vector<'_, schema::SlotRun>>) -> Result<Vec<SlotRange>, WireError> {
    check_count("runs of slots", runs.map_or(0, |runs| runs.len()), LIST_LEN_MAX)?;
    let run = |run: &schema::SlotRun| (run.first(), run.last(), GroupId(run.group()));
    Ok(runs.into_iter().flatten().map(run).collect())
}

fn build_node_ids(ids: &[NodeId], body: &mut Body) -> VectorOffset<u64> {
    body.create_vector_from_iter(ids.iter().map(|id| id.0))
}

fn parse_node_ids(ids: Option<Vector<'_, u64>>) -> Result<Vec<NodeId>, WireError> {
    check_count("nodes", ids.map_or(0, |ids| ids.len()), NODES_MAX)?;
    Ok(ids.into_iter().flatten().map(NodeId).collect())
}

/// Encodes a list of node incarnations. An empty list is omitted.
fn build_node_incarnations(
    list: &[(NodeId, Incarnation)],
    body: &mut Body,
) -> Option<VectorOffset<schema::Identity>> {
    let list: Vec<_> = list.iter().map(|(node, it)| schema::Identity::new(node.0, it.0)).collect();
    (!list.is_empty()).then(|| body.create_vector(&list))
}

fn parse_node_incarnations(
    list: Option<Vector<'_, schema::Identity>>,
) -> Result<Vec<(NodeId, Incarnation)>, WireError> {
    check_count("nodes", list.map_or(0, |list| list.len()), NODES_MAX)?;
    let identity = |it: &schema::Identity| (NodeId(it.node()), Incarnation(it.incarnation()));
    Ok(list.into_iter().flatten().map(identity).collect())
}

fn build_group_ids(ids: &[GroupId], body: &mut Body) -> VectorOffset<u32> {
    body.create_vector_from_iter(ids.iter().map(|id| id.0))
}

fn parse_group_ids(ids: Option<Vector<'_, u32>>) -> Result<Vec<GroupId>, WireError> {
    check_count("groups", ids.map_or(0, |ids| ids.len()), LIST_LEN_MAX)?;
    Ok(ids.into_iter().flatten().map(GroupId).collect())
}

#[cfg(test)]
mod tests;
