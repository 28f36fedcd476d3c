//! Encodes the shard master's responses.

use sunstar_base::limits::ADDRESS_MAX;
use sunstar_base::{AlignedBuf, GroupId, NodeId};

use super::{Body, MapBytesError, Refusal, finish_body, parse_address};
use crate::WireError;
use crate::error::verify_flatbuffer;
use crate::generated::map::{self as schema, AnswerArgs, Refusal as Code};

/// The shard master's response: the shard map epoch that a command began, or why it changed nothing.
pub type Answer = Result<u64, Refusal>;

/// Encodes a response of the shard master.
pub fn encode_answer(answer: &Answer) -> Vec<u8> {
    let mut body = Body::new();
    let args = match answer {
        &Ok(epoch) => AnswerArgs { epoch, ..AnswerArgs::default() },
        Err(refusal) => refusal_args(refusal, &mut body),
    };
    let root = schema::Answer::create(&mut body, &args);
    finish_body(body, root)
}

/// Decodes the shard master's response to a command.
///
/// # Errors
/// If the bytes break the schema or a limit, or refuse for a reason that is not known here.
pub fn decode_answer(bytes: &[u8]) -> Result<Answer, MapBytesError> {
    let bytes = AlignedBuf::copy_of(bytes);
    let answer = verify_flatbuffer::<schema::Answer<'_>>(&bytes)?;
    let is_accepted = answer.refusal() == Code::None;
    Ok(if is_accepted { Ok(answer.epoch()) } else { Err(parse_refusal(&answer)?) })
}

fn refusal_args(refusal: &Refusal, body: &mut Body) -> AnswerArgs<'static> {
    let address = if let Refusal::AddressTaken { address, .. } = refusal { address } else { "" };
    let address = Some(body.create_string(address));
    let plain = |refusal| AnswerArgs { refusal, address, ..AnswerArgs::default() };
    let with_group = |code, GroupId(group)| AnswerArgs { group, ..plain(code) };
    let with_node = |code, NodeId(node)| AnswerArgs { node, ..plain(code) };
    let with_counts = |code, count, left| AnswerArgs {
        count: saturating_u32(count),
        left: saturating_u32(left),
        ..plain(code)
    };
    match *refusal {
        Refusal::NoChange => plain(Code::NoChange),
        Refusal::MetaGroup => plain(Code::MetaGroup),
        Refusal::UnknownGroup(group) => with_group(Code::UnknownGroup, group),
        Refusal::GroupLeaving(group) => with_group(Code::Leaving, group),
        Refusal::NotLeaving(group) => with_group(Code::NotLeaving, group),
        Refusal::LastGroup => plain(Code::LastGroup),
        Refusal::TooManyGroups => plain(Code::TooManyGroups),
        Refusal::TooManyLanes { lanes, replicas } => {
            with_counts(Code::TooManyLanes, lanes, replicas)
        }
        Refusal::InvalidReplicaCount { replicas, nodes } => {
            with_counts(Code::Replicas, replicas, nodes)
        }
        Refusal::UnknownNode(node) => with_node(Code::UnknownNode, node),
        Refusal::TooManyNodes => plain(Code::TooManyNodes),
        Refusal::Recovering => plain(Code::Recovering),
        Refusal::ZeroNode => plain(Code::ZeroNode),
        Refusal::LongAddress { length } => with_counts(Code::LongAddress, length, 0),
        Refusal::AddressTaken { node, ref address } => {
            assert!(address.len() <= ADDRESS_MAX, "{} bytes were refused", address.len());
            with_node(Code::AddressTaken, node)
        }
        Refusal::TooFewNodes { group, replicas, left } => {
            AnswerArgs { group: group.0, ..with_counts(Code::TooFewNodes, replicas, left) }
        }
        Refusal::NotDrained(node) => with_node(Code::NotDrained, node),
    }
}

/// Converts a count to `u32`. Only the absurd values of an invalid command saturate.
fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn parse_refusal(answer: &schema::Answer<'_>) -> Result<Refusal, WireError> {
    let (group, node) = (GroupId(answer.group()), NodeId(answer.node()));
    let (count, left) = (answer.count() as usize, answer.left() as usize);
    let address = parse_address(answer.address().unwrap_or_default())?;
    Ok(match answer.refusal() {
        Code::NoChange => Refusal::NoChange,
        Code::MetaGroup => Refusal::MetaGroup,
        Code::UnknownGroup => Refusal::UnknownGroup(group),
        Code::Leaving => Refusal::GroupLeaving(group),
        Code::NotLeaving => Refusal::NotLeaving(group),
        Code::LastGroup => Refusal::LastGroup,
        Code::TooManyGroups => Refusal::TooManyGroups,
        Code::TooManyLanes => Refusal::TooManyLanes { lanes: count, replicas: left },
        Code::Replicas => Refusal::InvalidReplicaCount { replicas: count, nodes: left },
        Code::UnknownNode => Refusal::UnknownNode(node),
        Code::TooManyNodes => Refusal::TooManyNodes,
        Code::Recovering => Refusal::Recovering,
        Code::ZeroNode => Refusal::ZeroNode,
        Code::LongAddress => Refusal::LongAddress { length: count },
        Code::AddressTaken => Refusal::AddressTaken { node, address },
        Code::TooFewNodes => Refusal::TooFewNodes { group, replicas: count, left },
        Code::NotDrained => Refusal::NotDrained(node),
        Code(number) => {
            return Err(WireError::UnknownValue { what: "the shard master's refusal", number });
        }
    })
}
