//! All that the shard master keeps.

use flatbuffers::{Push, Vector, WIPOffset};
use sunstar_base::limits::EPOCHS_MAX;
use sunstar_base::{GroupId, NodeId, UserTable, WallTime};
use sunstar_placement::{Catalogue, Change, Former, Losses, Master, MasterParts, Policy, Reason};

use super::catalogue::{catalogue_built, catalogue_of};
use super::layout::{layout_built, layout_of};
use super::policy::{policy_built, policy_of};
use super::{
    Body, Map, MapBytesError, aligned, finish, group_built, group_ids_built, group_ids_of,
    group_of, groups_built, groups_of, map_built, map_of, node_ids_built, node_ids_of, nodes_built,
    nodes_of, runs_built, runs_of,
};
use crate::WireError;
use crate::error::{check_count, verified_root};
use crate::generated::map::{self as schema, ChangeArgs, Reason as Code};

/// The bytes of the shard master's state.
pub fn encode_master(master: &Master) -> Vec<u8> {
    encode_master_parts(
        &master.latest().parts(),
        master.history(),
        master.next_group(),
        master.users(),
        master.recovered(),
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
    let map = Some(map_built(map, &mut body));
    let history: Vec<_> = history.map(|change| change_built(change, &mut body)).collect();
    let history = Some(body.create_vector(&history));
    let users_version = users.version;
    let users = (users_version > 0).then(|| body.create_vector(&users.bytes));
    let recovered = recovered.map(|groups| group_ids_built(groups, &mut body));
    let (policy, catalogue) =
        (policy_built(policy, &mut body), catalogue_built(catalogue, &mut body));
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
    finish(body, root)
}

pub(super) fn decode_master_parts(bytes: &[u8]) -> Result<MasterParts, WireError> {
    let bytes = aligned(bytes);
    let master = verified_root::<schema::Master<'_>>(&bytes)?;
    check_count("epochs", master.history().len(), EPOCHS_MAX)?;
    Ok(MasterParts {
        map: map_of(&master.map())?,
        history: master.history().iter().map(change_of).collect::<Result<_, _>>()?,
        next_group: GroupId(master.next_group()),
        recovered: master.recovered().map(|groups| group_ids_of(Some(groups))).transpose()?,
        policy: policy_of(master.policy())?,
        catalogue: catalogue_of(master.catalogue())?,
        users: UserTable {
            version: master.users_version(),
            bytes: master.users().map_or_else(Vec::new, |users| users.bytes().to_vec()),
        },
    })
}

/// What most changes have none of takes no room.
fn unless_empty<T, B: Push>(
    list: &[T],
    body: &mut Body,
    build: impl Fn(&[T], &mut Body) -> WIPOffset<Vector<'static, B>>,
) -> Option<WIPOffset<Vector<'static, B>>> {
    (!list.is_empty()).then(|| build(list, body))
}

fn change_built(change: &Change, body: &mut Body) -> WIPOffset<schema::Change<'static>> {
    // The order in which vectors are built decides the bytes, which replicas compare.
    let reason = reason_args(&change.reason, body);
    let args = ChangeArgs {
        epoch: change.epoch,
        at: change.at.0,
        slots: unless_empty(&change.ranges, body, runs_built),
        new_nodes: unless_empty(&change.nodes.new, body, node_ids_built),
        old_nodes: unless_empty(&change.nodes.old, body, nodes_built),
        new_groups: unless_empty(&change.groups.new, body, group_ids_built),
        old_groups: unless_empty(&change.groups.old, body, groups_built),
        meta: change.meta.as_ref().map(|meta| group_built(meta, body)),
        draining: unless_empty(&change.draining, body, node_ids_built),
        leaving: unless_empty(&change.leaving, body, group_ids_built),
        author: change.author.as_deref().map(|author| body.create_string(author)),
        layout: layout_built(change.layout, body),
        ..reason
    };
    schema::Change::create(body, &args)
}

fn change_of(change: schema::Change<'_>) -> Result<Change, WireError> {
    Ok(Change {
        epoch: change.epoch(),
        at: WallTime(change.at()),
        reason: reason_of(&change)?,
        author: change.author().map(str::to_owned),
        ranges: runs_of(change.slots())?,
        nodes: Former { new: node_ids_of(change.new_nodes())?, old: nodes_of(change.old_nodes())? },
        groups: Former {
            new: group_ids_of(change.new_groups())?,
            old: groups_of(change.old_groups())?,
        },
        meta: change.meta().map(|meta| group_of(&meta)).transpose()?,
        draining: node_ids_of(change.draining())?,
        leaving: group_ids_of(change.leaving())?,
        layout: layout_of(change.layout())?,
    })
}

fn reason_args(reason: &Reason, body: &mut Body) -> ChangeArgs<'static> {
    let plain = |reason| ChangeArgs { reason, ..ChangeArgs::default() };
    let of_group = |code, GroupId(group)| ChangeArgs { group, ..plain(code) };
    let of_node = |code, NodeId(node)| ChangeArgs { node, ..plain(code) };
    match *reason {
        Reason::Join { groups } => ChangeArgs { count: groups, ..plain(Code::Join) },
        Reason::Leave { ref groups } => {
            ChangeArgs { left: unless_empty(groups, body, group_ids_built), ..plain(Code::Leave) }
        }
        Reason::Move { slots, to } => ChangeArgs { count: slots, ..of_group(Code::Move, to) },
        Reason::Recover(Losses { ref doubted, ref emptied, ref torn }) => ChangeArgs {
            doubted: unless_empty(doubted, body, runs_built),
            emptied: unless_empty(emptied, body, runs_built),
            torn: unless_empty(torn, body, runs_built),
            ..plain(Code::Recover)
        },
        Reason::Arrange(layout) => {
            ChangeArgs { arranged: layout_built(layout, body), ..plain(Code::Arrange) }
        }
        Reason::Policy(ref words) => {
            ChangeArgs { words: Some(body.create_string(words)), ..plain(Code::Policy) }
        }
        Reason::Step(ref words) => {
            ChangeArgs { words: Some(body.create_string(words)), ..plain(Code::Step) }
        }
        Reason::AddNode(node) => of_node(Code::AddNode, node),
        Reason::Drain(node) => of_node(Code::Drain, node),
        Reason::Undrain(node) => of_node(Code::Undrain, node),
        Reason::RemoveNode(node) => of_node(Code::RemoveNode, node),
        Reason::Forget(group) => of_group(Code::Forget, group),
        Reason::SetMembers(group) => of_group(Code::SetMembers, group),
        Reason::SetLeader { group, leader } => {
            ChangeArgs { node: leader.0, ..of_group(Code::SetLeader, group) }
        }
    }
}

fn reason_of(change: &schema::Change<'_>) -> Result<Reason, WireError> {
    let (group, node) = (GroupId(change.group()), NodeId(change.node()));
    let (count, left) = (change.count(), group_ids_of(change.left())?);
    Ok(match change.reason() {
        Code::Join => Reason::Join { groups: count },
        Code::Leave => Reason::Leave { groups: left },
        Code::Move => Reason::Move { slots: count, to: group },
        Code::Recover => Reason::Recover(Losses {
            doubted: runs_of(change.doubted())?,
            emptied: runs_of(change.emptied())?,
            torn: runs_of(change.torn())?,
        }),
        Code::Arrange => Reason::Arrange(layout_of(change.arranged())?),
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
            return Err(WireError::Unknown { what: "the shard master's command", number });
        }
    })
}
