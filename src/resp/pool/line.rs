//! The connections that wait for room in one part of a pool.
//!
//! Room goes to the smallest class of requests first, and within a class to the oldest. That alone would starve large
//! ones, and would deadlock once half-read commands fill the part. So one connection at a time *borrows* what its next
//! command needs, however full the part is. The loan goes in turn to the oldest waiter, so that none starves, and to the
//! newest, which need not belong to the crowd.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ConnectionId, Micros, Time};

use super::accounts::{Part, Pool};

/// A line in which somebody has waited this long is stalled: whoever holds room idly is in the way.
const STALLED_AFTER: Micros = Micros::from_secs(1);

/// The connections that wait for one [`Part`], and the one that may exceed it.
#[derive(Debug)]
pub struct Line {
    pool: Pool,
    part: Part,
    /// Each connection's need in bytes, and when it first asked. A connection that is woken stays until it is admitted,
    /// so that it keeps its age if another is quicker.
    requests: BTreeMap<ConnectionId, (usize, Time)>,
    /// The requests that wait to be woken, in two orders.
    by_size: BTreeSet<(u32, Time, ConnectionId)>,
    by_age: BTreeSet<(Time, ConnectionId)>,
    borrower: Option<ConnectionId>,
    /// Whether the next loan goes to the newest waiter.
    lends_to_newest: bool,
}

impl Line {
    /// Creates an empty line.
    pub fn new(pool: &Pool, part: Part) -> Self {
        let (requests, by_size, by_age) = Default::default();
        Self {
            pool: pool.clone(),
            part,
            requests,
            by_size,
            by_age,
            borrower: None,
            lends_to_newest: false,
        }
    }

    /// Whether a connection may hold `bytes` now. If not, it waits until [`Self::wake`] names it, and then asks again.
    /// Its wait counts from `since`, unless it has asked before.
    pub fn admit(&mut self, connection: ConnectionId, bytes: usize, since: Time) -> bool {
        let since = self.remove_request(connection).unwrap_or(since);
        if self.borrower == Some(connection) || bytes <= self.pool.threshold(self.part) {
            return true;
        }
        if self.borrower.is_none() && self.by_age.is_empty() {
            self.borrower = Some(connection);
            return true;
        }
        self.requests.insert(connection, (bytes, since));
        self.by_size.insert((size_class(bytes), since, connection));
        self.by_age.insert((since, connection));
        false
    }

    /// Forgets a connection that has finished its command or is gone, and ends its loan.
    pub fn leave(&mut self, connection: ConnectionId) {
        self.borrower.take_if(|it| *it == connection);
        self.remove_request(connection);
    }

    /// Returns the connections for which there is room. Call it once a turn, because they take it only in the next.
    pub fn wake(&mut self) -> Vec<ConnectionId> {
        if self.by_age.is_empty() && !self.pool.is_tight(self.part) {
            // Those that were woken need not ask again.
            self.requests.clear();
        }
        let (mut woken, mut promised) = (Vec::new(), 0);
        while let Some(&(_, since, connection)) = self.by_size.first()
            && let (bytes, _) = self.requests[&connection]
            && bytes <= self.pool.threshold_after(self.part, promised)
        {
            self.by_size.pop_first();
            self.by_age.remove(&(since, connection));
            promised += bytes;
            woken.push(connection);
        }
        let next = if self.lends_to_newest { self.by_age.last() } else { self.by_age.first() };
        if let Some(&(_, connection)) = next.filter(|_| self.borrower.is_none()) {
            self.remove_request(connection);
            (self.borrower, self.lends_to_newest) = (Some(connection), !self.lends_to_newest);
            woken.push(connection);
        }
        woken
    }

    /// How many connections wait to be woken.
    pub fn waiter_count(&self) -> usize {
        self.by_age.len()
    }

    /// Whether a connection has waited so long that idle holders should be closed.
    pub fn is_stalled(&self, now: Time) -> bool {
        self.by_age.first().is_some_and(|&(since, _)| now.since(since) >= STALLED_AFTER)
    }

    /// Whether any connection waits, was woken, or borrows.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.borrower.is_some() || !self.requests.is_empty()
    }

    pub(crate) const fn borrower(&self) -> Option<ConnectionId> {
        self.borrower
    }

    /// Removes a connection's request, and returns when it first asked.
    fn remove_request(&mut self, connection: ConnectionId) -> Option<Time> {
        let (bytes, since) = self.requests.remove(&connection)?;
        self.by_size.remove(&(size_class(bytes), since, connection));
        self.by_age.remove(&(since, connection));
        Some(since)
    }
}

/// Requests within a factor of two rank alike. By exact size, the smallest few of a crowd would take every turn.
const fn size_class(bytes: usize) -> u32 {
    bytes.ilog2()
}
