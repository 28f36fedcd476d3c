//! Encodes the shard master's commands.

use flatbuffers::{UnionWIPOffset, Vector, WIPOffset};
use sunstar_base::{AlignedBuf, GroupId, NodeId, SLOT_COUNT, Slot, SlotSet};

use super::amendment::{build_map_amendment, parse_map_amendment};
use super::catalogue::{build_catalogue_change, parse_catalogue_change};
use super::layout::{build_layout, parse_layout};
use super::policy::{
    build_placement_step, build_policy_change, parse_placement_step, parse_policy_change,
};
use super::{
    Body, Command, LIST_LEN_MAX, MapBytesError, Node, build_group_ids, build_node, build_node_ids,
    build_node_incarnations, finish_body, parse_group_ids, parse_node, parse_node_ids,
    parse_node_incarnations,
};
use crate::WireError;
use crate::error::{check_count, verify_flatbuffer};
use crate::generated::map::{self as schema, Order};

/// A command's union tag, and the offset of its table.
type EncodedOrder = (Order, WIPOffset<UnionWIPOffset>);

/// Encodes a command. The slots of a move are sorted and deduplicated.
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode_command_with_author(command, None)
}

/// Encodes a command with its author.
pub fn encode_command_with_author(command: &Command, author: Option<&str>) -> Vec<u8> {
    let mut body = Body::new();
    let author = author.map(|author| body.create_string(author));
    let (order_type, order) = build_command_union(command, &mut body);
    let amendment = match command {
        Command::Amended(_, it) => Some(build_map_amendment(it, &mut body)),
        _ => None,
    };
    let args = schema::CommandArgs { order_type, order: Some(order), author, amendment };
    let root = schema::Command::create(&mut body, &args);
    finish_body(body, root)
}

/// Reads a command; the shard master decides whether to accept it.
///
/// # Errors
/// If the bytes break the schema or a limit, or ask for something that is not known here.
pub fn decode_command(bytes: &[u8]) -> Result<Command, MapBytesError> {
    let bytes = AlignedBuf::copy_of(bytes);
    let command = verify_flatbuffer::<schema::Command<'_>>(&bytes)?;
    Ok(parse_command(&command)?
        .with_amendment(command.amendment().map(parse_map_amendment).transpose()?))
}

/// Returns the author of an encoded command, if the command is valid and has one.
pub fn author_of_command(bytes: &[u8]) -> Option<String> {
    let bytes = AlignedBuf::copy_of(bytes);
    verify_flatbuffer::<schema::Command<'_>>(&bytes).ok()?.author().map(str::to_owned)
}

fn build_command_union(command: &Command, body: &mut Body) -> EncodedOrder {
    macro_rules! table {
        ($name:ident, $args:expr) => {{
            let args = $args;
            (Order::$name, schema::$name::create(body, &args).as_union_value())
        }};
    }
    match command {
        Command::Amended(plain, _) => build_command_union(plain, body),
        &Command::Join { groups, lanes, ref incarnations } => {
            let incarnations = build_node_incarnations(incarnations, body);
            table!(Join, schema::JoinArgs { groups, incarnations, lanes })
        }
        &Command::JoinGroup { group: GroupId(group), ref members, lanes, ref incarnations } => {
            let members = Some(build_node_ids(members, body));
            let incarnations = build_node_incarnations(incarnations, body);
            table!(JoinGroup, schema::JoinGroupArgs { group, members, incarnations, lanes })
        }
        Command::Leave { groups } => {
            table!(Leave, schema::LeaveArgs { groups: Some(build_group_ids(groups, body)) })
        }
        Command::Move { slots, to } => {
            let slots = Some(body.create_vector(&slots_to_ranges(slots)));
            table!(Move, schema::MoveArgs { slots, to: to.0 })
        }
        Command::AddNode(node) => build_add_node(node, None, body),
        Command::AddNodeIn(node, zone) => build_add_node(node, Some(zone), body),
        Command::SetPolicy(it) => {
            (Order::SetPolicy, build_policy_change(it, body).as_union_value())
        }
        Command::Take(step) => (Order::Step, build_placement_step(step, body).as_union_value()),
        Command::Catalogue(it) => {
            (Order::ChangeCatalogue, build_catalogue_change(it, body).as_union_value())
        }
        &Command::Drain(NodeId(node)) => table!(Drain, schema::DrainArgs { node }),
        &Command::Undrain(NodeId(node)) => table!(Undrain, schema::UndrainArgs { node }),
        &Command::RemoveNode(NodeId(node)) => table!(RemoveNode, schema::RemoveNodeArgs { node }),
        &Command::Forget(GroupId(group)) => table!(Forget, schema::ForgetArgs { group }),
        &Command::SetMembers { group: GroupId(group), ref members, epoch: since } => {
            let members = Some(build_node_ids(members, body));
            table!(SetMembers, schema::SetMembersArgs { group, members, since })
        }
        &Command::SetLeader { group: GroupId(group), leader: NodeId(leader) } => {
            table!(SetLeader, schema::SetLeaderArgs { group, leader })
        }
        &Command::Arrange(layout) => {
            table!(Arrange, schema::ArrangeArgs { layout: build_layout(layout, body) })
        }
    }
}

