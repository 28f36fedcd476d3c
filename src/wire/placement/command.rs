//! What is asked of the shard master.

use flatbuffers::{UnionWIPOffset, Vector, WIPOffset};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT, Slot, SlotSet};

use super::amendment::{amendment_built, amendment_of};
use super::layout::{layout_built, layout_of};
use super::{
    Body, Command, MapBytesError, Node, SLOTS_MAX, aligned, catalogue, finish, group_ids_built,
    group_ids_of, identities_built, identities_of, node_built, node_ids_built, node_ids_of,
    node_of, policy,
};
use crate::WireError;
use crate::error::{check_count, verified_root};
use crate::generated::map as schema;

/// The bytes of a command. The slots of a move are read back ascending, each once.
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode_command_by(command, None)
}

/// The same, naming who asks.
pub fn encode_command_by(command: &Command, author: Option<&str>) -> Vec<u8> {
    let mut body = Body::new();
    let author = author.map(|author| body.create_string(author));
    let (order_type, order) = order_built(command, &mut body);
    let amendment = match command {
        Command::Amended(_, it) => Some(amendment_built(it, &mut body)),
        _ => None,
    };
    let args = schema::CommandArgs { order_type, order: Some(order), author, amendment };
    let root = schema::Command::create(&mut body, &args);
    finish(body, root)
}

/// Reads a command; the shard master decides whether to accept it.
///
/// # Errors
/// If the bytes break the schema or a limit, or ask for something that is not known here.
pub fn decode_command(bytes: &[u8]) -> Result<Command, MapBytesError> {
    let bytes = aligned(bytes);
    let command = verified_root::<schema::Command<'_>>(&bytes)?;
    Ok(command_of(&command)?.amended(command.amendment().map(amendment_of).transpose()?))
}

/// Who asks for a command, if it is valid and says so.
pub fn author_of_command(bytes: &[u8]) -> Option<String> {
    verified_root::<schema::Command<'_>>(&aligned(bytes)).ok()?.author().map(str::to_owned)
}

