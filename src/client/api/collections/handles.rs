//! Key handles that build the commands for each collection type.

use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use super::decode::{Decode, decode_pop_reply, decode_scan_pairs};
use super::request::{Request, read_request, write_request};
use crate::api::reply::Reply;

/// A field of a hash with its value.
pub type Field = (Vec<u8>, Vec<u8>);

/// A member with its score or distance.
pub type Scored = (Vec<u8>, f64);

/// An end of a list or a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The left end, or the lowest score.
    Front,
    /// The right end, or the highest score.
    Back,
}

/// A place on the Earth.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Position {
    /// Degrees east, within ±180.
    pub longitude: f64,
    /// Degrees north, within ±85.05112878.
    pub latitude: f64,
}

/// The key of a hash: fields with values, in no order.
#[derive(Clone, Copy, Debug)]
pub struct Hash<'a>(pub &'a [u8]);

impl<'a> Hash<'a> {
    /// Sets fields, and returns how many are new (`HSET`).
    pub fn set(
        self,
        fields: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Request<'a, u64> {
        let request = write_request("HSET", self.0);
        fields.into_iter().fold(request, |request, (field, value)| request.arg(field).arg(value))
    }

    /// Sets a field unless it exists, and returns whether it did (`HSETNX`).
    pub fn set_if_absent(
        self,
        field: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Request<'a, bool> {
        write_request("HSETNX", self.0).arg(field).arg(value)
    }

    /// Adds to an integer field, and returns the sum (`HINCRBY`).
    pub fn increment(self, field: impl AsRef<[u8]>, delta: i64) -> Request<'a, i64> {
        write_request("HINCRBY", self.0).arg(field).number_arg(delta)
    }

    /// Removes fields, and returns how many existed (`HDEL`).
    pub fn remove(self, fields: impl IntoIterator<Item: AsRef<[u8]>>) -> Request<'a, u64> {
        write_request("HDEL", self.0).args(fields)
    }

    /// The value of a field (`HGET`).
    pub fn get(self, field: impl AsRef<[u8]>) -> Request<'a, Option<Vec<u8>>> {
        read_request("HGET", self.0).arg(field)
    }

    /// The value of each field (`HMGET`).
    pub fn get_many(
        self,
        fields: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Request<'a, Vec<Option<Vec<u8>>>> {
        read_request("HMGET", self.0).args(fields)
    }

    /// Whether a field exists (`HEXISTS`).
    pub fn contains(self, field: impl AsRef<[u8]>) -> Request<'a, bool> {
        read_request("HEXISTS", self.0).arg(field)
    }

    /// All fields with their values (`HGETALL`).
    pub fn entries(self) -> Request<'a, Vec<Field>> {
        read_request("HGETALL", self.0)
    }

    /// The number of fields (`HLEN`).
    pub fn len(self) -> Request<'a, u64> {
        read_request("HLEN", self.0)
    }

    /// Returns the next cursor and about `count` hash fields (`HSCAN`). A scan begins and ends with cursor 0.
    pub fn scan(self, cursor: u64, count: u32) -> Request<'a, (u64, Vec<Field>)> {
        scan("HSCAN", self.0, cursor, count).with_decoder(decode_scan_pairs)
    }
}

/// The key of a list. Indexes count from 0 at the front, or from -1 at the back.
#[derive(Clone, Copy, Debug)]
pub struct List<'a>(pub &'a [u8]);

impl<'a> List<'a> {
    /// Pushes elements one by one, and returns the new length (`LPUSH`, `RPUSH`).
    pub fn push(
        self,
        end: End,
        elements: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Request<'a, u64> {
        write_request(end.keyword("LPUSH", "RPUSH"), self.0).args(elements)
    }

