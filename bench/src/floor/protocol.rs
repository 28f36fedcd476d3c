//! The floor's leader and follower, without I/O. They replicate and make durable, and nothing else: there are
//! no terms, checksums, sessions or keys.
//!
//! ```text
//! request, reply    64 bytes; the reply repeats the request
//! batch             the length of its requests in 8 bytes, then the requests
//! acknowledgement   the number of durable batches in 8 bytes
//! ```

use std::time::Duration;

use sunstar::io::bench::{RingCounters, SocketBuffers};

/// Bytes of a request: about what a key and a value of 16 bytes take with their header.
pub(super) const REQUEST: usize = 64;
pub(super) const FOLLOWERS: usize = 2;
/// Bytes of a number.
pub(super) const WORD: usize = 8;
/// Bytes of one log write, at most.
const RECORD_MAX: usize = 64 << 10;
/// How long the leader waits for the clients that it has just answered, so that they share the next batch.
const GATHER: Duration = Duration::from_micros(100);

/// What the next turn does besides sending.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next<'a> {
    /// Waits for any event.
    Wait,
    /// Writes this to the log, and waits for any event.
    Write(&'a [u8]),
    /// Waits for so many clients, at most so long.
    Gather(usize, Duration),
}

/// Keeps one batch in flight. Its first mailboxes are the followers', the others the clients'.
pub(super) struct Leader {
    open: Batch,
    in_flight: Batch,
    /// Batches that each follower has made durable.
    acknowledged: [usize; FOLLOWERS],
    /// Batches answered, and when the last one was.
    answered: usize,
    answered_at: Duration,
    /// For each client, whether it was answered and has sent nothing since.
    awaited: Vec<bool>,
}

struct Batch {
    record: Vec<u8>,
    /// Whose the requests are, in order: a client and a number of bytes.
    owners: Vec<(usize, usize)>,
}

impl Leader {
    pub(super) fn new(clients: usize) -> Self {
        let batch = || Batch { record: vec![0; WORD], owners: Vec::new() };
        Self {
            open: batch(),
            in_flight: batch(),
            acknowledged: [0; FOLLOWERS],
            answered: 0,
            answered_at: Duration::ZERO,
            awaited: vec![false; clients],
        }
    }

    pub(super) fn step(
        &mut self,
        now: Duration,
        mailboxes: &mut [SocketBuffers],
        log: RingCounters,
    ) -> Next<'_> {
        let (followers, clients) = mailboxes.split_at_mut(FOLLOWERS);
        self.take_requests(clients);
        self.take_acknowledgements(followers);
        let mut durable = [log.writes_durable, self.acknowledged[0], self.acknowledged[1]];
        durable.sort_unstable();
        if durable[1] > self.answered {
            self.answer(now, clients);
        }
        if log.writes_started > self.answered || !log.can_write() {
            return Next::Wait;
        }
        let awaited = self.awaited.iter().filter(|&&awaited| awaited).count();
        let left = (self.answered_at + GATHER).saturating_sub(now);
        if awaited > 0 && !left.is_zero() {
            Next::Gather(awaited, left)
        } else if self.open.owners.is_empty() {
            Next::Wait
        } else {
            Next::Write(self.replicate(followers))
        }
    }

    fn take_requests(&mut self, clients: &mut [SocketBuffers]) {
        let Batch { record, owners } = &mut self.open;
        for (client, SocketBuffers { received, .. }) in clients.iter_mut().enumerate() {
            let bytes = received.len().min(RECORD_MAX - record.len()) / REQUEST * REQUEST;
            if bytes > 0 {
                record.extend_from_slice(&received[..bytes]);
                received.drain(..bytes);
                owners.push((client, bytes));
                self.awaited[client] = false;
            }
        }
    }

    fn take_acknowledgements(&mut self, followers: &mut [SocketBuffers]) {
        for (SocketBuffers { received, .. }, acknowledged) in
            followers.iter_mut().zip(&mut self.acknowledged)
        {
            if let Some(&newest) = received.as_chunks().0.last() {
                *acknowledged = usize::from_le_bytes(newest);
                received.drain(..received.len() / WORD * WORD);
            }
        }
    }

    fn answer(&mut self, now: Duration, clients: &mut [SocketBuffers]) {
        let Batch { record, owners } = &mut self.in_flight;
        let mut start = WORD;
        for (client, bytes) in owners.drain(..) {
            clients[client].unsent.extend_from_slice(&record[start..start + bytes]);
            self.awaited[client] = true;
            start += bytes;
        }
        record.truncate(WORD);
        self.answered += 1;
        self.answered_at = now;
    }

    /// Closes the open batch, sends it to the followers and returns it.
    fn replicate(&mut self, followers: &mut [SocketBuffers]) -> &[u8] {
        std::mem::swap(&mut self.open, &mut self.in_flight);
        let record = &mut self.in_flight.record;
        let length = record.len() - WORD;
        record[..WORD].copy_from_slice(&length.to_le_bytes());
        for follower in followers {
            follower.unsent.extend_from_slice(record);
        }
        record
    }
}

