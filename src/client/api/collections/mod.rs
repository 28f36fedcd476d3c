//! Typed commands on hashes, lists, sets, sorted sets, streams, geo indexes, `HyperLogLog`s and [`Feed`]s.
//!
//! A handle such as [`List`] only names a key. Its methods build [`Request`]s, which every client executes with `run`:
//! writes exactly once, reads linearizably. An absent key counts as an empty collection.
//!
//! ```no_run
//! # mod sunstar { pub use sunstar_client as client; }
//! use sunstar::client::collections::SortedSet;
//! use sunstar::client::{Options, blocking::Client};
//!
//! let mut client = Client::connect(&["127.0.0.1:7400"], Options::default())?;
//! let scores = SortedSet(b"scores");
//! client.run(scores.insert([("ada", 31.0), ("bob", 17.5)]))?;
//! assert_eq!(client.run(scores.rank("ada"))?.value, Some(1));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod decode;
mod feed_values;
mod feeds;
mod handles;
mod request;
mod stream_values;
mod streams;
mod wait;

pub use feed_values::{Change, ChangeKind, Cursor, Listing, Revision};
pub use feeds::{Feed, Watch, WatchError};
pub use handles::{End, Field, Geo, Hash, HyperLogLog, List, Position, Scored, Set, SortedSet};
pub(crate) use request::RunningRequest;
pub use request::{Request, RequestError};
pub use stream_values::{Claimed, Entry, EntryId, GroupInfo, Pending};
pub use streams::{Consumer, ConsumerGroup, Stream};
pub(crate) use wait::parse_wait_renewal_delay;
