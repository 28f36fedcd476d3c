//! Which keyspace events a command causes.
//!
//! Source: the events that Redis 7.2 sends for the same commands.

/// An event's class, as a letter of `notify-keyspace-events`, and its name.
pub type EventLabel = (u8, &'static str);

/// The rule that determines which keyspace notifications a command emits for the keys that it changed.
#[derive(Clone, Copy, Debug)]
pub enum KeyspaceEventRule {
    /// No event: the command only reads, or only runs other commands.
    NoEvent,
    /// Emits the given keyspace event for each changed key, followed by `del` if the key was removed.
    EmitPerChangedKey(EventLabel),
    /// Emits the same keyspace events as `EmitPerChangedKey`, even if the first key exists and is left unchanged.
    EmitEvenIfUnchanged(EventLabel),
    /// Emits the given keyspace event, or `del` instead if the key was removed.
    EmitOrDel(EventLabel),
    /// Emits the keyspace event (`del` if the key was removed) once for each occurrence of a key in the arguments.
    EmitPerArg(EventLabel),
    /// Emits the keyspace event (`del` if the key was removed), then `expire` or `persist` if the key's expiry changed.
    EmitThenTtlEvent(EventLabel),
    /// Emits the given keyspace event (`del` if the key was removed), and treats the key as new even if it existed.
    EmitAsNewKey(EventLabel),
    /// Emits the two given keyspace events in order, or `del` instead if the key was removed.
    TwoEvents(EventLabel, EventLabel),
    /// For `XADD`: emits the first event for the new entry, and the second if the stream was trimmed (did not grow).
    StreamAppend(EventLabel, EventLabel),
    /// Like `EmitPerChangedKey`, but emits the first event for the command's first key change, and the second event for its second.
    EmitForTwoKeys(EventLabel, EventLabel),
    /// Emits the first event for a renamed key's old name, and the second for its new name.
    Rename(EventLabel, EventLabel),
    /// The handler emits the events, as they depend on the current time (`HEXPIRE`). `del` follows if the key is gone.
    ChosenByHandler,
    /// A function that selects the event rule from the command's arguments. Their count satisfies the arity.
    ChosenByArguments(fn(&[&[u8]]) -> KeyspaceEventRule),
}

impl KeyspaceEventRule {
    /// Returns the keyspace notification rule that applies to `args`; never [`ChosenByArguments`](Self::ChosenByArguments).
    #[must_use]
    pub fn resolve(self, args: &[&[u8]]) -> Self {
        if let Self::ChosenByArguments(choose) = self { choose(args) } else { self }
    }
}

macro_rules! classes {
    ($($class:ident $letter:literal)*) => {
        $(pub(crate) const fn $class(name: &'static str) -> EventLabel {
            ($letter, name)
        })*
    };
}

classes! { generic b'g' string b'$' list b'l' set b's' hash b'h' sorted_set b'z' stream b't' }
