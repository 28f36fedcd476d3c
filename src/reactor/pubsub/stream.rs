//! The requests that one core has for one destination. One batch is in flight at a time, which keeps them in order and
//! leaves the rest of a link to Raft.
//!
//! A long message is announced, and then cut into one piece for each batch. Only gateways put the pieces together, so
//! a core without subscribers holds none of it, and a destination without any is not sent it.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::limits::LONG_VALUE_MAX;
use sunstar_base::{Micros, Time};
use sunstar_wire::pubsub::{Answer, Batch, BatchId, Notifications, Request};

/// Bytes that may be queued. Beyond that, the oldest requests that no publisher waits for are dropped.
pub(super) const QUEUED_MAX: usize = 32 << 20;
/// Bytes of long messages that may be queued. They are counted apart from other requests.
const LONG_QUEUED_MAX: usize = LONG_VALUE_MAX + QUEUED_MAX;
/// The memory that a queued parcel takes besides its contents, about.
const PARCEL_OVERHEAD: usize = 128;

/// The pause before a batch is first sent again. It then doubles, up to [`ACK_TIMEOUT`].
pub(super) const RESEND_AFTER: Micros = Micros::from_millis(100);
/// How long publishers wait for a node that is up but does not acknowledge.
pub(super) const ACK_TIMEOUT: Micros = Micros::from_secs(2);
/// How long requests are kept for a node that cannot be reached.
pub(super) const RETENTION: Micros = Micros::from_secs(10);

/// Requests that were submitted together. All destinations share their bytes.
pub(super) struct Parcel {
    pub(super) id: BatchId,
    pub(super) batch: Rc<Batch>,
    pub(super) at: Time,
    /// The job that waits for this destination's answers.
    pub(super) job: Option<u64>,
}

#[derive(Default)]
pub(super) struct Stream {
    /// The parcels that are not acknowledged yet. Those in flight come first.
    parcels: VecDeque<Parcel>,
    /// The cost of the queued parcels, apart from long messages.
    bytes: usize,
    /// The cost of the queued long messages.
    long_bytes: usize,
    /// If the first parcel is a long message that has subscribers: how many of its bytes are acknowledged.
    sent: Option<usize>,
    flight: Option<Flight>,
    /// When the newest dropped parcel was submitted, until the destination has acknowledged the loss.
    lost: Option<Time>,
    /// The destination does not answer, so no parcel has a job.
    is_stalled: bool,
}

struct Flight {
    number: u64,
    batch: Batch,
    /// How many of the stream's parcels end the batch.
    parcels: usize,
    /// If the batch leaves a long message unfinished: how many of its bytes have then been sent.
    sent: Option<usize>,
    /// The loss that the batch reports.
    lost: Option<Time>,
    began: Time,
    resend_at: Time,
}

impl Parcel {
    fn cost(&self) -> usize {
        self.batch.size() + PARCEL_OVERHEAD
    }

    /// Adds to `batch` the piece of the parcel's long message that follows the `sent` bytes.
    /// Returns the bytes sent with it, or `None` if it is the last.
    fn push_piece(&self, sent: Option<usize>, size: usize, batch: &mut Batch) -> Option<usize> {
        let (kind, channel, message) = self.batch.long_message().expect("the caller has looked");
        let narrow = |bytes| u32::try_from(bytes).expect("the length of a blob");
        let Some(start) = sent else {
            batch.push(Request::Begin(self.id, kind, channel, narrow(message.len())));
            return Some(0);
        };
        let end = message.len().min(start + size);
        batch.push(Request::Piece(self.id, narrow(start), &message[start..end]));
        (end < message.len()).then_some(end)
    }

    fn is_long(&self) -> bool {
        self.batch.long_message().is_some()
    }
}

impl Stream {
    /// Queues a parcel. Returns whether its job is to wait for this stream.
    pub(super) fn push(&mut self, mut parcel: Parcel) -> bool {
        parcel.job.take_if(|_| self.is_stalled);
        let is_awaited = parcel.job.is_some();
        *self.account_of(&parcel) += parcel.cost();
        self.parcels.push_back(parcel);
        while (self.bytes > QUEUED_MAX || self.long_bytes > LONG_QUEUED_MAX)
            && self.drop_oldest(|_| true)
        {}
        is_awaited
    }

