//! The commands of streams and their consumer groups.

use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use super::decode::Decode;
use super::request::{Request, headed, read, write};
use super::stream_values::{Claimed, Entry, EntryId, GroupInfo, Pending};
use crate::api::reply::Reply;

/// The key of a stream: entries in the order of their IDs.
#[derive(Clone, Copy, Debug)]
pub struct Stream<'a>(pub &'a [u8]);

/// A consumer group. It gives each entry to one of its consumers, and keeps it *pending* until it is acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerGroup<'a> {
    key: &'a [u8],
    name: &'a [u8],
}

/// A consumer in a group. It is created when it is first used.
#[derive(Clone, Copy, Debug)]
pub struct Consumer<'a> {
    group: ConsumerGroup<'a>,
    name: &'a [u8],
}

impl<'a> Stream<'a> {
    /// Appends an entry, and returns its ID (`XADD`).
    pub fn append(
        self,
        fields: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Request<'a, EntryId> {
        let request = write("XADD", self.0).bytes("*");
        fields
            .into_iter()
            .fold(request, |request, (field, value)| request.bytes(field).bytes(value))
    }

    /// Removes entries, and returns how many existed (`XDEL`).
    pub fn remove(self, ids: impl IntoIterator<Item = EntryId>) -> Request<'a, u64> {
        ids.into_iter().fold(write("XDEL", self.0), Request::number)
    }

    /// Keeps the newest `length` entries, and returns how many it removed (`XTRIM`).
    pub fn trim(self, length: u64) -> Request<'a, u64> {
        write("XTRIM", self.0).bytes("MAXLEN").number(length)
    }

    /// Removes the entries that all groups have read and acknowledged, and returns how many (`XTRIM … ACKED`).
    pub fn trim_acknowledged(self) -> Request<'a, u64> {
        self.trim(0).bytes("ACKED")
    }

    /// The first `count` entries in a range of IDs (`XRANGE`).
    pub fn range(self, ids: impl RangeBounds<EntryId>, count: u32) -> Request<'a, Vec<Entry>> {
        read("XRANGE", self.0).all(bounds(&ids)).bytes("COUNT").number(count)
    }

    /// Up to `count` entries after an ID, or all if 0, waiting up to `timeout` for the first (`XREAD`).
    pub fn read_within(
        self,
        after: EntryId,
        count: u32,
        timeout: Duration,
    ) -> Request<'a, Vec<Entry>> {
        of_stream(headed(["XREAD"], self.0).blocking(timeout), self.0, count).number(after)
    }

    /// The number of entries (`XLEN`).
    pub fn len(self) -> Request<'a, u64> {
        read("XLEN", self.0)
    }

    /// Its consumer groups; fails if there is no such stream (`XINFO GROUPS`).
    pub fn groups(self) -> Request<'a, Vec<GroupInfo>> {
        headed(["XINFO", "GROUPS"], self.0).bytes(self.0).only_reading()
    }

    /// Names one of its consumer groups.
    pub const fn group(self, name: &'a [u8]) -> ConsumerGroup<'a> {
        ConsumerGroup { key: self.0, name }
    }
}

impl<'a> ConsumerGroup<'a> {
    /// Creates the group, and the stream if necessary; fails if the group exists. It reads after this ID, or without one
    /// after the stream's last (`XGROUP CREATE`).
    pub fn create(self, after: Option<EntryId>) -> Request<'a, ()> {
        self.manage("CREATE").bytes(position(after)).bytes("MKSTREAM")
    }

    /// Has it read after this ID, or without one after the stream's last (`XGROUP SETID`).
    pub fn seek(self, after: Option<EntryId>) -> Request<'a, ()> {
        self.manage("SETID").bytes(position(after))
    }

    /// Removes the group, and returns whether it existed (`XGROUP DESTROY`).
    pub fn destroy(self) -> Request<'a, bool> {
        self.manage("DESTROY")
    }

    /// Marks entries as done, and returns how many were pending (`XACK`).
    pub fn acknowledge(self, ids: impl IntoIterator<Item = EntryId>) -> Request<'a, u64> {
        ids.into_iter().fold(write("XACK", self.key).bytes(self.name), Request::number)
    }

    /// Lets any consumer claim pending entries at once, and returns how many (`XNACK … FAIL`).
    pub fn release(self, ids: impl IntoIterator<Item = EntryId>) -> Request<'a, u64> {
        let ids: Vec<_> = ids.into_iter().map(|id| id.to_string()).collect();
        write("XNACK", self.key).bytes(self.name).all(["FAIL", "IDS"]).number(ids.len()).all(ids)
    }

    /// The first `count` pending entries in a range of IDs (`XPENDING`).
    pub fn pending(self, ids: impl RangeBounds<EntryId>, count: u32) -> Request<'a, Vec<Pending>> {
        read("XPENDING", self.key).bytes(self.name).all(bounds(&ids)).number(count)
    }

    /// Names one of its consumers.
    pub const fn consumer(self, name: &'a [u8]) -> Consumer<'a> {
        Consumer { group: self, name }
    }

    fn manage<T: Decode>(self, subcommand: &str) -> Request<'a, T> {
        headed(["XGROUP", subcommand], self.key).all([self.key, self.name])
    }
}

