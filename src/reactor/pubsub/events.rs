//! Publishes the keyspace events and the scripts' messages of applied entries.
//!
//! All replicas apply an entry, and again after a restart. Only the process that led the entry's term publishes its
//! events, even if it has stepped down since. Entries of secondary lanes use the term of the last entry of the group's
//! own log.

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{Micros, Term, Time};
use sunstar_kv::{Machine, PubSubEvent};
use sunstar_wire::pubsub::{Batch, KeyspaceEventsConfig, Kind, Recipients, Request};

use super::broker::Broker;
use super::routes::ClusterNodes;

/// The approximate size of a batch of events. The broker never splits a batch.
const BATCH_BYTES: usize = 64 << 10;

/// Decides whether a replica publishes the keyspace events of the entries that it applies.
#[derive(Default)]
pub(crate) struct KeyEventPublisher {
    /// The last Raft term in which this replica was leader since the process started.
    led_term: Option<Term>,
    /// The term of the last entry applied of the group's own log; unknown after a snapshot.
    applied_term: Option<Term>,
}

impl KeyEventPublisher {
    pub(crate) const fn state_replaced(&mut self) {
        self.applied_term = None;
    }

    /// Records that the replica leads `term`. This is always called before any entry of that term is durable.
    pub(crate) const fn record_leadership(&mut self, term: Term) {
        self.led_term = Some(term);
    }

    /// Sets whether `machine` records keyspace events for the next entry. `term` is that entry's term, or `None` if it
    /// comes from a secondary lane.
    #[inline]
    pub(crate) fn set_event_recording(
        &mut self,
        machine: &mut Machine,
        broker: &Broker,
        term: Option<Term>,
    ) {
        let (Self { led_term, applied_term }, setting) = (self, &broker.notifications);
        *applied_term = term.or(*applied_term);
        let classes =
            if setting.has_class(b'K') || setting.has_class(b'E') { setting.classes } else { 0 };
        let is_own_term = led_term.is_some() && led_term == applied_term;
        machine.set_notification_classes(is_own_term.then_some(classes));
    }
}

impl Broker {
    pub(crate) fn submit_events(
        &mut self,
        nodes: ClusterNodes<'_>,
        now: Time,
        events: &[PubSubEvent],
    ) {
        let setting = self.notifications;
        let audience = |event: &PubSubEvent| match event {
            PubSubEvent::Keyspace { .. } if !setting.to_all_nodes => Recipients::Node,
            _ => Recipients::Cluster,
        };
        let mut batch = Batch::default();
        for (at, event) in events.iter().enumerate() {
            push_event(event, &setting, &mut batch);
            let next = events.get(at + 1).filter(|next| !is_long_message(next));
            if batch.size() >= BATCH_BYTES || next.map(audience) != Some(audience(event)) {
                self.submit_to(nodes, now, None, audience(event), std::mem::take(&mut batch));
            }
        }
        if events.iter().any(|event| matches!(event, PubSubEvent::Message { .. })) {
            self.track_script_batch(now);
        }
    }
}

/// Whether an event's message travels in chunks, and so needs a batch of its own.
const fn is_long_message(event: &PubSubEvent) -> bool {
    matches!(event, PubSubEvent::Message { message, .. } if message.len() > VALUE_MAX)
}

fn push_event(event: &PubSubEvent, setting: &KeyspaceEventsConfig, batch: &mut Batch) {
    match event {
        PubSubEvent::Keyspace { name, database, key } => {
            let (name, key) = (name.as_bytes(), &key[..]);
            let forms = [(b'K', "keyspace", key, name), (b'E', "keyevent", name, key)];
            for (letter, prefix, subject, message) in forms {
                if setting.has_class(letter) {
                    let channel =
                        [format!("__{prefix}@{database}__:").as_bytes(), subject].concat();
                    batch.push(Request::Publish(Kind::Channel, &channel, message));
                }
            }
        }
        PubSubEvent::Message { is_sharded, channel, message } => {
            let kind = if *is_sharded { Kind::Shard } else { Kind::Channel };
            batch.push(Request::Publish(kind, channel, message));
        }
        PubSubEvent::QueueOverflow => batch.push(Request::MessagesLost(Micros(0))),
    }
}
