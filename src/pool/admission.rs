//! The connections that wait for room in one part of a pool.
//!
//! Room goes to the smallest class of requests first, and within a class to the oldest. That alone would starve large
//! ones, and would deadlock once half-read commands fill the part. So one connection at a time gets an *overdraft*: it may take what its next
//! command needs, however full the part is. The overdraft goes in turn to the oldest waiter, so that none starves, and to the
//! newest, which need not belong to the crowd.
//!
//! An overdraft must not last as long as its client likes. A *slow* holder has kept the node waiting for a moment in all,
//! whether it sends and reads little or nothing. It keeps what it holds, and its overdraft passes on. Once the part is too full
//! for that, one newcomer at a time gets a second overdraft beside it.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ConnectionId, Micros, Time};

use super::accounts::{Part, Pool};

/// A queue in which somebody has waited this long is stalled: whoever holds room idly is in the way.
const STALLED_AFTER: Micros = Micros::from_secs(1);

/// How long a holder may keep the node waiting for its client before it is slow.
const SLOW_AFTER: Micros = Micros::from_millis(100);

/// This many waiters are a crowd.
const CROWD_WAITERS_MIN: usize = 16;

/// The connections that wait for one [`Part`], and those that may exceed it.
#[derive(Debug)]
pub struct AdmissionQueue {
    pool: Pool,
    part: Part,
    /// Each connection's need in bytes, and when it first asked. A connection that is woken stays until it is admitted,
    /// so that it keeps its age if another is quicker.
    requests: BTreeMap<ConnectionId, (usize, Time)>,
    /// The requests that wait to be woken, in two orders.
    by_size: BTreeSet<(u32, Time, ConnectionId)>,
    by_age: BTreeSet<(Time, ConnectionId)>,
    overdraft: Option<Overdraft>,
    second_overdraft: Option<Overdraft>,
    /// Whether the next overdraft goes to the newest waiter.
    grants_to_newest: bool,
}

#[derive(Clone, Copy, Debug)]
struct Overdraft {
    connection: ConnectionId,
    /// How long the node has waited for the client, as of `timed_at`. [`AdmissionQueue::time_overdrafts`] advances both.
    waited: Micros,
    timed_at: Option<Time>,
}

impl AdmissionQueue {
    /// Creates an empty queue.
    pub fn new(pool: &Pool, part: Part) -> Self {
        let (requests, by_size, by_age) = Default::default();
        Self {
            pool: pool.clone(),
            part,
            requests,
            by_size,
            by_age,
            overdraft: None,
            second_overdraft: None,
            grants_to_newest: false,
        }
    }

    /// Whether a connection may hold `bytes` now. If not, it waits until [`Self::wake`] names it, and then asks again.
    /// Its wait counts from `since`, unless it has asked before.
    pub fn admit(&mut self, connection: ConnectionId, bytes: usize, since: Time) -> bool {
        let since = self.remove_request(connection).unwrap_or(since);
        if self.may_overdraw(connection) || bytes <= self.pool.threshold(self.part) {
            return true;
        }
        if self.overdraft.is_none() && self.by_age.is_empty() {
            self.overdraft = Some(Overdraft::new(connection));
            return true;
        }
        self.requests.insert(connection, (bytes, since));
        self.by_size.insert((size_class(bytes), since, connection));
        self.by_age.insert((since, connection));
        false
    }

    /// Forgets a connection that has finished its command or is gone, and ends its overdraft.
    pub fn leave(&mut self, connection: ConnectionId) {
        self.overdraft.take_if(|it| it.connection == connection);
        self.second_overdraft.take_if(|it| it.connection == connection);
        self.remove_request(connection);
    }

