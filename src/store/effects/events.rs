//! Keyspace events and the messages of scripts, for the one replica that publishes them.
//!
//! No part of the state: it is the same whether or not they are recorded.

use std::collections::BTreeSet;
use std::rc::Rc;

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};

/// Bytes of events that may wait to be taken. Long messages may have [`LONG_VALUE_MAX`] more.
const BYTES_MAX: usize = 16 << 20;

/// What an event costs besides its key or message, about.
const OVERHEAD: usize = 64;

/// Something for subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A keyspace event.
    Key {
        /// As Redis calls it.
        name: &'static str,
        /// As clients number it.
        database: u8,
        /// The key.
        key: Vec<u8>,
    },
    /// A call of `PUBLISH` or `SPUBLISH`.
    Message {
        /// Which of the two.
        is_sharded: bool,
        /// The channel.
        channel: Vec<u8>,
        /// The message.
        message: Vec<u8>,
    },
    /// There were more than could be kept.
    Lost,
}

/// A keyspace event's class, as a letter of `notify-keyspace-events`, and its name.
pub type Label = (u8, &'static str);

/// A key was removed.
pub const DEL: Label = (b'g', "del");
/// A key was created.
pub const NEW: Label = (b'n', "new");

/// One change of a key.
pub struct Touch {
    /// As clients number it.
    pub database: u8,
    /// The key. Successive changes share it: `BITFIELD` names a long key once, and may change it thousands of times.
    pub key: Rc<[u8]>,
    /// Whether the change created it.
    pub is_new: bool,
    /// Whether the change removed it.
    pub is_gone: bool,
}

/// A bounded queue of events. It records nothing until [`Self::set_classes`] turns it on.
#[derive(Default)]
pub struct Recorder {
    /// Whether messages are recorded.
    is_on: bool,
    /// For each class that is recorded, the bit with its letter's code.
    classes: u128,
    /// While a command is observed: what it has changed.
    pub(crate) touches: Option<Vec<Touch>>,
    /// The databases and keys of streams that are gone while clients may wait on them. These are always recorded.
    pub(crate) lost_streams: BTreeSet<(u8, Vec<u8>)>,
    events: Vec<Event>,
    /// Their cost, including those that were lost.
    bytes: usize,
    /// The long messages among them, which that cost leaves out.
    long_bytes: usize,
}

/// How much was recorded at some moment.
#[derive(Clone, Copy)]
pub(crate) struct RecorderMark {
    events: usize,
    bytes: usize,
    long_bytes: usize,
}

impl Recorder {
    /// From now on records nothing, or messages and these classes of keyspace events: for each, the bit with the ASCII
    /// code of its letter.
    #[inline]
    pub fn set_classes(&mut self, classes: Option<u128>) {
        (self.is_on, self.classes) = (classes.is_some(), classes.unwrap_or(0));
    }

    /// What was recorded since the last time, in order.
    #[inline]
    pub fn take_events(&mut self) -> Vec<Event> {
        (self.bytes, self.long_bytes) = (0, 0);
        std::mem::take(&mut self.events)
    }

    /// The streams that were removed or replaced since the last time, in slots where clients may wait.
    #[inline]
    pub fn take_lost_streams(&mut self) -> BTreeSet<(u8, Vec<u8>)> {
        std::mem::take(&mut self.lost_streams)
    }

    /// From now on adds each change of a key to `touches`, or to nothing. Returns the list that was in use.
    pub const fn replace_touches(&mut self, touches: Option<Vec<Touch>>) -> Option<Vec<Touch>> {
        std::mem::replace(&mut self.touches, touches)
    }

    #[inline]
    pub(crate) const fn mark(&self) -> RecorderMark {
        RecorderMark { events: self.events.len(), bytes: self.bytes, long_bytes: self.long_bytes }
    }

    /// What was recorded since `mark` has not happened.
    pub(crate) fn truncate(&mut self, mark: RecorderMark) {
        self.events.truncate(mark.events);
        (self.bytes, self.long_bytes) = (mark.bytes, mark.long_bytes);
    }

    /// Moves what was recorded to the end of `events`. It goes on counting until the host takes it.
    #[inline]
    pub fn move_events(&mut self, events: &mut Vec<Event>) {
        events.append(&mut self.events);
    }

    /// Whether any class of keyspace events is recorded.
    #[inline]
    pub const fn wants_keys(&self) -> bool {
        self.classes != 0
    }

    /// Records a keyspace event, if its class is wanted.
    pub fn add_key(&mut self, (class, name): Label, database: u8, key: &[u8]) {
        if self.classes >> class & 1 == 1 && self.maybe_reserve(key.len()) {
            self.events.push(Event::Key { name, database, key: key.to_vec() });
        }
    }

    /// Records a published message, if recording is on.
    pub fn add_message(&mut self, is_sharded: bool, channel: &[u8], message: &[u8]) {
        if !self.is_on {
            return;
        }
        let is_apart =
            message.len() > VALUE_MAX && self.long_bytes + message.len() <= LONG_VALUE_MAX;
        let apart = if is_apart { message.len() } else { 0 };
        self.long_bytes += apart;
        if self.maybe_reserve(channel.len() + message.len() - apart) {
            self.events.push(Event::Message {
                is_sharded,
                channel: channel.to_vec(),
                message: message.to_vec(),
            });
        }
    }

    fn maybe_reserve(&mut self, size: usize) -> bool {
        self.bytes += size + OVERHEAD;
        if self.bytes > BYTES_MAX && self.events.last() != Some(&Event::Lost) {
            self.events.push(Event::Lost);
        }
        self.bytes <= BYTES_MAX
    }
}
