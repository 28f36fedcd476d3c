//! Encodes the shard master's state.

use flatbuffers::{Push, Vector, WIPOffset};
use sunstar_base::limits::EPOCHS_MAX;
use sunstar_base::{AlignedBuf, GroupId, NodeId, UserTable, WallTime};
use sunstar_placement::{
    BackupCatalogue, Change, ChangeReason, LostSlots, Master, MasterParts, Policy, SortedListDiff,
};

use super::catalogue::{build_catalogue, parse_catalogue};
use super::layout::{build_layout, parse_layout};
use super::policy::{build_policy, parse_policy};
use super::{
    Body, Map, MapBytesError, build_group, build_group_ids, build_groups, build_map,
    build_node_ids, build_nodes, build_ranges, finish_body, parse_group, parse_group_ids,
    parse_groups, parse_map, parse_node_ids, parse_nodes, parse_ranges,
};
use crate::WireError;
use crate::error::{check_count, verify_flatbuffer};
use crate::generated::map::{self as schema, ChangeArgs, Reason as Code};

/// Encodes the shard master's state.
pub fn encode_master(master: &Master) -> Vec<u8> {
    encode_master_parts(
        &master.map().to_parts(),
        master.map_history(),
        master.next_group(),
        master.users(),
        master.unreconciled_lost_groups(),
        master.policy(),
        master.catalogue(),
    )
}

/// Reads the shard master's state.
///
/// # Errors
/// If the bytes break the schema or a limit, name a command that is not known here, or hold no valid state.
pub fn decode_master(bytes: &[u8]) -> Result<Master, MapBytesError> {
    Ok(Master::from_parts(decode_master_parts(bytes)?)?)
}

pub(super) fn encode_master_parts<'a>(
    map: &Map,
    history: impl Iterator<Item = &'a Change>,
    GroupId(next_group): GroupId,
    users: &UserTable,
    recovered: Option<&[GroupId]>,
    policy: &Policy,
    catalogue: &BackupCatalogue,
) -> Vec<u8> {
    let mut body = Body::new();
    let map = Some(build_map(map, &mut body));
    let history: Vec<_> = history.map(|change| build_map_change(change, &mut body)).collect();
    // The order of the fields decides the encoded bytes, which must be equal on all replicas.
    let args = schema::MasterArgs {
        map,
        history: Some(body.create_vector(&history)),
        next_group,
        users_version: users.version,
        users: (users.version > 0).then(|| body.create_vector(&users.bytes)),
        recovered: recovered.map(|groups| build_group_ids(groups, &mut body)),
        policy: build_policy(policy, &mut body),
        catalogue: build_catalogue(catalogue, &mut body),
    };
    let root = schema::Master::create(&mut body, &args);
    finish_body(body, root)
}

pub(super) fn decode_master_parts(bytes: &[u8]) -> Result<MasterParts, WireError> {
    let bytes = AlignedBuf::copy_of(bytes);
    let master = verify_flatbuffer::<schema::Master<'_>>(&bytes)?;
    check_count("epochs", master.history().len(), EPOCHS_MAX)?;
    Ok(MasterParts {
        map: parse_map(&master.map())?,
        map_history: master.history().iter().map(parse_map_change).collect::<Result<_, _>>()?,
        next_group: GroupId(master.next_group()),
        lost_groups: master.recovered().map(|groups| parse_group_ids(Some(groups))).transpose()?,
        policy: parse_policy(master.policy())?,
        catalogue: parse_catalogue(master.catalogue())?,
        users: UserTable {
            version: master.users_version(),
            bytes: master.users().map_or_else(Vec::new, |users| users.bytes().to_vec()),
        },
    })
}

/// Builds a vector unless `list` is empty, as most of a change's lists are.
fn build_unless_empty<T, B: Push>(
    list: &[T],
    body: &mut Body,
    build: impl Fn(&[T], &mut Body) -> WIPOffset<Vector<'static, B>>,
) -> Option<WIPOffset<Vector<'static, B>>> {
    (!list.is_empty()).then(|| build(list, body))
}

fn build_map_change(change: &Change, body: &mut Body) -> WIPOffset<schema::Change<'static>> {
    // Do not reorder these calls: their order decides the encoded bytes, which must be equal on all replicas.
    let reason = change_reason_args(&change.reason, body);
    let args = ChangeArgs {
        epoch: change.epoch,
        at: change.at.0,
        slots: build_unless_empty(&change.moved_ranges, body, build_ranges),
        new_nodes: build_unless_empty(&change.node_diff.new, body, build_node_ids),
        old_nodes: build_unless_empty(&change.node_diff.old_items, body, build_nodes),
        new_groups: build_unless_empty(&change.group_diff.new, body, build_group_ids),
        old_groups: build_unless_empty(&change.group_diff.old_items, body, build_groups),
        meta: change.old_meta_group.as_ref().map(|meta| build_group(meta, body)),
        draining: build_unless_empty(&change.toggled_draining, body, build_node_ids),
        leaving: build_unless_empty(&change.toggled_leaving, body, build_group_ids),
        author: change.author.as_deref().map(|author| body.create_string(author)),
        layout: build_layout(change.old_layout, body),
        ..reason
    };
    schema::Change::create(body, &args)
}