    /// Counts the time since the last call against each holder whose client the node waits for. Returns the slow ones.
    pub fn time_overdrafts(
        &mut self,
        now: Time,
        awaits_client: impl Fn(ConnectionId) -> bool,
    ) -> impl Iterator<Item = ConnectionId> + 'static {
        let slow = [&mut self.overdraft, &mut self.second_overdraft].map(|overdraft| {
            let overdraft = overdraft.as_mut()?;
            let span = now.since(overdraft.timed_at.replace(now).unwrap_or(now));
            awaits_client(overdraft.connection).then(|| overdraft.waited.0 += span.0)?;
            (overdraft.waited >= SLOW_AFTER).then_some(overdraft.connection)
        });
        slow.into_iter().flatten()
    }

    /// Ends a slow holder's overdraft if another waits for it, and the part has room for what this one keeps.
    pub fn pass_overdraft_on(&mut self, slow: ConnectionId) {
        let is_second = self.second_overdraft.is_some_and(|it| it.connection == slow);
        if !self.by_age.is_empty() && self.pool.has_room_for_another_overdraft(self.part, is_second)
        {
            self.leave(slow);
        }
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
        let next = if self.grants_to_newest { self.by_age.last() } else { self.by_age.first() };
        if let Some(&(_, connection)) = next.filter(|_| self.overdraft.is_none()) {
            self.remove_request(connection);
            (self.overdraft, self.grants_to_newest) =
                (Some(Overdraft::new(connection)), !self.grants_to_newest);
            woken.push(connection);
        } else if let Some(connection) = self.next_for_second_overdraft() {
            self.remove_request(connection);
            self.second_overdraft = Some(Overdraft::new(connection));
            woken.push(connection);
        }
        woken
    }

    /// How many connections wait to be woken.
    pub fn waiter_count(&self) -> usize {
        self.by_age.len()
    }

    /// Whether many connections wait.
    pub fn has_crowd(&self) -> bool {
        self.by_age.len() >= CROWD_WAITERS_MIN
    }

    /// Whether a connection has waited so long that idle holders should be closed.
    pub fn is_stalled(&self, now: Time) -> bool {
        self.by_age.first().is_some_and(|&(since, _)| now.since(since) >= STALLED_AFTER)
    }

    /// Whether any connection waits, was woken, or has an overdraft.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.overdraft.is_some() || self.second_overdraft.is_some() || !self.requests.is_empty()
    }

    /// The connections that may exceed the part.
    pub fn overdraft_holders(&self) -> impl Iterator<Item = ConnectionId> + 'static {
        [self.overdraft, self.second_overdraft].into_iter().flatten().map(|it| it.connection)
    }

    /// Whether a connection may exceed the part.
    pub fn may_overdraw(&self, connection: ConnectionId) -> bool {
        self.overdraft_holders().any(|it| it == connection)
    }

    /// Returns the waiter that gets the second overdraft, beside a slow holder. A crowd's own members would only use up the last room.
    fn next_for_second_overdraft(&self) -> Option<ConnectionId> {
        let (&(since, newest), is_long) = (self.by_age.last()?, self.part == Part::Long);
        let is_granted = self.second_overdraft.is_none()
            && self.overdraft?.waited >= SLOW_AFTER
            && (!self.has_crowd() || self.is_stalled(since))
            && (is_long || self.pool.has_room_for_another_overdraft(self.part, true));
        is_granted.then_some(newest)
    }

    /// Removes a connection's request, and returns when it first asked.
    fn remove_request(&mut self, connection: ConnectionId) -> Option<Time> {
        let (bytes, since) = self.requests.remove(&connection)?;
        self.by_size.remove(&(size_class(bytes), since, connection));
        self.by_age.remove(&(since, connection));
        Some(since)
    }
}

impl Overdraft {
    const fn new(connection: ConnectionId) -> Self {
        Self { connection, waited: Micros(0), timed_at: None }
    }
}

/// Requests within a factor of two rank alike. By exact size, the smallest few of a crowd would take every turn.
const fn size_class(bytes: usize) -> u32 {
    bytes.ilog2()
}
