//! Side effects of key changes for the host to publish: keyspace events and client-side cache invalidations. They are
//! not part of the replicated state.

mod changes;
mod events;

pub use self::changes::KeyChangeLog;
pub(crate) use self::events::EventSavepoint;
pub use self::events::{
    DEL_EVENT, EventRecorder, EventType, KeyChange, NEW_KEY_EVENT, PubSubEvent,
};