fn build_add_node(node: &Node, zone: Option<&str>, body: &mut Body) -> EncodedOrder {
    let (node, zone) = (Some(build_node(node, body)), zone.map(|zone| body.create_string(zone)));
    let order = schema::AddNode::create(body, &schema::AddNodeArgs { node, zone });
    (Order::AddNode, order.as_union_value())
}

fn parse_command(command: &schema::Command<'_>) -> Result<Command, WireError> {
    Ok(match command.order_type() {
        Order::Join => {
            let order = present(command.order_as_join());
            let incarnations = parse_node_incarnations(order.incarnations())?;
            Command::Join { groups: order.groups(), lanes: order.lanes(), incarnations }
        }
        Order::JoinGroup => {
            let order = present(command.order_as_join_group());
            Command::JoinGroup {
                group: GroupId(order.group()),
                members: parse_node_ids(Some(order.members()))?,
                lanes: order.lanes(),
                incarnations: parse_node_incarnations(order.incarnations())?,
            }
        }
        Order::Leave => {
            let groups = present(command.order_as_leave()).groups();
            Command::Leave { groups: parse_group_ids(Some(groups))? }
        }
        Order::Move => {
            let order = present(command.order_as_move());
            Command::Move { slots: ranges_to_slots(order.slots())?, to: GroupId(order.to()) }
        }
        Order::AddNode => {
            let order = present(command.order_as_add_node());
            match (parse_node(&order.node())?, order.zone()) {
                (node, None) => Command::AddNode(node),
                (node, Some(zone)) => Command::AddNodeIn(node, zone.to_owned()),
            }
        }
        Order::SetPolicy => {
            Command::SetPolicy(parse_policy_change(&present(command.order_as_set_policy()))?)
        }
        Order::Step => Command::Take(parse_placement_step(&present(command.order_as_step()))?),
        Order::ChangeCatalogue => Command::Catalogue(parse_catalogue_change(&present(
            command.order_as_change_catalogue(),
        ))),
        Order::Drain => Command::Drain(NodeId(present(command.order_as_drain()).node())),
        Order::Undrain => Command::Undrain(NodeId(present(command.order_as_undrain()).node())),
        Order::RemoveNode => {
            Command::RemoveNode(NodeId(present(command.order_as_remove_node()).node()))
        }
        Order::Forget => Command::Forget(GroupId(present(command.order_as_forget()).group())),
        Order::SetMembers => {
            let order = present(command.order_as_set_members());
            let (group, epoch) = (GroupId(order.group()), order.since());
            Command::SetMembers { group, members: parse_node_ids(Some(order.members()))?, epoch }
        }
        Order::SetLeader => {
            let order = present(command.order_as_set_leader());
            Command::SetLeader { group: GroupId(order.group()), leader: NodeId(order.leader()) }
        }
        Order::Arrange => {
            Command::Arrange(parse_layout(present(command.order_as_arrange()).layout())?)
        }
        Order(number) => {
            return Err(WireError::UnknownValue { what: "the shard master's command", number });
        }
    })
}

/// Unwraps a union value, whose presence the verifier has checked.
fn present<T>(order: Option<T>) -> T {
    order.expect("the verifier requires the order that its type names")
}

fn slots_to_ranges(slots: &[Slot]) -> Vec<schema::Slots> {
    let set: SlotSet = slots.iter().copied().collect();
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for number in set.iter().map(Slot::number) {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => runs.push((number, number)),
        }
    }
    runs.into_iter().map(|(first, last)| schema::Slots::new(first, last)).collect()
}

/// Expands slot ranges. They must ascend without overlap, which bounds the result's size.
fn ranges_to_slots(runs: Vector<'_, schema::Slots>) -> Result<Vec<Slot>, WireError> {
    check_count("runs of slots", runs.len(), LIST_LEN_MAX)?;
    let mut slots = Vec::new();
    let mut free_from = 0;
    for (first, last) in runs.iter().map(|run| (run.first(), run.last())) {
        if !(free_from <= first && first <= last && last < SLOT_COUNT) {
            return Err(WireError::BadSlotRange { first, last });
        }
        slots.extend((first..=last).filter_map(Slot::new));
        free_from = last + 1;
    }
    Ok(slots)
}