    /// Pops up to `count` elements (`LPOP`, `RPOP`).
    pub fn pop(self, end: End, count: u32) -> Request<'a, Vec<Vec<u8>>> {
        write_request(end.keyword("LPOP", "RPOP"), self.0).number_arg(count)
    }

    /// Pops an element, waiting up to `timeout` for one (`BLPOP`, `BRPOP`).
    pub fn pop_within(self, end: End, timeout: Duration) -> Request<'a, Option<Vec<u8>>> {
        let name = end.keyword("BLPOP", "BRPOP");
        write_request(name, self.0).timeout_arg(timeout).with_decoder(decode_pop_reply)
    }

    /// Moves an element to a list of the same slot, and returns it (`LMOVE`).
    pub fn move_to(self, from: End, target: Self, to: End) -> Request<'a, Option<Vec<u8>>> {
        let ends = [from, to].map(|end| end.keyword("LEFT", "RIGHT"));
        write_request("LMOVE", self.0).arg(target.0).args(ends)
    }

    /// Moves an element to a list in the same slot, waiting up to `timeout` for one (`BLMOVE`).
    pub fn move_within(
        self,
        from: End,
        target: Self,
        to: End,
        timeout: Duration,
    ) -> Request<'a, Option<Vec<u8>>> {
        let ends = [from, to].map(|end| end.keyword("LEFT", "RIGHT"));
        write_request("BLMOVE", self.0).arg(target.0).args(ends).timeout_arg(timeout)
    }

    /// Replaces an element; fails if there is none (`LSET`).
    pub fn set(self, index: i64, element: impl AsRef<[u8]>) -> Request<'a, ()> {
        write_request("LSET", self.0).number_arg(index).arg(element)
    }

    /// Removes the first `count` equal elements, the last if negative, all if 0, and returns how many (`LREM`).
    pub fn remove(self, element: impl AsRef<[u8]>, count: i64) -> Request<'a, u64> {
        write_request("LREM", self.0).number_arg(count).arg(element)
    }

    /// Keeps only the elements from `start` to `stop`, inclusive (`LTRIM`).
    pub fn trim(self, start: i64, stop: i64) -> Request<'a, ()> {
        write_request("LTRIM", self.0).number_arg(start).number_arg(stop)
    }

    /// The element at an index (`LINDEX`).
    pub fn get(self, index: i64) -> Request<'a, Option<Vec<u8>>> {
        read_request("LINDEX", self.0).number_arg(index)
    }

    /// The index of the first equal element (`LPOS`).
    pub fn position(self, element: impl AsRef<[u8]>) -> Request<'a, Option<u64>> {
        read_request("LPOS", self.0).arg(element)
    }

    /// The elements from `start` to `stop`, inclusive (`LRANGE`).
    pub fn range(self, start: i64, stop: i64) -> Request<'a, Vec<Vec<u8>>> {
        read_request("LRANGE", self.0).number_arg(start).number_arg(stop)
    }

    /// The number of elements (`LLEN`).
    pub fn len(self) -> Request<'a, u64> {
        read_request("LLEN", self.0)
    }
}

/// The key of a set: distinct members in no order. Sets in one command must share a slot.
#[derive(Clone, Copy, Debug)]
pub struct Set<'a>(pub &'a [u8]);

impl<'a> Set<'a> {
    /// Adds members, and returns how many are new (`SADD`).
    pub fn insert(self, members: impl IntoIterator<Item: AsRef<[u8]>>) -> Request<'a, u64> {
        write_request("SADD", self.0).args(members)
    }

    /// Removes members, and returns how many existed (`SREM`).
    pub fn remove(self, members: impl IntoIterator<Item: AsRef<[u8]>>) -> Request<'a, u64> {
        write_request("SREM", self.0).args(members)
    }

    /// Pops up to `count` random members (`SPOP`).
    pub fn pop(self, count: u32) -> Request<'a, Vec<Vec<u8>>> {
        write_request("SPOP", self.0).number_arg(count)
    }

    /// Moves a member to another set, and returns whether it existed (`SMOVE`).
    pub fn move_to(self, target: Self, member: impl AsRef<[u8]>) -> Request<'a, bool> {
        write_request("SMOVE", self.0).arg(target.0).arg(member)
    }

    /// Whether a member exists (`SISMEMBER`).
    pub fn contains(self, member: impl AsRef<[u8]>) -> Request<'a, bool> {
        read_request("SISMEMBER", self.0).arg(member)
    }

    /// All members (`SMEMBERS`).
    pub fn members(self) -> Request<'a, Vec<Vec<u8>>> {
        read_request("SMEMBERS", self.0)
    }

    /// The members of this set or any of the others (`SUNION`).
    pub fn union(self, others: &[Self]) -> Request<'a, Vec<Vec<u8>>> {
        read_request("SUNION", self.0).args(others.iter().map(|other| other.0))
    }

    /// Returns the members that are also in all of `others` (`SINTER`).
    pub fn intersection(self, others: &[Self]) -> Request<'a, Vec<Vec<u8>>> {
        read_request("SINTER", self.0).args(others.iter().map(|other| other.0))
    }

    /// Returns the members that are in none of `others` (`SDIFF`).
    pub fn difference(self, others: &[Self]) -> Request<'a, Vec<Vec<u8>>> {
        read_request("SDIFF", self.0).args(others.iter().map(|other| other.0))
    }

    /// The number of members (`SCARD`).
    pub fn len(self) -> Request<'a, u64> {
        read_request("SCARD", self.0)
    }

    /// The next cursor and about `count` entries. A scan begins and ends with cursor 0 (`SSCAN`).
    pub fn scan(self, cursor: u64, count: u32) -> Request<'a, (u64, Vec<Vec<u8>>)> {
        scan("SSCAN", self.0, cursor, count)
    }
}

