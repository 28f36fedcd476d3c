//! Blocked readers of feeds: `FEED READ … BLOCK` (`schema/feeds.md`).
//!
//! A wait in a group is replicated, and so is the reply that ends it. So the readers wait here, and the gateway holds one
//! wait for each feed. That wait's reply has the new revisions, from which each reader gets those under its own prefix.
//!
//! ```text
//! readers with equal requests ─▶ one read ── revisions, or an error ──▶ their reply
//!                                 ▲    │ nothing                          ▲ events under their prefix, or a timeout
//!    the wait fails, or its reply │    ▼                                  │
//!    lacks their cursor           └─ parked at the feed's wait ───────────┘
//! ```
//!
//! Every reader begins with a read that is sent after its command has arrived, and no revision is cached. So its reply is
//! linearizable. Only reads give errors: a wait that fails costs time and nothing else.
//!
//! The command stays in its connection's input, and is executed again to take its reply. That checks its user's rights anew.

mod cohort;
mod page;
mod readers;
mod wait;

pub(crate) use cohort::{FeedQuery, Prefix};
pub(crate) use page::empty_page;
pub(crate) use readers::FeedReaders;
