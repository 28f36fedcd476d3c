//! Which keyspace events a command causes.
//!
//! Source: the events that Redis 7.2 sends for the same commands.

/// An event's class, as a letter of `notify-keyspace-events`, and its name.
pub type Label = (u8, &'static str);

/// How the keys that a command has changed become events.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// None: the command reads, or only runs others.
    Silent,
    /// This event for each key, then `del` if the key is gone.
    Edit(Label),
    /// The same, even if the first key exists and is unchanged.
    Always(Label),
    /// This event, or else `del` if the key is gone.
    Store(Label),
    /// The same for each time that a key is named.
    StoreEach(Label),
    /// Like `Store`, then `expire` or `persist` if the key's expiry has changed.
    StoreTimed(Label),
    /// Like `Store`, and the key counts as new even if it existed.
    Replace(Label),
    /// These two events.
    Both(Label, Label),
    /// The first like `Edit`, and the second as well unless the stream has grown.
    Append(Label, Label),
    /// Like `Edit`, with one event for the first change and one for the second.
    Transfer(Label, Label),
    /// An event for the old key and one for the new key.
    Rename(Label, Label),
    /// Those that the handler names, because they depend on the time. Then `del` if the key is gone.
    Named,
    /// One of the others, chosen by the arguments. These are as many as the arity demands.
    ByOptions(fn(&[&[u8]]) -> Event),
}

impl Event {
    /// That of a command with these arguments; never [`ByOptions`](Self::ByOptions).
    #[must_use]
    pub fn of(self, args: &[&[u8]]) -> Self {
        if let Self::ByOptions(choose) = self { choose(args) } else { self }
    }
}

macro_rules! classes {
    ($($class:ident $letter:literal)*) => {
        $(pub(crate) const fn $class(name: &'static str) -> Label {
            ($letter, name)
        })*
    };
}

classes! { generic b'g' string b'$' list b'l' set b's' hash b'h' sorted_set b'z' stream b't' }
