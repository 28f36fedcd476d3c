//! Publishes the keyspace events and the scripts' messages of applied entries.
//!
//! All replicas apply an entry, and again after a restart. Only the process that led the entry's term publishes its events,
//! even if it has stepped down since. The entries of further lanes go with the last entry of the group's own log.

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{Micros, Term, Time};
use sunstar_kv::{Event, Machine};
use sunstar_wire::pubsub::{Audience, Batch, Kind, Notifications, Request};

use super::broker::Broker;
use super::routes::Nodes;

/// Bytes of events that are submitted together, about. The broker never divides them.
const BATCH_BYTES: usize = 64 << 10;

/// Whether a replica publishes events.
#[derive(Default)]
pub(crate) struct Publisher {
    /// The last term that this process led.
    led: Option<Term>,
    /// The term of the last entry applied of the group's own log; unknown after a snapshot.
    applying: Option<Term>,
}

impl Publisher {
    pub(crate) const fn state_replaced(&mut self) {
        self.applying = None;
    }

    /// Records that the replica leads `term`. A leader has a turn, and so calls this, before any
    /// entry of its term is durable.
    pub(crate) const fn lead(&mut self, term: Term) {
        self.led = Some(term);
    }

    /// Tells `machine` whether to record the events of the next entry. `term` is the entry's, if it
    /// is of the group's own log.
    #[inline]
    pub(crate) fn prepare(&mut self, machine: &mut Machine, broker: &Broker, term: Option<Term>) {
        let (Self { led, applying }, setting) = (self, &broker.setting);
        *applying = term.or(*applying);
        let classes = if setting.has(b'K') || setting.has(b'E') { setting.letters } else { 0 };
        machine.record_events((led.is_some() && led == applying).then_some(classes));
    }
}

impl Broker {
    pub(crate) fn submit_events(&mut self, nodes: Nodes<'_>, now: Time, events: &[Event]) {
        let setting = self.setting;
        let audience = |event: &Event| match event {
            Event::Key { .. } if !setting.spread => Audience::Node,
            _ => Audience::Cluster,
        };
        let mut batch = Batch::default();
        for (at, event) in events.iter().enumerate() {
            push_event(event, &setting, &mut batch);
            let next = events.get(at + 1).filter(|next| !is_long(next));
            if batch.size() >= BATCH_BYTES || next.map(audience) != Some(audience(event)) {
                self.submit_to(nodes, now, None, audience(event), std::mem::take(&mut batch));
            }
        }
        if events.iter().any(|event| matches!(event, Event::Message { .. })) {
            self.note_scripted(now);
        }
    }
}

/// Whether an event's message travels in pieces, and so needs a batch of its own.
const fn is_long(event: &Event) -> bool {
    matches!(event, Event::Message { message, .. } if message.len() > VALUE_MAX)
}

fn push_event(event: &Event, setting: &Notifications, batch: &mut Batch) {
    match event {
        Event::Key { name, database, key } => {
            let (name, key) = (name.as_bytes(), &key[..]);
            for (letter, prefix, subject, message) in
                [(b'K', "keyspace", key, name), (b'E', "keyevent", name, key)]
            {
                if setting.has(letter) {
                    let channel =
                        [format!("__{prefix}@{database}__:").as_bytes(), subject].concat();
                    batch.push(Request::Publish(Kind::Channel, &channel, message));
                }
            }
        }
        Event::Message { is_sharded, channel, message } => {
            let kind = if *is_sharded { Kind::Shard } else { Kind::Channel };
            batch.push(Request::Publish(kind, channel, message));
        }
        Event::Lost => batch.push(Request::Lost(Micros(0))),
    }
}
