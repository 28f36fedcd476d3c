//! Encodes the shard master's commands.

use flatbuffers::{UnionWIPOffset, Vector, WIPOffset};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT, Slot, SlotSet};

use super::amendment::{build_amendment, parse_amendment};
use super::layout::{build_layout, parse_layout};
use super::{
    Body, Command, MapBytesError, Node, SLOTS_MAX, aligned_copy, build_group_ids, build_identities,
    build_node, build_node_ids, catalogue, finish_body, node_ids_of, parse_group_ids,
    parse_identities, parse_node, policy,
};
use crate::WireError;
use crate::error::{check_count, verified_root};
use crate::generated::map as schema;

/// Encodes a command. The slots of a move are sorted and deduplicated.
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode_command_by(command, None)
}

/// Encodes a command with its author.
pub fn encode_command_by(command: &Command, author: Option<&str>) -> Vec<u8> {
    let mut body = Body::new();
    let author = author.map(|author| body.create_string(author));
    let (order_type, order) = build_order(command, &mut body);
    let amendment = match command {
        Command::Amended(_, it) => Some(build_amendment(it, &mut body)),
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
    let bytes = aligned_copy(bytes);
    let command = verified_root::<schema::Command<'_>>(&bytes)?;
    Ok(parse_command(&command)?
        .with_amendment(command.amendment().map(parse_amendment).transpose()?))
}

/// Returns the author of an encoded command, if the command is valid and has one.
pub fn author_of_command(bytes: &[u8]) -> Option<String> {
    verified_root::<schema::Command<'_>>(&aligned_copy(bytes)).ok()?.author().map(str::to_owned)
}

fn build_order(command: &Command, body: &mut Body) -> (schema::Order, WIPOffset<UnionWIPOffset>) {
    use schema::Order;
    match command {
        Command::Amended(plain, _) => build_order(plain, body),
        &Command::Join { groups, lanes, ref incarnations } => {
            let incarnations = build_identities(incarnations, body);
            let args = schema::JoinArgs { groups, incarnations, lanes };
            let order = schema::Join::create(body, &args);
            (Order::Join, order.as_union_value())
        }
        Command::Leave { groups } => {
            let groups = Some(build_group_ids(groups, body));
            let order = schema::Leave::create(body, &schema::LeaveArgs { groups });
            (Order::Leave, order.as_union_value())
        }
        Command::Move { slots, to } => {
            let slots = Some(body.create_vector(&slots_to_ranges(slots)));
            let order = schema::Move::create(body, &schema::MoveArgs { slots, to: to.0 });
            (Order::Move, order.as_union_value())
        }
        Command::AddNode(node) => build_add_node(node, None, body),
        Command::AddNodeIn(node, zone) => build_add_node(node, Some(zone), body),
        Command::SetPolicy(it) => {
            (Order::SetPolicy, policy::build_policy_change(it, body).as_union_value())
        }
        Command::Take(step) => (Order::Step, policy::build_step(step, body).as_union_value()),
        Command::Catalogue(it) => {
            (Order::ChangeCatalogue, catalogue::build_catalogue_change(it, body).as_union_value())
        }
        &Command::Drain(NodeId(node)) => {
            let order = schema::Drain::create(body, &schema::DrainArgs { node });
            (Order::Drain, order.as_union_value())
        }
        &Command::Undrain(NodeId(node)) => {
            let order = schema::Undrain::create(body, &schema::UndrainArgs { node });
            (Order::Undrain, order.as_union_value())
        }
        &Command::RemoveNode(NodeId(node)) => {
            let order = schema::RemoveNode::create(body, &schema::RemoveNodeArgs { node });
            (Order::RemoveNode, order.as_union_value())
        }
        &Command::Forget(GroupId(group)) => {
            let order = schema::Forget::create(body, &schema::ForgetArgs { group });
            (Order::Forget, order.as_union_value())
        }
        &Command::SetMembers { group: GroupId(group), ref members, epoch: since } => {
            let members = Some(build_node_ids(members, body));
            let args = schema::SetMembersArgs { group, members, since };
            let order = schema::SetMembers::create(body, &args);
            (Order::SetMembers, order.as_union_value())
        }
        &Command::SetLeader { group: GroupId(group), leader: NodeId(leader) } => {
            let order = schema::SetLeader::create(body, &schema::SetLeaderArgs { group, leader });
            (Order::SetLeader, order.as_union_value())
        }
        &Command::Arrange(layout) => {
            let args = schema::ArrangeArgs { layout: build_layout(layout, body) };
            (Order::Arrange, schema::Arrange::create(body, &args).as_union_value())
        }
    }
}

fn build_add_node(
    node: &Node,
    zone: Option<&str>,
    body: &mut Body,
) -> (schema::Order, WIPOffset<UnionWIPOffset>) {
    let (node, zone) = (Some(build_node(node, body)), zone.map(|zone| body.create_string(zone)));
    let order = schema::AddNode::create(body, &schema::AddNodeArgs { node, zone });
    (schema::Order::AddNode, order.as_union_value())
}

fn parse_command(command: &schema::Command<'_>) -> Result<Command, WireError> {
    Ok(match command.order_type() {
        schema::Order::Join => {
            let order = command.order_as_join().expect(VERIFIER_INVARIANT);
            let incarnations = parse_identities(order.incarnations())?;
            Command::Join { groups: order.groups(), lanes: order.lanes(), incarnations }
        }
        schema::Order::Leave => {
            let groups = command.order_as_leave().expect(VERIFIER_INVARIANT).groups();
            Command::Leave { groups: parse_group_ids(Some(groups))? }
        }
        schema::Order::Move => {
            let order = command.order_as_move().expect(VERIFIER_INVARIANT);
            Command::Move { slots: ranges_to_slots(order.slots())?, to: GroupId(order.to()) }
        }
        schema::Order::AddNode => {
            let order = command.order_as_add_node().expect(VERIFIER_INVARIANT);
            match (parse_node(&order.node())?, order.zone()) {
                (node, None) => Command::AddNode(node),
                (node, Some(zone)) => Command::AddNodeIn(node, zone.to_owned()),
            }
        }
        schema::Order::SetPolicy => Command::SetPolicy(policy::parse_policy_change(
            &command.order_as_set_policy().expect(VERIFIER_INVARIANT),
        )?),
        schema::Order::Step => Command::Take(policy::parse_placement_step(
            &command.order_as_step().expect(VERIFIER_INVARIANT),
        )?),
        schema::Order::ChangeCatalogue => Command::Catalogue(catalogue::parse_catalogue_change(
            &command.order_as_change_catalogue().expect(VERIFIER_INVARIANT),
        )),
        schema::Order::Drain => {
            Command::Drain(NodeId(command.order_as_drain().expect(VERIFIER_INVARIANT).node()))
        }
        schema::Order::Undrain => {
            Command::Undrain(NodeId(command.order_as_undrain().expect(VERIFIER_INVARIANT).node()))
        }
        schema::Order::RemoveNode => Command::RemoveNode(NodeId(
            command.order_as_remove_node().expect(VERIFIER_INVARIANT).node(),
        )),
        schema::Order::Forget => {
            Command::Forget(GroupId(command.order_as_forget().expect(VERIFIER_INVARIANT).group()))
        }
        schema::Order::SetMembers => {
            let order = command.order_as_set_members().expect(VERIFIER_INVARIANT);
            let (group, epoch) = (GroupId(order.group()), order.since());
            Command::SetMembers { group, members: node_ids_of(Some(order.members()))?, epoch }
        }
        schema::Order::SetLeader => {
            let order = command.order_as_set_leader().expect(VERIFIER_INVARIANT);
            Command::SetLeader { group: GroupId(order.group()), leader: NodeId(order.leader()) }
        }
        schema::Order::Arrange => Command::Arrange(parse_layout(
            command.order_as_arrange().expect(VERIFIER_INVARIANT).layout(),
        )?),
        other => {
            let what = "the shard master's command";
            return Err(WireError::UnknownValue { what, number: other.0 });
        }
    })
}

/// The panic message for a missing union value, which verification rules out.
const VERIFIER_INVARIANT: &str = "the verifier requires the order that its type names";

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
    check_count("runs of slots", runs.len(), SLOTS_MAX)?;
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