/// The key of a sorted set: distinct members, ordered by score and then by their bytes.
#[derive(Clone, Copy, Debug)]
pub struct SortedSet<'a>(pub &'a [u8]);

impl<'a> SortedSet<'a> {
    /// Sets the scores of members, and returns how many are new (`ZADD`).
    pub fn insert(
        self,
        members: impl IntoIterator<Item = (impl AsRef<[u8]>, f64)>,
    ) -> Request<'a, u64> {
        members.into_iter().fold(write_request("ZADD", self.0), |request, (member, score)| {
            request.number_arg(score).arg(member)
        })
    }

    /// Adds to a score, and returns the sum (`ZINCRBY`).
    pub fn increment(self, member: impl AsRef<[u8]>, delta: f64) -> Request<'a, f64> {
        write_request("ZINCRBY", self.0).number_arg(delta).arg(member)
    }

    /// Removes members, and returns how many existed (`ZREM`).
    pub fn remove(self, members: impl IntoIterator<Item: AsRef<[u8]>>) -> Request<'a, u64> {
        write_request("ZREM", self.0).args(members)
    }

    /// Removes the members with these scores, and returns how many (`ZREMRANGEBYSCORE`).
    pub fn remove_by_score(self, scores: impl RangeBounds<f64>) -> Request<'a, u64> {
        write_request("ZREMRANGEBYSCORE", self.0).args(score_bounds(&scores))
    }

    /// Pops up to `count` members (`ZPOPMIN`, `ZPOPMAX`).
    pub fn pop(self, end: End, count: u32) -> Request<'a, Vec<Scored>> {
        write_request(end.keyword("ZPOPMIN", "ZPOPMAX"), self.0).number_arg(count)
    }

    /// Pops a member, waiting up to `timeout` for one (`BZPOPMIN`, `BZPOPMAX`).
    pub fn pop_within(self, end: End, timeout: Duration) -> Request<'a, Option<Scored>> {
        let name = end.keyword("BZPOPMIN", "BZPOPMAX");
        write_request(name, self.0).timeout_arg(timeout).with_decoder(decode_pop_reply)
    }

    /// The score of a member (`ZSCORE`).
    pub fn score(self, member: impl AsRef<[u8]>) -> Request<'a, Option<f64>> {
        read_request("ZSCORE", self.0).arg(member)
    }

    /// How many members come before this one (`ZRANK`).
    pub fn rank(self, member: impl AsRef<[u8]>) -> Request<'a, Option<u64>> {
        read_request("ZRANK", self.0).arg(member)
    }

    /// The members from index `start` to `stop`, inclusive, counted from `end`; -1 is the last (`ZRANGE`, `ZREVRANGE`).
    pub fn range(self, end: End, start: i64, stop: i64) -> Request<'a, Vec<Scored>> {
        let name = end.keyword("ZRANGE", "ZREVRANGE");
        read_request(name, self.0).number_arg(start).number_arg(stop).arg("WITHSCORES")
    }

    /// The first `count` members with these scores (`ZRANGEBYSCORE`).
    pub fn range_by_score(
        self,
        scores: impl RangeBounds<f64>,
        count: u32,
    ) -> Request<'a, Vec<Scored>> {
        let in_range = read_request("ZRANGEBYSCORE", self.0).args(score_bounds(&scores));
        in_range.args(["WITHSCORES", "LIMIT", "0"]).number_arg(count)
    }

    /// The number of members with these scores (`ZCOUNT`).
    pub fn count(self, scores: impl RangeBounds<f64>) -> Request<'a, u64> {
        read_request("ZCOUNT", self.0).args(score_bounds(&scores))
    }

    /// The number of members (`ZCARD`).
    pub fn len(self) -> Request<'a, u64> {
        read_request("ZCARD", self.0)
    }

    /// The next cursor and about `count` entries. A scan begins and ends with cursor 0 (`ZSCAN`).
    pub fn scan(self, cursor: u64, count: u32) -> Request<'a, (u64, Vec<Scored>)> {
        scan("ZSCAN", self.0, cursor, count).with_decoder(decode_scan_pairs)
    }
}

