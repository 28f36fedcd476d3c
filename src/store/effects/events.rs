//! Collects keyspace notifications and the Pub/Sub messages sent by scripts, on the one replica that publishes them.
//!
//! Recording them does not affect the replicated state.

use std::collections::BTreeSet;
use std::rc::Rc;

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};

/// The memory limit for queued events. Long messages may use another [`LONG_VALUE_MAX`] bytes.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// The approximate memory overhead of an event, excluding its key or message.
const EVENT_OVERHEAD: usize = 64;

/// An event to publish to pub/sub subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PubSubEvent {
    /// A keyspace event.
    Keyspace {
        /// The event's name in Redis, such as `del`.
        name: &'static str,
        /// The key's database, by the number that clients use.
        database: u8,
        /// The key that the event concerns.
        key: Vec<u8>,
    },
    /// A call of `PUBLISH` or `SPUBLISH`.
    Message {
        /// Whether the message was sent with `SPUBLISH`.
        is_sharded: bool,
        /// The pub/sub channel that the message is published to.
        channel: Vec<u8>,
        /// The published payload.
        message: Vec<u8>,
    },
    /// Events were dropped because the queue was full.
    QueueOverflow,
}

/// A keyspace event's class, as a letter of `notify-keyspace-events`, and its name.
pub type EventType = (u8, &'static str);

/// The keyspace event for a removed key.
pub const DEL_EVENT: EventType = (b'g', "del");
/// The keyspace event for a newly created key.
pub const NEW_KEY_EVENT: EventType = (b'n', "new");

/// One change of a key.
pub struct KeyChange {
    /// The key's database, by the number that clients use.
    pub database: u8,
    /// The changed key. It is shared between changes, because one `BITFIELD` may change a long key thousands of times.
    pub key: Rc<[u8]>,
    /// Whether the change created the key.
    pub is_new: bool,
    /// Whether the change removed the key.
    pub is_removed: bool,
}

/// A bounded queue of keyspace events and pub/sub messages. Disabled until [`Self::set_class_mask`] turns it on.
#[derive(Default)]
pub struct EventRecorder {
    /// Whether published pub/sub messages are recorded.
    is_enabled: bool,
    /// A bit mask of the recorded event classes, indexed by the ASCII code of each class letter.
    class_mask: u128,
    /// The key changes made by the current command, if they are being collected.
    pub(crate) key_changes: Option<Vec<KeyChange>>,
    /// The database and key of each removed stream that clients may be blocked on. Recorded even when disabled.
    pub(crate) removed_streams: BTreeSet<(u8, Vec<u8>)>,
    events: Vec<PubSubEvent>,
    /// The memory estimate of the recorded events, including dropped ones.
    memory_bytes: usize,
    /// The size of the queued long messages, which `memory_bytes` excludes.
    long_message_bytes: usize,
}

#[derive(Clone, Copy)]
pub(crate) struct EventSavepoint {
    event_count: usize,
    memory_bytes: usize,
    long_message_bytes: usize,
}

impl EventRecorder {
    /// Enables recording of messages and of the event classes in the mask, whose bits are indexed by the ASCII code of
    /// the class letter. `None` disables recording.
    #[inline]
    pub fn set_class_mask(&mut self, classes: Option<u128>) {
        (self.is_enabled, self.class_mask) = (classes.is_some(), classes.unwrap_or(0));
    }

    /// Removes and returns the recorded keyspace events and pub/sub messages, in order.
    #[inline]
    pub fn take_events(&mut self) -> Vec<PubSubEvent> {
        (self.memory_bytes, self.long_message_bytes) = (0, 0);
        std::mem::take(&mut self.events)
    }

    /// Takes the streams that were removed or replaced in slots where clients may be blocked.
    #[inline]
    pub fn take_removed_streams(&mut self) -> BTreeSet<(u8, Vec<u8>)> {
        std::mem::take(&mut self.removed_streams)
    }

    /// Collects further key changes in `changes`, or stops collecting if it is `None`. Returns the previous list.
    pub const fn replace_key_changes(
        &mut self,
        changes: Option<Vec<KeyChange>>,
    ) -> Option<Vec<KeyChange>> {
        std::mem::replace(&mut self.key_changes, changes)
    }

    #[inline]
    pub(crate) const fn savepoint(&self) -> EventSavepoint {
        let Self { memory_bytes, long_message_bytes, .. } = *self;
        EventSavepoint { event_count: self.events.len(), memory_bytes, long_message_bytes }
    }

    /// Discards the events recorded since `savepoint`.
    pub(crate) fn truncate(&mut self, savepoint: EventSavepoint) {
        self.events.truncate(savepoint.event_count);
        (self.memory_bytes, self.long_message_bytes) =
            (savepoint.memory_bytes, savepoint.long_message_bytes);
    }

    /// Appends the recorded events to `events`. They still count towards the limit until `take_events` is called.
    #[inline]
    pub fn drain_events_into(&mut self, events: &mut Vec<PubSubEvent>) {
        events.append(&mut self.events);
    }

    /// Whether any class of keyspace events is recorded.
    #[inline]
    pub const fn records_key_events(&self) -> bool {
        self.class_mask != 0
    }

    /// Records a keyspace event, if its class is wanted.
    pub fn add_key_event(&mut self, (class, name): EventType, database: u8, key: &[u8]) {
        if self.class_mask >> class & 1 == 1 && self.try_reserve(key.len()) {
            self.events.push(PubSubEvent::Keyspace { name, database, key: key.to_vec() });
        }
    }

    /// Records a published message, if recording is on.
    pub fn add_message(&mut self, is_sharded: bool, channel: &[u8], message: &[u8]) {
        if !self.is_enabled {
            return;
        }
        let is_long =
            message.len() > VALUE_MAX && self.long_message_bytes + message.len() <= LONG_VALUE_MAX;
        let long_bytes = if is_long { message.len() } else { 0 };
        self.long_message_bytes += long_bytes;
        if self.try_reserve(channel.len() + message.len() - long_bytes) {
            let (channel, message) = (channel.to_vec(), message.to_vec());
            self.events.push(PubSubEvent::Message { is_sharded, channel, message });
        }
    }

    fn try_reserve(&mut self, size: usize) -> bool {
        self.memory_bytes += size + EVENT_OVERHEAD;
        if self.memory_bytes > QUEUE_BYTES_MAX
            && self.events.last() != Some(&PubSubEvent::QueueOverflow)
        {
            self.events.push(PubSubEvent::QueueOverflow);
        }
        self.memory_bytes <= QUEUE_BYTES_MAX
    }
}
