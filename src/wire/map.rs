//! The shard map as clients see it. Format: `MapReply` in `schema/client.fbs`.

use sunstar_base::collections::ColdSort;
use sunstar_base::limits::{CORES_MAX, NODES_MAX};
use sunstar_base::{ClusterId, GroupId, NodeId, SLOT_COUNT};

use super::WireError;
use super::error::{check_count, verify_flatbuffer};
use super::frame::{Frame, FrameEncoder, FrameKind};
use super::generated::client as schema;

/// One node's view of the cluster's nodes, groups and slot owners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The map's number: a higher one is newer.
    pub epoch: u64,
    /// The cluster's nodes.
    pub nodes: Vec<NodeView>,
    /// The cluster's groups.
    pub groups: Vec<GroupView>,
    /// The slot ranges and their owners, ascending and disjoint. Slots in no range have no owner.
    pub slots: Vec<SlotRun>,
}

/// A node in the clients' shard map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The node's ID.
    pub node: NodeId,
    /// Where clients connect: `host:port`.
    pub client_address: String,
    /// The node's number of cores. Its replica of group `g` runs on core `g mod smp`.
    pub smp: u16,
}

/// A group in the clients' shard map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The group's ID.
    pub group: GroupId,
    /// The nodes that hold a replica.
    pub members: Vec<NodeId>,
    /// The leader if the responding node knows it, or else the preferred leader.
    pub leader: NodeId,
    /// The remaining leaders of a multi-leader group. Any leader accepts any command.
    pub other_leaders: Vec<NodeId>,
}

/// A range of slots that belong to one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotRun {
    /// The first slot.
    pub first: u16,
    /// The last slot, inclusive.
    pub last: u16,
    /// The group that owns the slots.
    pub group: GroupId,
}

const GROUPS_MAX: usize = NODES_MAX * CORES_MAX;

impl ClusterView {
    /// Appends a `MapReply` frame that answers `request` to `out`.
    pub fn encode(&self, request: u64, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let body = encoder.body();
        let nodes: Vec<_> = self.nodes.iter().map(|node| node.encode(body)).collect();
        let groups: Vec<_> = self.groups.iter().map(|group| group.encode(body)).collect();
        let encode_run = |run: &SlotRun| schema::SlotRange::new(run.first, run.last, run.group.0);
        let slots: Vec<_> = self.slots.iter().map(encode_run).collect();
        let args = schema::MapReplyArgs {
            request,
            cluster: self.cluster.0,
            epoch: self.epoch,
            nodes: Some(body.create_vector(&nodes)),
            groups: Some(body.create_vector(&groups)),
            slots: Some(body.create_vector(&slots)),
        };
        let root = schema::MapReply::create(body, &args);
        encoder.finish(FrameKind::MapReply, root, out);
    }
}

type Builder = flatbuffers::FlatBufferBuilder<'static>;

impl NodeView {
    fn encode(&self, body: &mut Builder) -> flatbuffers::WIPOffset<schema::Node<'static>> {
        let client_address = Some(body.create_string(&self.client_address));
        let args = schema::NodeArgs { id: self.node.0, client_address, smp: self.smp };
        schema::Node::create(body, &args)
    }

    fn parse(node: &schema::Node<'_>) -> Self {
        let client_address = node.client_address().to_owned();
        Self { node: NodeId(node.id()), client_address, smp: node.smp() }
    }
}

impl GroupView {
    fn encode(&self, body: &mut Builder) -> flatbuffers::WIPOffset<schema::Group<'static>> {
        let members = self.members.iter().map(|member| member.0);
        let members = Some(body.create_vector_from_iter(members));
        let others = self.other_leaders.iter().map(|leader| leader.0);
        let others = (!self.other_leaders.is_empty()).then(|| body.create_vector_from_iter(others));
        let (id, leader) = (self.group.0, self.leader.0);
        let args = schema::GroupArgs { id, members, leader, other_leaders: others };
        schema::Group::create(body, &args)
    }

    fn new(group: &schema::Group<'_>) -> Result<Self, WireError> {
        check_count("members of a group", group.members().len(), NODES_MAX)?;
        let others = group.other_leaders().unwrap_or_default();
        check_count("leaders of a group", others.len(), NODES_MAX)?;
        Ok(Self {
            group: GroupId(group.id()),
            members: group.members().iter().map(NodeId).collect(),
            leader: NodeId(group.leader()),
            other_leaders: others.iter().map(NodeId).collect(),
        })
    }
}

/// Parses a `MapReply` frame into its request ID and its map.
///
/// # Errors
/// If the frame is of another kind, is malformed or exceeds a limit, or if its slot ranges are unordered, overlap, are
/// out of bounds or name an unknown group.
pub fn parse_map_reply(frame: &Frame<'_>) -> Result<(u64, ClusterView), WireError> {
    let body = frame.body_if_kind_matches(FrameKind::MapReply)?;
    let map = verify_flatbuffer::<schema::MapReply<'_>>(body)?;
    check_count("nodes", map.nodes().len(), NODES_MAX)?;
    check_count("groups", map.groups().len(), GROUPS_MAX)?;
    check_count("runs of slots", map.slots().len(), usize::from(SLOT_COUNT))?;
    let groups = map.groups().iter().map(|group| GroupView::new(&group));
    let view = ClusterView {
        cluster: ClusterId(map.cluster()),
        epoch: map.epoch(),
        nodes: map.nodes().iter().map(|node| NodeView::parse(&node)).collect(),
        groups: groups.collect::<Result<_, _>>()?,
        slots: map.slots().iter().copied().map(SlotRun::parse).collect(),
    };
    check_slots(&view)?;
    Ok((map.request(), view))
}

impl SlotRun {
    fn parse(range: schema::SlotRange) -> Self {
        Self { first: range.first(), last: range.last(), group: GroupId(range.group()) }
    }
}

fn check_slots(view: &ClusterView) -> Result<(), WireError> {
    let mut groups: Vec<GroupId> = view.groups.iter().map(|group| group.group).collect();
    groups.cold_sort();
    let mut free_from = 0;
    for &SlotRun { first, last, group } in &view.slots {
        let in_order = free_from <= first && first <= last && last < SLOT_COUNT;
        if !in_order || groups.binary_search(&group).is_err() {
            return Err(WireError::BadSlotRange { first, last });
        }
        free_from = last + 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