/// The key of a geo index: a [`SortedSet`] whose scores are positions. Distances are in metres.
#[derive(Clone, Copy, Debug)]
pub struct Geo<'a>(pub &'a [u8]);

impl<'a> Geo<'a> {
    /// Sets the positions of members, and returns how many are new (`GEOADD`).
    pub fn insert(
        self,
        members: impl IntoIterator<Item = (impl AsRef<[u8]>, Position)>,
    ) -> Request<'a, u64> {
        members.into_iter().fold(write_request("GEOADD", self.0), |request, (member, at)| {
            request.number_arg(at.longitude).number_arg(at.latitude).arg(member)
        })
    }

    /// The position of each member (`GEOPOS`).
    pub fn positions(
        self,
        members: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Request<'a, Vec<Option<Position>>> {
        read_request("GEOPOS", self.0).args(members)
    }

    /// The distance between two members, if both exist (`GEODIST`).
    pub fn distance(
        self,
        one: impl AsRef<[u8]>,
        other: impl AsRef<[u8]>,
    ) -> Request<'a, Option<f64>> {
        read_request("GEODIST", self.0).arg(one).arg(other)
    }

    /// The nearest `count` members within `radius`, with their distances (`GEORADIUS_RO`).
    pub fn nearest(self, centre: Position, radius: f64, count: u32) -> Request<'a, Vec<Scored>> {
        read_request("GEORADIUS_RO", self.0)
            .number_arg(centre.longitude)
            .number_arg(centre.latitude)
            .number_arg(radius)
            .args(["M", "WITHDIST", "COUNT"])
            .number_arg(count)
    }
}

/// The key of a `HyperLogLog`, which estimates the number of distinct elements.
#[derive(Clone, Copy, Debug)]
pub struct HyperLogLog<'a>(pub &'a [u8]);

impl<'a> HyperLogLog<'a> {
    /// Adds elements, and returns whether the estimate may have changed (`PFADD`).
    pub fn insert(self, elements: impl IntoIterator<Item: AsRef<[u8]>>) -> Request<'a, bool> {
        write_request("PFADD", self.0).args(elements)
    }

    /// Merges `others`, which must be in the same slot, into this key (`PFMERGE`).
    pub fn merge(self, others: &[Self]) -> Request<'a, ()> {
        write_request("PFMERGE", self.0).args(others.iter().map(|other| other.0))
    }

    /// Returns the estimated number of distinct elements (`PFCOUNT`).
    pub fn count(self) -> Request<'a, u64> {
        read_request("PFCOUNT", self.0)
    }
}

impl End {
    const fn keyword(self, front: &'static str, back: &'static str) -> &'static str {
        match self {
            Self::Front => front,
            Self::Back => back,
        }
    }
}

impl Decode for Position {
    fn decode(reply: Reply) -> Option<Self> {
        Decode::decode(reply).map(|(longitude, latitude)| Self { longitude, latitude })
    }
}

fn score_bounds(scores: &impl RangeBounds<f64>) -> [String; 2] {
    [(scores.start_bound(), "-inf"), (scores.end_bound(), "inf")].map(|(bound, open)| match bound {
        Bound::Included(score) => score.to_string(),
        Bound::Excluded(score) => format!("({score}"),
        Bound::Unbounded => open.to_owned(),
    })
}

fn scan<'a, T: Decode>(name: &str, key: &'a [u8], cursor: u64, count: u32) -> Request<'a, T> {
    read_request(name, key).number_arg(cursor).arg("COUNT").number_arg(count)
}