    /// Puts about `size` bytes in flight as batch `number`, unless one is in flight or there is nothing to send.
    pub(super) fn launch(
        &mut self,
        now: Time,
        number: u64,
        size: usize,
        setting: Notifications,
    ) -> Option<(u64, Batch)> {
        if self.flight.is_some() || self.is_done() {
            return None;
        }
        // The dropped parcels may have held a new `notify-keyspace-events`.
        let report = |at| [Request::Lost(now.since(at)), Request::Configure(setting)];
        let mut batch: Batch = self.lost.into_iter().flat_map(report).collect();
        let (mut parcels, mut sent) = (0, None);
        if let Some(parcel) = self.parcels.front().filter(|it| it.is_long()) {
            (parcels, sent) = (1, parcel.push_piece(self.sent, size, &mut batch));
        } else {
            while let Some(parcel) =
                self.parcels.get(parcels).filter(|it| batch.size() < size && !it.is_long())
            {
                batch.append(&parcel.batch);
                parcels += 1;
            }
        }
        let (lost, began, resend_at) = (self.lost, now, now + RESEND_AFTER);
        self.flight =
            Some(Flight { number, batch: batch.clone(), parcels, sent, lost, began, resend_at });
        Some((number, batch))
    }

    /// The batch in flight, if it is time to send it again.
    pub(super) fn resend(&mut self, now: Time) -> Option<(u64, Batch)> {
        let flight = self.flight.as_mut().filter(|flight| flight.resend_at <= now)?;
        flight.resend_at = now + now.since(flight.began).clamp(RESEND_AFTER, ACK_TIMEOUT);
        Some((flight.number, flight.batch.clone()))
    }

    /// Ends the flight of batch `number`. Returns the parcels that are done, and how many of its `answers` precede theirs.
    pub(super) fn acknowledge(
        &mut self,
        number: u64,
        answers: &[Answer],
    ) -> Option<(Vec<Parcel>, usize)> {
        let flight = self.flight.take_if(|flight| flight.number == number)?;
        self.lost.take_if(|at| flight.lost == Some(*at));
        self.is_stalled = false;
        let has_subscribers =
            answers.len() == flight.batch.count() && answers.last().is_some_and(|it| it.count > 0);
        self.sent = flight.sent.filter(|&sent| flight.parcels > 0 && (sent > 0 || has_subscribers));
        let done = if self.sent.is_some() { 0 } else { flight.parcels };
        let parcels: Vec<_> = self.parcels.drain(..done).collect();
        for parcel in &parcels {
            *self.account_of(parcel) -= parcel.cost();
        }
        let own: usize = parcels.iter().map(|parcel| parcel.batch.count()).sum();
        Some((parcels, flight.batch.count() - own))
    }

    pub(super) fn is_overdue(&self, now: Time) -> bool {
        self.flight.as_ref().is_some_and(|flight| now.since(flight.began) >= ACK_TIMEOUT)
    }

    /// Marks the destination as unresponsive and drops parcels that are too old. Returns the jobs
    /// that no longer wait for it.
    pub(super) fn stall(&mut self, now: Time) -> Vec<u64> {
        let mut jobs = Vec::new();
        if !std::mem::replace(&mut self.is_stalled, true) {
            jobs.extend(self.parcels.iter_mut().filter_map(|parcel| parcel.job.take()));
        }
        while self.drop_oldest(|parcel| now.since(parcel.at) >= RETENTION) {}
        self.flight.take_if(|flight| flight.parcels == 0 && now.since(flight.began) >= RETENTION);
        if self.parcels.is_empty() {
            self.parcels.shrink_to_fit();
        }
        jobs
    }

    /// Marks the destination as responsive, and has the batch in flight resent at once.
    pub(super) const fn resume(&mut self, now: Time) {
        self.is_stalled = false;
        if let Some(flight) = &mut self.flight {
            (flight.began, flight.resend_at) = (now, now);
        }
    }

    /// Whether anything may have to be sent again or dropped.
    pub(super) fn needs_timer(&self) -> bool {
        self.flight.is_some() || !self.parcels.is_empty()
    }

    /// The number of the stream's oldest parcel, unless the destination does not answer.
    pub(super) fn first_awaited(&self) -> Option<u64> {
        self.parcels.front().filter(|_| !self.is_stalled).map(|parcel| parcel.id.number)
    }

    /// Whether the destination has acknowledged every parcel and every loss.
    pub(super) fn is_done(&self) -> bool {
        self.parcels.is_empty() && self.lost.is_none()
    }

    fn account_of(&mut self, parcel: &Parcel) -> &mut usize {
        if parcel.is_long() { &mut self.long_bytes } else { &mut self.bytes }
    }

    /// Drops the oldest parcel if no job awaits it and `may` agrees. A parcel in flight may still
    /// arrive, but counts as lost, and is never sent under another number.
    fn drop_oldest(&mut self, may: impl Fn(&Parcel) -> bool) -> bool {
        let Some(parcel) = self.parcels.pop_front_if(|it| it.job.is_none() && may(it)) else {
            return false;
        };
        *self.account_of(&parcel) -= parcel.cost();
        (self.lost, self.sent) = (Some(parcel.at), None);
        if let Some(flight) = &mut self.flight {
            flight.parcels = flight.parcels.saturating_sub(1);
        }
        true
    }
}
