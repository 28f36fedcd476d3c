//! The commands of streams and their consumer groups.

use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use super::decode::Decode;
use super::request::{Request, read_request, request_from_words, write_request};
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
        let request = write_request("XADD", self.0).arg("*");
        fields.into_iter().fold(request, |request, (field, value)| request.arg(field).arg(value))
    }

    /// Removes entries, and returns how many existed (`XDEL`).
    pub fn remove(self, ids: impl IntoIterator<Item = EntryId>) -> Request<'a, u64> {
        ids.into_iter().fold(write_request("XDEL", self.0), Request::number_arg)
    }

    /// Keeps the newest `length` entries, and returns how many it removed (`XTRIM`).
    pub fn trim(self, length: u64) -> Request<'a, u64> {
        write_request("XTRIM", self.0).arg("MAXLEN").number_arg(length)
    }

    /// Removes the entries that all groups have read and acknowledged, and returns how many (`XTRIM … ACKED`).
    pub fn trim_acknowledged(self) -> Request<'a, u64> {
        self.trim(0).arg("ACKED")
    }

    /// The first `count` entries in a range of IDs (`XRANGE`).
    pub fn range(self, ids: impl RangeBounds<EntryId>, count: u32) -> Request<'a, Vec<Entry>> {
        read_request("XRANGE", self.0).args(id_bounds(&ids)).arg("COUNT").number_arg(count)
    }

    /// Up to `count` entries after an ID, or all if 0, waiting up to `timeout` for the first (`XREAD`).
    pub fn read_within(
        self,
        after: EntryId,
        count: u32,
        timeout: Duration,
    ) -> Request<'a, Vec<Entry>> {
        let request = request_from_words(["XREAD"], self.0).block_option_arg(timeout);
        with_stream_args(request, self.0, count).number_arg(after)
    }

    /// The number of entries (`XLEN`).
    pub fn len(self) -> Request<'a, u64> {
        read_request("XLEN", self.0)
    }

    /// Returns the stream's consumer groups; fails if the stream does not exist (`XINFO GROUPS`).
    pub fn groups(self) -> Request<'a, Vec<GroupInfo>> {
        request_from_words(["XINFO", "GROUPS"], self.0).arg(self.0).read_only()
    }

    /// Returns a handle to a consumer group of this stream.
    pub const fn group(self, name: &'a [u8]) -> ConsumerGroup<'a> {
        ConsumerGroup { key: self.0, name }
    }
}

impl<'a> ConsumerGroup<'a> {
    /// Creates the group, and the stream if necessary; fails if the group exists. Delivery starts after the ID `after`,
    /// or with `None` at the end of the stream (`XGROUP CREATE`).
    pub fn create(self, after: Option<EntryId>) -> Request<'a, ()> {
        self.xgroup("CREATE").arg(id_arg_or_dollar(after)).arg("MKSTREAM")
    }

    /// Sets the group's last delivered ID; `None` means the end of the stream (`XGROUP SETID`).
    pub fn seek(self, after: Option<EntryId>) -> Request<'a, ()> {
        self.xgroup("SETID").arg(id_arg_or_dollar(after))
    }

    /// Removes the group, and returns whether it existed (`XGROUP DESTROY`).
    pub fn destroy(self) -> Request<'a, bool> {
        self.xgroup("DESTROY")
    }

    /// Marks entries as done, and returns how many were pending (`XACK`).
    pub fn acknowledge(self, ids: impl IntoIterator<Item = EntryId>) -> Request<'a, u64> {
        ids.into_iter().fold(write_request("XACK", self.key).arg(self.name), Request::number_arg)
    }

    /// Lets any consumer claim pending entries at once, and returns how many (`XNACK … FAIL`).
    pub fn release(self, ids: impl IntoIterator<Item = EntryId>) -> Request<'a, u64> {
        let ids: Vec<_> = ids.into_iter().map(|id| id.to_string()).collect();
        let request = write_request("XNACK", self.key).arg(self.name);
        request.args(["FAIL", "IDS"]).number_arg(ids.len()).args(ids)
    }

    /// The first `count` pending entries in a range of IDs (`XPENDING`).
    pub fn pending(self, ids: impl RangeBounds<EntryId>, count: u32) -> Request<'a, Vec<Pending>> {
        read_request("XPENDING", self.key).arg(self.name).args(id_bounds(&ids)).number_arg(count)
    }

    /// Returns a handle to a consumer in this group.
    pub const fn consumer(self, name: &'a [u8]) -> Consumer<'a> {
        Consumer { group: self, name }
    }

    fn xgroup<T: Decode>(self, subcommand: &str) -> Request<'a, T> {
        request_from_words(["XGROUP", subcommand], self.key).args([self.key, self.name])
    }
}

