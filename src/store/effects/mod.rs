//! What changes of keys leave for the host to publish: keyspace events, and invalidations of clients' caches.
//! None of it is part of the replicated state.

mod changes;
mod events;

pub use self::changes::Changes;
pub(crate) use self::events::RecorderMark;
pub use self::events::{DEL, Event, Label, NEW, Recorder, Touch};
