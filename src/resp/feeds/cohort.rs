//! Readers whose requests are equal, and who therefore share their reads and their reply.

use std::rc::{Rc, Weak};

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, Time};
use sunstar_client::collections::Cursor;

use super::page::empty_page;
use crate::connection::{FeedReader, SharedReply};
use crate::context::Context;
use crate::protocol::{CallResult, Failure};

/// A prefix of the keys in one database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Prefix {
    pub(crate) database: u8,
    pub(crate) bytes: Vec<u8>,
}

/// The arguments of a `FEED READ` other than its timeout.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeedQuery {
    pub(crate) prefix: Prefix,
    /// Begins as the client's cursor, and passes the revisions that have no event under the prefix.
    pub(crate) cursor: Cursor,
    pub(crate) count: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Cohort {
    pub(super) query: FeedQuery,
    /// The connections own the readers, so one that is closed or unblocked need not be looked for here.
    pub(super) readers: Vec<Weak<FeedReader>>,
}

impl Prefix {
    pub(crate) fn slot(&self) -> Slot {
        Slot::of_key(&self.bytes)
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.database == other.database && other.bytes.starts_with(&self.bytes)
    }

    /// Encodes the call `FEED subcommand prefix rest…`.
    pub(super) fn call(&self, subcommand: &[u8], rest: &[&str]) -> Vec<u8> {
        let call = [call_of([b"FEED", subcommand, &self.bytes]), call_of(rest)].concat();
        Scope::of(self.database).around(&call)
    }
}

impl FeedQuery {
    pub(super) fn call(&self) -> Vec<u8> {
        let cursor = self.cursor.to_string();
        match self.count {
            Some(count) => self.prefix.call(b"READ", &[&cursor, "COUNT", &count.to_string()]),
            None => self.prefix.call(b"READ", &[&cursor]),
        }
    }
}

impl Cohort {
    pub(super) fn fail(self, cx: &mut Context, failure: Failure) {
        self.answer(cx, &SharedReply::new(Err(failure)));
    }

    pub(super) fn answer(self, cx: &mut Context, reply: &Rc<SharedReply>) {
        for reader in self.readers.iter().filter_map(Weak::upgrade) {
            wake(cx, &reader, reply.clone());
        }
    }

    /// Answers the readers that have timed out, and returns the earliest deadline of the others. `None` if none is left.
    pub(super) fn expire(&mut self, cx: &mut Context) -> Option<Time> {
        let cursor = self.query.cursor;
        self.expire_with(cx, &|| Ok(empty_page(cursor).into()))
    }

    /// Like [`Self::expire`], with another reply.
    pub(super) fn expire_with(
        &mut self,
        cx: &mut Context,
        outcome: &dyn Fn() -> CallResult,
    ) -> Option<Time> {
        let mut earliest = None;
        self.readers.retain(|reader| {
            let Some(reader) = reader.upgrade() else { return false };
            if reader.deadline <= cx.now {
                wake(cx, &reader, SharedReply::new(outcome()));
                return false;
            }
            // A blocked client is closed if its input has ended. Its socket is read to notice that, and may need a spool.
            if !reader.has_blocked.replace(true)
                && let Some(state) = cx.connections.get(reader.connection)
                && (state.input.has_ended || state.input.is_paused || cx.can_spool(state))
            {
                cx.outbox.runnable.push_back(reader.connection);
            }
            earliest = Some(reader.deadline.min(earliest.unwrap_or(reader.deadline)));
            true
        });
        earliest
    }
}

fn wake(cx: &mut Context, reader: &FeedReader, reply: Rc<SharedReply>) {
    reader.reply.set(reply).expect("a reader leaves its cohort with its reply");
    cx.outbox.runnable.push_back(reader.connection);
}
