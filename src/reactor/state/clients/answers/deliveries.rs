//! Tells a gateway which of its commands have published, and later that their messages are delivered.
//!
//! The gateway holds those commands' replies in between (`resp/pubsub/held_replies.rs`). The reactor cannot do that
//! itself, because one frame has the replies of many clients.

use sunstar_kv::{CommandPlace, ScriptEvent};
use sunstar_wire::client::Outcome;

use super::{AwaitedDelivery, CommandExecutor, ReplyContext};
use crate::messages::requests::ClientOrigin;
use crate::pubsub::broker::Broker;
use crate::state::clients::replies::Replies;

impl CommandExecutor {
    /// Names `publishers` in the reply that is being built.
    #[inline]
    pub(super) fn note_publishers(
        &mut self,
        publishers: &[CommandPlace],
        origin: ClientOrigin,
        context: ReplyContext,
    ) {
        let Some(&last_publisher) = publishers.last() else { return };
        for &place in publishers {
            ScriptEvent::Published(place).encode_into(self.builder.notes_mut());
        }
        let awaited = AwaitedDelivery { origin, context, last_publisher, last_batch: None };
        self.awaited_deliveries.push_back(awaited);
    }

    /// Reports the deliveries that have ended. Call it at the end of each turn.
    #[inline]
    pub(crate) fn report_deliveries(&mut self, broker: &Broker, replies: &mut Replies) {
        if self.awaited_deliveries.is_empty() {
            return;
        }
        let newest_first = self.awaited_deliveries.iter_mut().rev();
        for awaited in newest_first.take_while(|it| it.last_batch.is_none()) {
            awaited.last_batch = Some(broker.last_batch());
        }
        let undelivered = broker.oldest_undelivered_batch();
        let has_ended =
            |it: &mut AwaitedDelivery| undelivered.is_none() || it.last_batch < undelivered;
        while let Some(ended) = self.awaited_deliveries.pop_front_if(has_ended) {
            ScriptEvent::Delivered(ended.last_publisher).encode_into(self.builder.notes_mut());
            let head = ended.context.reply_head(0, Outcome::Ok);
            replies.send(ended.origin, &head, &mut self.builder);
        }
    }
}
