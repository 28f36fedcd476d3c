//! Puts long messages together from their pieces.
//!
//! Only a core that has subscribers does so. It keeps no bytes of a message that will disconnect them anyway.

use sunstar_base::Micros;
use sunstar_base::glob::Budget;
use sunstar_wire::pubsub::{BatchId, Kind};

use super::serving::{BatchLimits, LOST, NO_ROOM, STEPS_FREE, copies_max};
use super::state::{Arrival, PubSub};
use crate::context::{Context, CutReason};
use crate::node::Parameter;

/// The silence between two pieces after which a message is dropped. A sender gives up much sooner, so it has stopped.
const SILENCE_MAX: Micros = Micros::from_secs(30);

impl PubSub {
    /// Begins to collect a long message. Returns whether it may have a receiver on this core, and so is collected.
    pub(super) fn begin_message(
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
            budget.top_up(STEPS_FREE);
            budget.matches(pattern, channel) != Some(false)
        };
        if !(self.subscribers[kind as usize].contains_key(channel)
            || kind == Kind::Channel && patterns.any(may_match))
        {
            return false;
        }
        let held: usize = self.arrivals.values().flat_map(|it| &it.bytes).map(Vec::capacity).sum();
        let bytes = match cx.stats.parameters.amount(Parameter::PubSubHard) {
            limit if (1..length as u64).contains(&limit) => Err(CutReason::Untaken),
            _ if (held + length) as u64 > copies_max(cx) => Err(NO_ROOM),
            _ => Ok(Vec::with_capacity(length)),
        };
        let (channel, heard_at) = (channel.to_vec(), cx.now);
        self.arrivals.insert(id, Arrival { kind, channel, length, received: 0, bytes, heard_at });
        true
    }

    /// Adds a piece to a long message. After the last one, publishes the message and returns the number of receivers.
    pub(super) fn take_piece(
        &mut self,
        cx: &mut Context,
        id: BatchId,
        offset: usize,
        piece: &[u8],
        left: &mut BatchLimits,
    ) -> u32 {
        let Some(arrival) = self.arrivals.get_mut(&id) else { return 0 };
        let is_next = offset == arrival.received && offset + piece.len() <= arrival.length;
        match &mut arrival.bytes {
            bytes if !is_next => *bytes = Err(LOST),
            Ok(bytes) => bytes.extend_from_slice(piece),
            Err(_) => {}
        }
        (arrival.received, arrival.heard_at) = (offset + piece.len(), cx.now);
        if arrival.received < arrival.length {
            return 0;
        }
        let Arrival { kind, channel, bytes, .. } = self.arrivals.remove(&id).expect("found above");
        self.publish(cx, kind, &channel, bytes.as_deref().map_err(|it| *it), left)
    }

    /// Gives up the messages whose senders have stopped.
    pub(crate) fn expire_arrivals(&mut self, cx: &mut Context) {
        let is_over = |_: &BatchId, it: &mut Arrival| cx.now.since(it.heard_at) >= SILENCE_MAX;
        for (_, arrival) in self.arrivals.extract_if(.., is_over).collect::<Vec<_>>() {
            self.publish(cx, arrival.kind, &arrival.channel, Err(LOST), &mut BatchLimits::new(cx));
        }
    }
}