impl<'a> Consumer<'a> {
    /// Takes up to `count` entries that are new to the group, or all if 0 (`XREADGROUP`).
    pub fn read(self, count: u32) -> Request<'a, Vec<Entry>> {
        of_stream(self.reading(), self.group.key, count).bytes(">")
    }

    /// The same, waiting up to `timeout` for the first.
    pub fn read_within(self, count: u32, timeout: Duration) -> Request<'a, Vec<Entry>> {
        of_stream(self.reading().blocking(timeout), self.group.key, count).bytes(">")
    }

    /// Delivers its own pending entries after an ID again: up to `count`, or all if 0 (`XREADGROUP`).
    pub fn read_pending(self, after: EntryId, count: u32) -> Request<'a, Vec<Entry>> {
        of_stream(self.reading(), self.group.key, count).number(after)
    }

    /// Takes over those of these pending entries that have been idle for so long (`XCLAIM`).
    pub fn claim(
        self,
        idle: Duration,
        ids: impl IntoIterator<Item = EntryId>,
    ) -> Request<'a, Vec<Entry>> {
        ids.into_iter().fold(self.claiming("XCLAIM", idle), Request::number)
    }

    /// Takes over up to `count` pending entries, from an ID on, that have been idle for so long (`XAUTOCLAIM`).
    pub fn claim_idle(self, idle: Duration, from: EntryId, count: u32) -> Request<'a, Claimed> {
        self.claiming("XAUTOCLAIM", idle).number(from).bytes("COUNT").number(count)
    }

    /// Removes the consumer, and returns how many entries thereby stop being pending (`XGROUP DELCONSUMER`).
    pub fn remove(self) -> Request<'a, u64> {
        self.group.manage("DELCONSUMER").bytes(self.name)
    }

    fn reading(self) -> Request<'a, Vec<Entry>> {
        headed(["XREADGROUP", "GROUP"], self.group.key).all([self.group.name, self.name])
    }

    fn claiming<T: Decode>(self, name: &str, idle: Duration) -> Request<'a, T> {
        let millis = i64::try_from(idle.as_millis()).unwrap_or(i64::MAX);
        write(name, self.group.key).all([self.group.name, self.name]).number(millis)
    }
}

/// Adds all that a read of one stream has before its ID.
fn of_stream<'a>(
    request: Request<'a, Vec<Entry>>,
    key: &[u8],
    count: u32,
) -> Request<'a, Vec<Entry>> {
    let decode = |reply| match reply {
        Reply::Map(mut streams) => Vec::decode(streams.pop()?.1),
        other => Vec::decode(other),
    };
    request.bytes("COUNT").number(count).bytes("STREAMS").bytes(key).decoded_by(decode)
}

fn bounds(ids: &impl RangeBounds<EntryId>) -> [String; 2] {
    [(ids.start_bound(), "-"), (ids.end_bound(), "+")].map(|(bound, open)| match bound {
        Bound::Included(id) => id.to_string(),
        Bound::Excluded(id) => format!("({id}"),
        Bound::Unbounded => open.to_owned(),
    })
}

fn position(after: Option<EntryId>) -> String {
    after.map_or_else(|| "$".to_owned(), |id| id.to_string())
}
