//! Clients of feeds, without I/O, and the check of what they have seen. The simulator and the nemesis carry their requests.
//!
//! | promise | check |
//! |---|---|
//! | all readers agree, and none has a hole | a number has one cursor and one list of events; a read has all between its cursors |
//! | a listing plus its events equals each later listing | the revisions are replayed on the listings |
//! | a change appears once, with the rest of its call | each write has a value of its own, and each event needs a cause |
//! | the order respects real time | a request that began after another had ended has no earlier place in the feed |
//! | `GAP` comes only where history can be gone, and always for another feed's cursor | [`Feed::revisions_kept_min`] |
//!
//! A revision that was trimmed before anybody read it excuses the writes that it may have held. Absent on purpose: eviction,
//! flushes and `FEED DROP`.

mod check;
mod client;
mod observation;
mod reply;
#[cfg(test)]
mod tests;

pub use check::{FeedSummary, FeedViolation};
pub use client::{FeedClient, FeedRole, OUTSIDE_KEYS};
pub use observation::Feed;
pub use reply::FeedReply;
