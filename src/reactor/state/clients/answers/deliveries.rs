//! Tells a gateway which of its commands have published, and later that their messages are delivered.
//!
//! The gateway holds those commands' replies in between (`resp/pubsub/held_replies.rs`). That spares the other clients in
//! the frame. For native clients, the reactor holds all replies on their connection instead.

use sunstar_base::{Micros, SessionId, Time};
use sunstar_kv::{CommandPlace, Machine, ScriptEvent};
use sunstar_wire::client::{Outcome, REPLY_VALUES_MAX, ReplyBuilder, is_local_connection};

use super::{AwaitedDelivery, CommandExecutor, ReplyContext};
use crate::messages::requests::ClientOrigin;
use crate::pubsub::broker::Broker;
use crate::state::clients::replies::Replies;

/// How often a gateway's wait is renewed while long messages are on their way. It gives up after a second without a note.
const RENEWAL_INTERVAL: Micros = Micros::from_millis(200);

/// Whether the sender of a frame is known to be a gateway that holds the replies of its publishers.
pub(super) fn reads_delivery_notes(
    machine: &Machine,
    session: SessionId,
    origin: ClientOrigin,
) -> bool {
    is_local_connection(origin.connection) || machine.is_gateway_session(session)
}

impl CommandExecutor {
    /// Names `publishers` in the reply, which has all its answers. If that is of no use, has the reply held here.
    #[inline(never)]
    pub(super) fn note_publishers(
        &mut self,
        publishers: &[CommandPlace],
        origin: ClientOrigin,
        context: ReplyContext,
        reads_notes: bool,
    ) {
        let Some(&last_publisher) = publishers.last() else { return };
        if !reads_notes {
            return self.connections_to_hold.push(origin);
        }
        for &place in publishers {
            ScriptEvent::Published(place).encode_into(self.builder.notes_mut());
        }
        // A full frame loses its notes.
        if self.builder.size() + self.builder.notes_mut().len() > REPLY_VALUES_MAX {
            self.connections_to_hold.push(origin);
        }
        let (last_batch, noted_at) = (None, Time(0));
        let awaited = AwaitedDelivery { origin, context, last_publisher, last_batch, noted_at };
        self.awaited_deliveries.push_back(awaited);
    }

    /// Reports the deliveries that have ended, and holds or releases replies. Call it at the end of each turn.
    #[inline]
    pub(crate) fn report_deliveries(&mut self, now: Time, broker: &Broker, replies: &mut Replies) {
        while let Some(origin) = self.connections_to_hold.pop() {
            replies.begin_hold(now, origin, broker.last_batch());
        }
        if self.awaited_deliveries.is_empty() && replies.deadline().is_none() {
            return;
        }
        let newest_first = self.awaited_deliveries.iter_mut().rev();
        for awaited in newest_first.take_while(|it| it.last_batch.is_none()) {
            (awaited.last_batch, awaited.noted_at) = (Some(broker.last_batch()), now);
        }
        let undelivered = broker.oldest_undelivered_batch();
        let has_ended =
            |it: &mut AwaitedDelivery| undelivered.is_none() || it.last_batch < undelivered;
        while let Some(ended) = self.awaited_deliveries.pop_front_if(has_ended) {
            ended.send(ScriptEvent::Delivered(ended.last_publisher), &mut self.builder, replies);
        }
        // All later deliveries are queued behind the oldest, so its progress is theirs.
        if let Some(&AwaitedDelivery { last_batch: Some(last_batch), noted_at, .. }) =
            self.awaited_deliveries.front()
            && now >= noted_at + RENEWAL_INTERVAL
            && broker.has_progressed_towards(last_batch, noted_at)
        {
            for it in &mut self.awaited_deliveries {
                it.noted_at = now;
                it.send(ScriptEvent::Published(it.last_publisher), &mut self.builder, replies);
            }
        }
        replies.advance_holds(now, undelivered);
    }
}

impl AwaitedDelivery {
    /// Sends the gateway a reply that has only `note`.
    fn send(&self, note: ScriptEvent<'_>, builder: &mut ReplyBuilder, replies: &mut Replies) {
        note.encode_into(builder.notes_mut());
        replies.send(self.origin, &self.context.reply_head(0, Outcome::Ok), builder);
    }
}
