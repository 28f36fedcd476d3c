//! Reassembles long Pub/Sub messages from their pieces.
//!
//! Only cores with subscribers do this. A message that would disconnect its subscribers anyway is not buffered.

use sunstar_base::Micros;
use sunstar_base::glob::Budget;
use sunstar_pool::Part;
use sunstar_wire::pubsub::{BatchId, Kind};
use sunstar_wire::retries::Timeout;

use super::fanout::{GLOB_STEPS_MIN, MISSED_MESSAGES_REASON};
use super::state::{FanoutBudget, PartialMessage, PubSub};
use crate::context::{Context, DropReason};
use crate::node::Parameter;

/// The gap between two pieces after which a message is dropped. Senders time out much sooner, so its sender has stopped.
const PIECE_TIMEOUT: Micros = Micros::from_secs(30);

const MESSAGE_TOO_LARGE: DropReason =
    DropReason::Other("a long message for it does not fit the core's pool: raise --memory");

impl PubSub {
    /// Begins to collect a long message. Returns whether it may have a receiver on this core, and so is collected.
    pub(super) fn begin_long_message(
        &mut self,
        cx: &Context,
        id: BatchId,
        kind: Kind,
        channel: &[u8],
        length: usize,
        budget: &mut Budget,
    ) -> bool {
        let mut patterns = self.subscribers[Kind::Pattern as usize].keys();
        let may_match = |pattern: &Vec<u8>| {
            budget.top_up(GLOB_STEPS_MIN);
            budget.matches(pattern, channel) != Some(false)
        };
        let has_subscribers = self.subscribers[kind as usize].contains_key(channel);
        if !(has_subscribers || kind == Kind::Channel && patterns.any(may_match)) {
            return false;
        }
        let bytes = match cx.stats.node_parameters.get_u64(Parameter::PubSubHardLimit) {
            limit if (1..length as u64).contains(&limit) => Err(DropReason::OutputLimit),
            _ if !cx.pool.can_fit(length) => Err(MESSAGE_TOO_LARGE),
            _ => Ok(Vec::with_capacity(length)),
        };
        let (channel, last_piece_at) = (channel.to_vec(), cx.now);
        let charge = cx.pool.charge(Part::Long, bytes.as_ref().map_or(0, Vec::capacity));
        let message = PartialMessage {
            kind,
            channel,
            length,
            received_bytes: 0,
            bytes,
            _charge: charge,
            last_piece_at,
        };
        self.partial_messages.insert(id, message);
        true
    }

    /// Adds a piece to a long message. After the last one, publishes the message and returns the number of receivers.
    pub(super) fn add_piece(
        &mut self,
        cx: &mut Context,
        id: BatchId,
        offset: usize,
        piece: &[u8],
        left: &mut FanoutBudget,
    ) -> u32 {
        let Some(arrival) = self.partial_messages.get_mut(&id) else { return 0 };
        let is_next = offset == arrival.received_bytes && offset + piece.len() <= arrival.length;
        match &mut arrival.bytes {
            bytes if !is_next => *bytes = Err(MISSED_MESSAGES_REASON),
            Ok(bytes) => bytes.extend_from_slice(piece),
            Err(_) => {}
        }
        (arrival.received_bytes, arrival.last_piece_at) = (offset + piece.len(), cx.now);
        if arrival.received_bytes < arrival.length {
            return 0;
        }
        let PartialMessage { kind, channel, bytes, .. } =
            self.partial_messages.remove(&id).expect("found above");
        self.deliver(cx, kind, &channel, bytes.as_deref().map_err(|it| *it), left)
    }

    /// Drops the partly received messages whose senders have stopped.
    pub(crate) fn expire_partial_messages(&mut self, cx: &mut Context) {
        let is_over =
            |_: &BatchId, it: &mut PartialMessage| cx.now.since(it.last_piece_at) >= PIECE_TIMEOUT;
        for (_, arrival) in self.partial_messages.extract_if(.., is_over).collect::<Vec<_>>() {
            Timeout::Publish.count();
            let budget = &mut FanoutBudget::default();
            self.deliver(cx, arrival.kind, &arrival.channel, Err(MISSED_MESSAGES_REASON), budget);
        }
    }
}
