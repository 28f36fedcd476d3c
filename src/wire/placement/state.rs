//! Encodes the shard master's state.

use flatbuffers::{Push, Vector, WIPOffset};
use sunstar_base::limits::EPOCHS_MAX;
use sunstar_base::{GroupId, NodeId, UserTable, WallTime};
use sunstar_placement::{
    Catalogue, Change, ListDiff, LostSlots, Master, MasterParts, Policy, Reason,
};

use super::catalogue::{build_catalogue, parse_catalogue};
use super::layout::{build_layout, parse_layout};
use super::policy::{build_policy, parse_policy};
use super::{
    Body, Map, MapBytesError, aligned_copy, build_group, build_group_ids, build_groups, build_map,
    build_node_ids, build_nodes, build_ranges, finish_body, node_ids_of, parse_group,
    parse_group_ids, parse_groups, parse_map, parse_nodes, parse_ranges,
};
use crate::WireError;
use crate::error::{check_count, verified_root};
use crate::generated::map::{self as schema, ChangeArgs, Reason as Code};

/// Encodes the shard master's state.
pub fn encode_master(master: &Master) -> Vec<u8> {
    encode_master_parts(
        &master.latest().to_parts(),
        master.history(),
        master.next_group(),
        master.users(),
        master.pending_recovery(),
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
    catalogue: &Catalogue,
) -> Vec<u8> {
    let mut body = Body::new();
    let map = Some(build_map(map, &mut body));
    let history: Vec<_> = history.map(|change| build_map_change(change, &mut body)).collect();
    let history = Some(body.create_vector(&history));
    let users_version = users.version;
    let users = (users_version > 0).then(|| body.create_vector(&users.bytes));
    let recovered = recovered.map(|groups| build_group_ids(groups, &mut body));
    let (policy, catalogue) =
        (build_policy(policy, &mut body), build_catalogue(catalogue, &mut body));
    let args = schema::MasterArgs {
        map,
        history,
        next_group,
        users_version,
        users,
        recovered,
        policy,
        catalogue,
    };
    let root = schema::Master::create(&mut body, &args);
    finish_body(body, root)
}

pub(super) fn decode_master_parts(bytes: &[u8]) -> Result<MasterParts, WireError> {
    let bytes = aligned_copy(bytes);
    let master = verified_root::<schema::Master<'_>>(&bytes)?;
    check_count("epochs", master.history().len(), EPOCHS_MAX)?;
    Ok(MasterParts {
        map: parse_map(&master.map())?,
        history: master.history().iter().map(parse_map_change).collect::<Result<_, _>>()?,
        next_group: GroupId(master.next_group()),
        recovery: master.recovered().map(|groups| parse_group_ids(Some(groups))).transpose()?,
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
    // The order in which vectors are built decides the bytes, which replicas compare.
    let reason = reason_args(&change.reason, body);
    let args = ChangeArgs {
        epoch: change.epoch,
        at: change.at.0,
        slots: build_unless_empty(&change.moved_ranges, body, build_ranges),
        new_nodes: build_unless_empty(&change.node_diff.new, body, build_node_ids),
        old_nodes: build_unless_empty(&change.node_diff.old_items, body, build_nodes),
        new_groups: build_unless_empty(&change.group_diff.new, body, build_group_ids),
        old_groups: build_unless_empty(&change.group_diff.old_items, body, build_groups),
        meta: change.old_meta_group.as_ref().map(|meta| build_group(meta, body)),
        draining: build_unless_empty(&change.drain_diff, body, build_node_ids),
        leaving: build_unless_empty(&change.toggled_leaving, body, build_group_ids),
        author: change.author.as_deref().map(|author| body.create_string(author)),
        layout: build_layout(change.layout, body),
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
        node_diff: ListDiff {
            new: node_ids_of(change.new_nodes())?,
            old_items: parse_nodes(change.old_nodes())?,
        },
        group_diff: ListDiff {
            new: parse_group_ids(change.new_groups())?,
            old_items: parse_groups(change.old_groups())?,
        },
        old_meta_group: change.meta().map(|meta| parse_group(&meta)).transpose()?,
        drain_diff: node_ids_of(change.draining())?,
        toggled_leaving: parse_group_ids(change.leaving())?,
        layout: parse_layout(change.layout())?,
    })
}

fn reason_args(reason: &Reason, body: &mut Body) -> ChangeArgs<'static> {
    let plain = |reason| ChangeArgs { reason, ..ChangeArgs::default() };
    let with_group = |code, GroupId(group)| ChangeArgs { group, ..plain(code) };
    let with_node = |code, NodeId(node)| ChangeArgs { node, ..plain(code) };
    match *reason {
        Reason::Join { groups } => ChangeArgs { count: groups, ..plain(Code::Join) },
        Reason::Leave { ref groups } => ChangeArgs {
            left: build_unless_empty(groups, body, build_group_ids),
            ..plain(Code::Leave)
        },
        Reason::Move { slots, to } => ChangeArgs { count: slots, ..with_group(Code::Move, to) },
        Reason::Recover(LostSlots { ref maybe_stale, ref emptied_slots, ref partly_applied }) => {
            ChangeArgs {
                doubted: build_unless_empty(maybe_stale, body, build_ranges),
                emptied: build_unless_empty(emptied_slots, body, build_ranges),
                torn: build_unless_empty(partly_applied, body, build_ranges),
                ..plain(Code::Recover)
            }
        }
        Reason::SetLayout(layout) => {
            ChangeArgs { arranged: build_layout(layout, body), ..plain(Code::Arrange) }
        }
        Reason::Policy(ref words) => {
            ChangeArgs { words: Some(body.create_string(words)), ..plain(Code::Policy) }
        }
        Reason::Step(ref words) => {
            ChangeArgs { words: Some(body.create_string(words)), ..plain(Code::Step) }
        }
        Reason::AddNode(node) => with_node(Code::AddNode, node),
        Reason::Drain(node) => with_node(Code::Drain, node),
        Reason::Undrain(node) => with_node(Code::Undrain, node),
        Reason::RemoveNode(node) => with_node(Code::RemoveNode, node),
        Reason::Forget(group) => with_group(Code::Forget, group),
        Reason::SetMembers(group) => with_group(Code::SetMembers, group),
        Reason::SetLeader { group, leader } => {
            ChangeArgs { node: leader.0, ..with_group(Code::SetLeader, group) }
        }
    }
}

fn parse_change_reason(change: &schema::Change<'_>) -> Result<Reason, WireError> {
    let (group, node) = (GroupId(change.group()), NodeId(change.node()));
    let (count, left) = (change.count(), parse_group_ids(change.left())?);
    Ok(match change.reason() {
        Code::Join => Reason::Join { groups: count },
        Code::Leave => Reason::Leave { groups: left },
        Code::Move => Reason::Move { slots: count, to: group },
        Code::Recover => Reason::Recover(LostSlots {
            maybe_stale: parse_ranges(change.doubted())?,
            emptied_slots: parse_ranges(change.emptied())?,
            partly_applied: parse_ranges(change.torn())?,
        }),
        Code::Arrange => Reason::SetLayout(parse_layout(change.arranged())?),
        Code::Policy => Reason::Policy(change.words().unwrap_or_default().to_owned()),
        Code::Step => Reason::Step(change.words().unwrap_or_default().to_owned()),
        Code::AddNode => Reason::AddNode(node),
        Code::Drain => Reason::Drain(node),
        Code::Undrain => Reason::Undrain(node),
        Code::RemoveNode => Reason::RemoveNode(node),
        Code::Forget => Reason::Forget(group),
        Code::SetMembers => Reason::SetMembers(group),
        Code::SetLeader => Reason::SetLeader { group, leader: node },
        Code(number) => {
            return Err(WireError::UnknownValue { what: "the shard master's command", number });
        }
    })
}
