//! Feeds, and the stream of their revisions (`schema/feeds.md`).

use std::collections::VecDeque;
use std::time::Duration;

use super::decode::Decode;
use super::feed_values::{Cursor, Listing, Revision};
use super::request::{Request, RequestError, request_from_words};
use crate::api::answer::{At, ClientError};
use crate::api::outcome::Doubt;

/// The timeout of one wait. A watch then begins another.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The reply to a read: the next cursor, and the revisions up to it.
type Page = (Cursor, Vec<Revision>);

/// The changes to the keys that begin with this prefix, which must contain a `{tag}`.
///
/// ```no_run
/// # mod sunstar { pub use sunstar_client as client; }
/// use sunstar::client::collections::Feed;
/// use sunstar::client::{Options, blocking::Client};
///
/// let mut client = Client::connect(&["127.0.0.1:7400"], Options::default())?;
/// let feed = Feed(b"{config}/");
/// client.run(feed.create())?;
/// let listing = client.run(feed.list())?.value;
/// let mut watch = feed.watch(listing.cursor);
/// println!("{:?}", client.next_revision(&mut watch)?.changes);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Feed<'a>(pub &'a [u8]);

/// A stream of revisions, which a client's `next_revision` returns once each and in order.
///
/// A watch is only a position. It belongs to no connection, and is still valid after an error.
#[derive(Clone, Debug)]
pub struct Watch {
    prefix: Vec<u8>,
    /// The revisions that were read but not returned yet. `cursor` lies after them.
    unreturned: VecDeque<Revision>,
    cursor: Cursor,
    /// Whether the last read has found nothing. Only then does the next one wait, which costs log entries.
    is_caught_up: bool,
}

/// Why a [`Watch`] cannot return its next revision.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The feed no longer has the changes after the cursor.
    #[error(
        "the feed lacks the changes after this cursor: list the keys again, and watch from there"
    )]
    Gap,
    /// No feed covers the prefix.
    #[error("no feed covers this prefix: create it")]
    NoFeed,
    /// The nodes no longer accept the client, for example because its user was deleted.
    #[error("the cluster refuses this client: {0}")]
    Refused(String),
    /// A request has failed for another reason than an outage.
    #[error(transparent)]
    Request(RequestError),
}

impl<'a> Feed<'a> {
    /// Starts keeping the changes, unless the feed exists.
    pub fn create(self) -> Request<'a, ()> {
        self.request("CREATE")
    }

    /// Like [`create`](Self::create), and sets the size of the history.
    pub fn create_with_max_bytes(self, bytes: u64) -> Request<'a, ()> {
        self.create().arg("MAXBYTES").number_arg(bytes)
    }

    /// Removes the feed but not its keys, and returns whether it existed.
    pub fn remove(self) -> Request<'a, bool> {
        self.request("DROP")
    }

    /// Lists the keys and their values. The prefix may be longer than the one that was created.
    pub fn list(self) -> Request<'a, Listing> {
        self.request("LIST").read_only()
    }

    /// Returns the stream of the revisions after `cursor`. The prefix may be longer than the one that was created.
    pub fn watch(self, cursor: Cursor) -> Watch {
        Watch { prefix: self.0.to_vec(), unreturned: VecDeque::new(), cursor, is_caught_up: false }
    }

    fn request<T: Decode>(self, subcommand: &str) -> Request<'a, T> {
        request_from_words(["FEED", subcommand], self.0).arg(self.0)
    }
}

impl Watch {
    pub(crate) fn take_revision(&mut self) -> Option<Revision> {
        self.unreturned.pop_front()
    }

    pub(crate) fn request(&self) -> Request<'_, Page> {
        let read = Feed(&self.prefix).request("READ").number_arg(self.cursor);
        if self.is_caught_up { read.block_option_arg(WAIT_TIMEOUT) } else { read.read_only() }
    }

    /// Handles the outcome of [`Self::request`]. Reading changes nothing, so an unknown outcome is retried like an outage.
    /// `refusal` is why the nodes refuse the client's connections, which looks like an outage but does not end.
    pub(crate) fn handle_outcome(
        &mut self,
        outcome: Result<At<Page>, RequestError>,
        refusal: Option<String>,
    ) -> Result<(), WatchError> {
        self.is_caught_up = false;
        match outcome {
            Ok(At { value: (cursor, revisions), .. }) => {
                (self.cursor, self.is_caught_up) = (cursor, revisions.is_empty());
                self.unreturned.extend(revisions);
                return Ok(());
            }
            Err(RequestError::Client(ClientError::Rejected(reason))) if reason.is_outage() => {}
            Err(RequestError::Client(ClientError::Unknown(doubt))) if doubt != Doubt::Closed => {}
            // A restore has ended the wait. The next request waits for the restore.
            Err(RequestError::Failed(text)) if text.starts_with("LOADING ") => {}
            Err(error) => return Err(error.into()),
        }
        refusal.map(WatchError::Refused).map_or(Ok(()), Err)
    }
}

impl From<RequestError> for WatchError {
    fn from(error: RequestError) -> Self {
        match &error {
            RequestError::Failed(text) if text.starts_with("GAP ") => Self::Gap,
            RequestError::Failed(text) if text.starts_with("NOFEED ") => Self::NoFeed,
            _ => Self::Request(error),
        }
    }
}