impl<'a> Consumer<'a> {
    /// Takes up to `count` entries that are new to the group, or all if 0 (`XREADGROUP`).
    pub fn read(self, count: u32) -> Request<'a, Vec<Entry>> {
        with_stream_args(self.xreadgroup(), self.group.key, count).arg(">")
    }

    /// Reads up to `count` undelivered entries, or all if 0, waiting up to `timeout` for the first (`XREADGROUP`).
    pub fn read_within(self, count: u32, timeout: Duration) -> Request<'a, Vec<Entry>> {
        with_stream_args(self.xreadgroup().block_option_arg(timeout), self.group.key, count)
            .arg(">")
    }

    /// Redelivers this consumer's pending entries after an ID: up to `count`, or all if 0 (`XREADGROUP`).
    pub fn read_pending(self, after: EntryId, count: u32) -> Request<'a, Vec<Entry>> {
        with_stream_args(self.xreadgroup(), self.group.key, count).number_arg(after)
    }

    /// Claims the given pending entries if they have been idle for at least `idle` (`XCLAIM`).
    pub fn claim(
        self,
        idle: Duration,
        ids: impl IntoIterator<Item = EntryId>,
    ) -> Request<'a, Vec<Entry>> {
        ids.into_iter().fold(self.claim_request("XCLAIM", idle), Request::number_arg)
    }

    /// Claims up to `count` pending entries, starting at `from`, that were idle for at least `idle` (`XAUTOCLAIM`).
    pub fn claim_idle(self, idle: Duration, from: EntryId, count: u32) -> Request<'a, Claimed> {
        self.claim_request("XAUTOCLAIM", idle).number_arg(from).arg("COUNT").number_arg(count)
    }

    /// Removes the consumer, and returns how many entries thereby stop being pending (`XGROUP DELCONSUMER`).
    pub fn remove(self) -> Request<'a, u64> {
        self.group.xgroup("DELCONSUMER").arg(self.name)
    }

    fn xreadgroup(self) -> Request<'a, Vec<Entry>> {
        request_from_words(["XREADGROUP", "GROUP"], self.group.key)
            .args([self.group.name, self.name])
    }

    fn claim_request<T: Decode>(self, name: &str, idle: Duration) -> Request<'a, T> {
        let millis = i64::try_from(idle.as_millis()).unwrap_or(i64::MAX);
        write_request(name, self.group.key).args([self.group.name, self.name]).number_arg(millis)
    }
}

/// Appends `COUNT count STREAMS key` to a single-stream read and sets its decoder. The caller appends the ID.
fn with_stream_args<'a>(
    request: Request<'a, Vec<Entry>>,
    key: &[u8],
    count: u32,
) -> Request<'a, Vec<Entry>> {
    let decode = |reply| match reply {
        Reply::Map(mut streams) => Vec::decode(streams.pop()?.1),
        other => Vec::decode(other),
    };
    request.arg("COUNT").number_arg(count).arg("STREAMS").arg(key).with_decoder(decode)
}

fn id_bounds(ids: &impl RangeBounds<EntryId>) -> [String; 2] {
    [(ids.start_bound(), "-"), (ids.end_bound(), "+")].map(|(bound, open)| match bound {
        Bound::Included(id) => id.to_string(),
        Bound::Excluded(id) => format!("({id}"),
        Bound::Unbounded => open.to_owned(),
    })
}

fn id_arg_or_dollar(after: Option<EntryId>) -> String {
    after.map_or_else(|| "$".to_owned(), |id| id.to_string())
}