fn parse_map_change(change: schema::Change<'_>) -> Result<Change, WireError> {
    Ok(Change {
        epoch: change.epoch(),
        at: WallTime(change.at()),
        reason: parse_change_reason(&change)?,
        author: change.author().map(str::to_owned),
        moved_ranges: parse_ranges(change.slots())?,
        node_diff: SortedListDiff {
            new: parse_node_ids(change.new_nodes())?,
            old_items: parse_nodes(change.old_nodes())?,
        },
        group_diff: SortedListDiff {
            new: parse_group_ids(change.new_groups())?,
            old_items: parse_groups(change.old_groups())?,
        },
        old_meta_group: change.meta().map(|meta| parse_group(&meta)).transpose()?,
        toggled_draining: parse_node_ids(change.draining())?,
        toggled_leaving: parse_group_ids(change.leaving())?,
        old_layout: parse_layout(change.layout())?,
    })
}

fn change_reason_args(reason: &ChangeReason, body: &mut Body) -> ChangeArgs<'static> {
    let plain = |reason| ChangeArgs { reason, ..ChangeArgs::default() };
    let with_group = |code, GroupId(group)| ChangeArgs { group, ..plain(code) };
    let with_node = |code, NodeId(node)| ChangeArgs { node, ..plain(code) };
    match *reason {
        ChangeReason::Join { added_group_count: count } => {
            ChangeArgs { count, ..plain(Code::Join) }
        }
        ChangeReason::Leave { leaving_groups: ref groups } => ChangeArgs {
            left: build_unless_empty(groups, body, build_group_ids),
            ..plain(Code::Leave)
        },
        ChangeReason::Move { slot_count, to } => {
            ChangeArgs { count: slot_count, ..with_group(Code::Move, to) }
        }
        ChangeReason::Recover(ref lost) => ChangeArgs {
            doubted: build_unless_empty(&lost.maybe_stale_slots, body, build_ranges),
            emptied: build_unless_empty(&lost.emptied_slots, body, build_ranges),
            torn: build_unless_empty(&lost.partly_applied_slots, body, build_ranges),
            ..plain(Code::Recover)
        },
        ChangeReason::SetLayout(layout) => {
            ChangeArgs { arranged: build_layout(layout, body), ..plain(Code::Arrange) }
        }
        ChangeReason::Policy(ref words) => {
            ChangeArgs { words: Some(body.create_string(words)), ..plain(Code::Policy) }
        }
        ChangeReason::Step(ref words) => {
            ChangeArgs { words: Some(body.create_string(words)), ..plain(Code::Step) }
        }
        ChangeReason::JoinGroup(group) => with_group(Code::Join, group),
        ChangeReason::AddNode(node) => with_node(Code::AddNode, node),
        ChangeReason::Drain(node) => with_node(Code::Drain, node),
        ChangeReason::Undrain(node) => with_node(Code::Undrain, node),
        ChangeReason::RemoveNode(node) => with_node(Code::RemoveNode, node),
        ChangeReason::Forget(group) => with_group(Code::Forget, group),
        ChangeReason::SetMembers(group) => with_group(Code::SetMembers, group),
        ChangeReason::SetLeader { group, leader } => {
            ChangeArgs { node: leader.0, ..with_group(Code::SetLeader, group) }
        }
    }
}

fn parse_change_reason(change: &schema::Change<'_>) -> Result<ChangeReason, WireError> {
    let (group, node) = (GroupId(change.group()), NodeId(change.node()));
    let (count, left) = (change.count(), parse_group_ids(change.left())?);
    Ok(match change.reason() {
        Code::Join if group != GroupId(0) => ChangeReason::JoinGroup(group),
        Code::Join => ChangeReason::Join { added_group_count: count },
        Code::Leave => ChangeReason::Leave { leaving_groups: left },
        Code::Move => ChangeReason::Move { slot_count: count, to: group },
        Code::Recover => ChangeReason::Recover(LostSlots {
            maybe_stale_slots: parse_ranges(change.doubted())?,
            emptied_slots: parse_ranges(change.emptied())?,
            partly_applied_slots: parse_ranges(change.torn())?,
        }),
        Code::Arrange => ChangeReason::SetLayout(parse_layout(change.arranged())?),
        Code::Policy => ChangeReason::Policy(change.words().unwrap_or_default().to_owned()),
        Code::Step => ChangeReason::Step(change.words().unwrap_or_default().to_owned()),
        Code::AddNode => ChangeReason::AddNode(node),
        Code::Drain => ChangeReason::Drain(node),
        Code::Undrain => ChangeReason::Undrain(node),
        Code::RemoveNode => ChangeReason::RemoveNode(node),
        Code::Forget => ChangeReason::Forget(group),
        Code::SetMembers => ChangeReason::SetMembers(group),
        Code::SetLeader => ChangeReason::SetLeader { group, leader: node },
        Code(number) => {
            return Err(WireError::UnknownValue { what: "the shard master's command", number });
        }
    })
}