fn order_built(command: &Command, body: &mut Body) -> (schema::Order, WIPOffset<UnionWIPOffset>) {
    use schema::Order;
    match command {
        Command::Amended(plain, _) => order_built(plain, body),
        &Command::Join { groups, lanes, ref incarnations } => {
            let incarnations = identities_built(incarnations, body);
            let args = schema::JoinArgs { groups, incarnations, lanes };
            let order = schema::Join::create(body, &args);
            (Order::Join, order.as_union_value())
        }
        Command::Leave { groups } => {
            let groups = Some(group_ids_built(groups, body));
            let order = schema::Leave::create(body, &schema::LeaveArgs { groups });
            (Order::Leave, order.as_union_value())
        }
        Command::Move { slots, to } => {
            let slots = Some(body.create_vector(&runs_of_set(slots)));
            let order = schema::Move::create(body, &schema::MoveArgs { slots, to: to.0 });
            (Order::Move, order.as_union_value())
        }
        Command::AddNode(node) => addition_built(node, None, body),
        Command::AddNodeIn(node, zone) => addition_built(node, Some(zone), body),
        Command::SetPolicy(it) => {
            (Order::SetPolicy, policy::change_built(it, body).as_union_value())
        }
        Command::Take(step) => (Order::Step, policy::step_built(step, body).as_union_value()),
        Command::Catalogue(it) => {
            (Order::ChangeCatalogue, catalogue::change_built(it, body).as_union_value())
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
        &Command::SetMembers { group: GroupId(group), ref members, since } => {
            let members = Some(node_ids_built(members, body));
            let args = schema::SetMembersArgs { group, members, since };
            let order = schema::SetMembers::create(body, &args);
            (Order::SetMembers, order.as_union_value())
        }
        &Command::SetLeader { group: GroupId(group), leader: NodeId(leader) } => {
            let order = schema::SetLeader::create(body, &schema::SetLeaderArgs { group, leader });
            (Order::SetLeader, order.as_union_value())
        }
        &Command::Arrange(layout) => {
            let args = schema::ArrangeArgs { layout: layout_built(layout, body) };
            (Order::Arrange, schema::Arrange::create(body, &args).as_union_value())
        }
    }
}

fn addition_built(
    node: &Node,
    zone: Option<&str>,
    body: &mut Body,
) -> (schema::Order, WIPOffset<UnionWIPOffset>) {
    let (node, zone) = (Some(node_built(node, body)), zone.map(|zone| body.create_string(zone)));
    let order = schema::AddNode::create(body, &schema::AddNodeArgs { node, zone });
    (schema::Order::AddNode, order.as_union_value())
}

fn command_of(command: &schema::Command<'_>) -> Result<Command, WireError> {
    Ok(match command.order_type() {
        schema::Order::Join => {
            let order = command.order_as_join().expect(THERE);
            let incarnations = identities_of(order.incarnations())?;
            Command::Join { groups: order.groups(), lanes: order.lanes(), incarnations }
        }
        schema::Order::Leave => {
            let groups = command.order_as_leave().expect(THERE).groups();
            Command::Leave { groups: group_ids_of(Some(groups))? }
        }
        schema::Order::Move => {
            let order = command.order_as_move().expect(THERE);
            Command::Move { slots: slots_of(order.slots())?, to: GroupId(order.to()) }
        }
        schema::Order::AddNode => {
            let order = command.order_as_add_node().expect(THERE);
            match (node_of(&order.node())?, order.zone()) {
                (node, None) => Command::AddNode(node),
                (node, Some(zone)) => Command::AddNodeIn(node, zone.to_owned()),
            }
        }
        schema::Order::SetPolicy => {
            Command::SetPolicy(policy::change_of(&command.order_as_set_policy().expect(THERE))?)
        }
        schema::Order::Step => {
            Command::Take(policy::step_of(&command.order_as_step().expect(THERE))?)
        }
        schema::Order::ChangeCatalogue => Command::Catalogue(catalogue::change_of(
            &command.order_as_change_catalogue().expect(THERE),
        )),
        schema::Order::Drain => {
            Command::Drain(NodeId(command.order_as_drain().expect(THERE).node()))
        }
        schema::Order::Undrain => {
            Command::Undrain(NodeId(command.order_as_undrain().expect(THERE).node()))
        }
        schema::Order::RemoveNode => {
            Command::RemoveNode(NodeId(command.order_as_remove_node().expect(THERE).node()))
        }
        schema::Order::Forget => {
            Command::Forget(GroupId(command.order_as_forget().expect(THERE).group()))
        }
        schema::Order::SetMembers => {
            let order = command.order_as_set_members().expect(THERE);
            let (group, since) = (GroupId(order.group()), order.since());
            Command::SetMembers { group, members: node_ids_of(Some(order.members()))?, since }
        }
        schema::Order::SetLeader => {
            let order = command.order_as_set_leader().expect(THERE);
            Command::SetLeader { group: GroupId(order.group()), leader: NodeId(order.leader()) }
        }
        schema::Order::Arrange => {
            Command::Arrange(layout_of(command.order_as_arrange().expect(THERE).layout())?)
        }
        other => {
            let what = "the shard master's command";
            return Err(WireError::Unknown { what, number: other.0 });
        }
    })
}

/// Verified: what the order's type says is there.
const THERE: &str = "the verifier requires the order that its type names";

/// These slots, ascending, in runs.
fn runs_of_set(slots: &[Slot]) -> Vec<schema::Slots> {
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

/// The slots of runs that ascend without overlap, so that they are no more than there are.
fn slots_of(runs: Vector<'_, schema::Slots>) -> Result<Vec<Slot>, WireError> {
    check_count("runs of slots", runs.len(), SLOTS_MAX)?;
    let mut slots = Vec::new();
    let mut free_from = 0;
    for (first, last) in runs.iter().map(|run| (run.first(), run.last())) {
        if !(free_from <= first && first <= last && last < SLOT_COUNT) {
            return Err(WireError::SlotRange { first, last });
        }
        slots.extend((first..=last).filter_map(Slot::new));
        free_from = last + 1;
    }
    Ok(slots)
}