/// Writes all the batches that have arrived at once.
#[derive(Default)]
pub(super) struct Follower {
    /// Batches received.
    batches: usize,
    /// For each write in flight, `batches` when it began.
    writes: Vec<usize>,
    record: Vec<u8>,
}

impl Follower {
    pub(super) fn step(&mut self, leader: &mut SocketBuffers, log: RingCounters) -> Next<'_> {
        let completed = self.writes.len() - (log.writes_started - log.writes_durable);
        if let Some(durable) = self.writes.drain(..completed).next_back() {
            leader.unsent.extend_from_slice(&durable.to_le_bytes());
        }
        if !log.can_write() {
            return Next::Wait;
        }
        let arrived = &leader.received[..leader.received.len().min(RECORD_MAX)];
        let mut rest = arrived;
        while let Some((&length, body)) = rest.split_first_chunk()
            && let Some(after) = body.get(usize::from_le_bytes(length)..)
        {
            rest = after;
            self.batches += 1;
        }
        let bytes = arrived.len() - rest.len();
        if bytes == 0 {
            return Next::Wait;
        }
        // Taking the whole inbox and returning the remainder avoids a copy of the batches.
        self.record.clear();
        std::mem::swap(&mut self.record, &mut leader.received);
        leader.received.extend(self.record.drain(bytes..));
        self.writes.push(self.batches);
        Next::Write(&self.record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    fn log(writes_started: usize, writes_durable: usize) -> RingCounters {
        RingCounters { writes_started, writes_durable, ..RingCounters::default() }
    }

    fn batch(requests: &[u8]) -> Vec<u8> {
        let bytes = requests.iter().flat_map(|&request| [request; REQUEST]);
        (requests.len() * REQUEST).to_le_bytes().into_iter().chain(bytes).collect()
    }

    /// A leader with one request of each of two clients in flight.
    fn replicating() -> (Leader, Vec<SocketBuffers>) {
        let (mut leader, mut mail) = (Leader::new(2), vec![SocketBuffers::default(); 4]);
        mail[2].received.extend([7; REQUEST]);
        mail[3].received.extend([8; REQUEST]);
        assert_eq!(leader.step(NOW, &mut mail, log(0, 0)), Next::Write(&batch(&[7, 8])));
        assert!(mail[..FOLLOWERS].iter().all(|follower| follower.unsent == batch(&[7, 8])));
        (leader, mail)
    }

    #[test]
    fn a_reply_needs_two_of_three_disks() {
        for disks in 0..8_usize {
            let (mut leader, mut mail) = replicating();
            mail[0].received.extend((disks & 1).to_le_bytes());
            mail[1].received.extend((disks >> 1 & 1).to_le_bytes());
            leader.step(NOW, &mut mail, log(1, disks >> 2));
            let bytes = if disks.count_ones() >= 2 { REQUEST } else { 0 };
            assert_eq!((&mail[2].unsent, &mail[3].unsent), (&vec![7; bytes], &vec![8; bytes]));
        }
    }

    #[test]
    fn answered_clients_are_awaited_for_a_limited_time() {
        let (mut leader, mut mail) = replicating();
        mail[0].received.extend(1_usize.to_le_bytes());
        assert_eq!(leader.step(NOW, &mut mail, log(1, 1)), Next::Gather(2, GATHER));
        mail[2].received.extend([9; REQUEST + 1]);
        assert_eq!(
            leader.step(NOW + GATHER / 2, &mut mail, log(1, 1)),
            Next::Gather(1, GATHER / 2)
        );
        assert_eq!(leader.step(NOW + GATHER, &mut mail, log(1, 1)), Next::Write(&batch(&[9])));
    }

    #[test]
    fn a_follower_acknowledges_whole_batches_once_they_are_durable() {
        let (mut follower, mut mail) = (Follower::default(), SocketBuffers::default());
        let (two, third) = ([batch(&[1]), batch(&[2, 3])].concat(), batch(&[4]));
        mail.received = [&two, &third[..20]].concat();
        assert_eq!(follower.step(&mut mail, log(0, 0)), Next::Write(&two));
        mail.received.extend(&third[20..]);
        assert_eq!(follower.step(&mut mail, log(1, 0)), Next::Write(&third));
        assert_eq!(mail.unsent, [] as [u8; 0]);
        assert_eq!(follower.step(&mut mail, log(2, 1)), Next::Wait);
        assert_eq!(mail.unsent, 2_usize.to_le_bytes());
    }
}
