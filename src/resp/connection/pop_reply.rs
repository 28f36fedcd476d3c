//! Popped elements that their client does not have yet, and the calls that put them back.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, decimal};
use sunstar_commands::{Command, Id};
use sunstar_wire::resp::{Reader, Token};

use super::blocked::{BlockedCommand, SingleGroupWait};
use super::cross_group_wait::CrossGroupWait;
use super::feed_reader::FeedReader;
use super::pending::Pending;
use crate::protocol::{Rope, SharedBytes};

/// Roughly the most bytes of elements that one call pushes back.
const PUSH_BACK_CALL_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
pub(crate) struct BlockingState {
    pub(crate) single_group: Option<Box<BlockedCommand>>,
    /// The connection's blocking command, if its keys are in several groups. While it tries to pop from one of them,
    /// `single_group` holds that attempt.
    pub(crate) cross_group: Option<Box<CrossGroupWait>>,
    pub(crate) feed_reader: Option<Rc<FeedReader>>,
    /// The replies with popped elements that are not written to the socket yet, oldest first.
    pub(crate) undelivered_pops: VecDeque<(PopReply, Pending)>,
    /// Whether the half-closed client was sent a byte to test that it still reads (`blocking/pop_delivery.rs`).
    pub(crate) has_sent_half_close_probe: bool,
    /// The slot in which the client's last cross-group pop transaction found an element. The next pop tries it first.
    pub(crate) last_pop_slot: Option<Slot>,
}

/// The reply to a blocking command, until it is written to the client or its elements are pushed back.
#[derive(Debug)]
pub(crate) struct PopReply {
    pub(crate) wait: SingleGroupWait,
    /// The encoded reply; empty if the gateway has not seen it.
    pub(crate) reply: SharedBytes,
    /// Whether the key's Raft group keeps a record of this blocked client, including the reply once it is served.
    pub(crate) is_stored_in_group: bool,
}

impl PopReply {
    /// The slot of the key that the command has popped from, if any.
    pub(crate) fn source_slot(&self) -> Option<Slot> {
        extract_reply_strings(&self.reply).first().map(|key| Slot::of_key(key))
    }

    /// Returns the commands that push the popped elements back, last first. There are none for `BLMOVE` and the like,
    /// whose element is safe in the destination, or for an exactly-once (`ONCE`) pop, whose reply is kept for a retry.
    pub(crate) fn push_back_calls(&self) -> Vec<(Slot, Rope)> {
        let call = arguments_of(&self.wait.command).expect("the gateway wrote it");
        let (scope, args) = Scope::default().enter(&call);
        let is_right = || {
            let keys = usize::try_from(decimal::read(args[2])?).ok()?;
            Some(args.get(3 + keys)?.eq_ignore_ascii_case(b"RIGHT"))
        };
        let (name, option): (&[u8], Option<&[u8]>) =
            match Command::by_call_name(args[0]).map(|it| it.id) {
                Some(Id::BRPOP) => (b"RPUSH", None),
                Some(Id::BLMPOP) if is_right() == Some(true) => (b"RPUSH", None),
                Some(Id::BLPOP | Id::BLMPOP) => (b"LPUSH", None),
                // A member that was added again meanwhile keeps its newer score.
                Some(Id::BZPOPMIN | Id::BZPOPMAX | Id::BZMPOP) => (b"ZADD", Some(b"NX")),
                _ => return Vec::new(),
            };
        let texts = extract_reply_strings(&self.reply);
        let Some((&key, texts)) = texts.split_first() else { return Vec::new() };
        let mut bytes = 0;
        let elements: Vec<_> = texts.chunks(if option.is_some() { 2 } else { 1 }).collect();
        let parts = elements.chunk_by(|element, _| {
            bytes += element[0].len() + 32;
            bytes = if bytes < PUSH_BACK_CALL_BYTES_MAX { bytes } else { 0 };
            bytes > 0
        });
        let push = |part: &[&[&[u8]]]| {
            let head = call_of([name, key].into_iter().chain(option));
            let mut call = Rope::from(Scope::of(scope.database).around(&head));
            // Iterate in reverse, so that the last popped element comes first, and each score precedes its member.
            for word in part.iter().flat_map(|it| it.iter()).rev() {
                call.push_argument_length(word.len());
                call.push(self.reply.slice_ref(word));
            }
            (Slot::of_key(key), call)
        };
        parts.map(push).collect()
    }
}

/// All strings and scores of a reply.
fn extract_reply_strings(reply: &[u8]) -> Vec<&[u8]> {
    let mut reader = Reader::new(reply);
    let text = |token| match token {
        Token::Bulk(text) | Token::Double(text) => Some(text),
        _ => None,
    };
    std::iter::from_fn(|| reader.token().ok()).filter_map(text).collect()
}
