//! Publishes the keyspace events, and the scripts' `PUBLISH` messages, that applying log entries produces.
//!
//! Every replica applies each entry, and again after a restart. To avoid duplicates, only the process that was leader
//! in the entry's term publishes, even if it has since stepped down. In a group with several Raft logs, the term of the
//! last entry of its first log decides.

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
    last_term_as_leader: Option<Term>,
    /// The term of the last applied entry, not counting a multi-leader group's extra logs. `None` after a snapshot.
    applied_term: Option<Term>,
}

impl KeyEventPublisher {
    pub(crate) const fn on_state_machine_replaced(&mut self) {
        self.applied_term = None;
    }

    /// Records that the replica leads `term`. This is always called before any entry of that term is durable.
    pub(crate) const fn record_leadership(&mut self, term: Term) {
        self.last_term_as_leader = Some(term);
    }

    /// Enables keyspace events for the next entry only if this replica was the leader in that entry's `term`. `term` is
    /// `None` for entries from a multi-leader group's extra logs; the previous term then applies.
    #[inline]
    pub(crate) fn set_event_recording(
        &mut self,
        machine: &mut Machine,
        broker: &Broker,
        term: Option<Term>,
    ) {
        let (Self { last_term_as_leader, applied_term }, setting) = (self, &broker.events_config);
        *applied_term = term.or(*applied_term);
        let classes =
            if setting.has_class(b'K') || setting.has_class(b'E') { setting.classes } else { 0 };
        let is_own_term = last_term_as_leader.is_some() && last_term_as_leader == applied_term;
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
        let setting = self.events_config;
        let audience = |event: &PubSubEvent| match event {
            PubSubEvent::Keyspace { .. } if !setting.to_all_nodes => Recipients::LocalNode,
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
    }
}

/// Whether an event's message travels in pieces, and so needs a batch of its own.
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
