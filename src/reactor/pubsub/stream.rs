//! The requests that one core has for one destination. One batch is in flight at a time, which keeps them in order and
//! leaves the rest of a link to Raft.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_wire::pubsub::{Batch, Notifications, Request};

/// Bytes that may be queued. Beyond that, the oldest requests that no publisher waits for are dropped.
pub(super) const QUEUED_MAX: usize = 32 << 20;
/// What a queued parcel costs besides its bytes, about.
const PARCEL_OVERHEAD: usize = 128;

/// When a batch is first sent again. The pause then doubles, up to [`PATIENCE`].
pub(super) const RESEND_AFTER: Micros = Micros::from_millis(100);
/// How long publishers wait for a node that is up but does not acknowledge.
pub(super) const PATIENCE: Micros = Micros::from_secs(2);
/// How long requests are kept for a node that cannot be reached.
pub(super) const RETENTION: Micros = Micros::from_secs(10);

/// Requests that were submitted together. All destinations share their bytes.
pub(super) struct Parcel {
    pub(super) batch: Rc<Batch>,
    pub(super) at: Time,
    /// The job that waits for this destination's answers.
    pub(super) job: Option<u64>,
}

#[derive(Default)]
pub(super) struct Stream {
    /// Not acknowledged yet. Those in flight come first.
    parcels: VecDeque<Parcel>,
    /// Their cost.
    bytes: usize,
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
    /// The loss that the batch reports.
    lost: Option<Time>,
    began: Time,
    resend_at: Time,
}

impl Parcel {
    fn cost(&self) -> usize {
        self.batch.size() + PARCEL_OVERHEAD
    }
}

impl Stream {
    /// Queues a parcel. Returns whether its job is to wait for this stream.
    pub(super) fn push(&mut self, mut parcel: Parcel) -> bool {
        parcel.job.take_if(|_| self.is_stalled);
        let is_awaited = parcel.job.is_some();
        self.bytes += parcel.cost();
        self.parcels.push_back(parcel);
        while self.bytes > QUEUED_MAX && self.drop_oldest(|_| true) {}
        is_awaited
    }

    /// Puts about `size` bytes in flight as batch `number`, unless one is in flight or there is nothing to send.
    pub(super) fn launch(
        &mut self,
        now: Time,
        (number, size): (u64, usize),
        setting: Notifications,
    ) -> Option<(u64, Batch)> {
        if self.flight.is_some() || self.is_done() {
            return None;
        }
        // The setting may have been among what was lost.
        let report = |at| [Request::Lost(now.since(at)), Request::Configure(setting)];
        let mut batch: Batch = self.lost.into_iter().flat_map(report).collect();
        let mut parcels = 0;
        while let Some(parcel) = self.parcels.get(parcels).filter(|_| batch.size() < size) {
            batch.append(&parcel.batch);
            parcels += 1;
        }
        let (lost, resend_at) = (self.lost, now + RESEND_AFTER);
        self.flight =
            Some(Flight { number, batch: batch.clone(), parcels, lost, began: now, resend_at });
        Some((number, batch))
    }

    /// The batch in flight, if it is time to send it again.
    pub(super) fn resend(&mut self, now: Time) -> Option<(u64, Batch)> {
        let flight = self.flight.as_mut().filter(|flight| flight.resend_at <= now)?;
        flight.resend_at = now + now.since(flight.began).clamp(RESEND_AFTER, PATIENCE);
        Some((flight.number, flight.batch.clone()))
    }

    /// Ends the flight of batch `number`. Returns its parcels, and how many of its requests precede theirs.
    pub(super) fn acknowledge(&mut self, number: u64) -> Option<(Vec<Parcel>, usize)> {
        let flight = self.flight.take_if(|flight| flight.number == number)?;
        self.lost.take_if(|at| flight.lost == Some(*at));
        self.is_stalled = false;
        let parcels: Vec<_> = self.parcels.drain(..flight.parcels).collect();
        self.bytes -= parcels.iter().map(Parcel::cost).sum::<usize>();
        let own: usize = parcels.iter().map(|parcel| parcel.batch.count()).sum();
        Some((parcels, flight.batch.count() - own))
    }

    pub(super) fn is_overdue(&self, now: Time) -> bool {
        self.flight.as_ref().is_some_and(|flight| now.since(flight.began) >= PATIENCE)
    }

    /// The destination does not answer. Drops what is too old, and returns the jobs that wait no longer.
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

    /// The destination is back.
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

    /// Whether the destination knows all there is.
    pub(super) fn is_done(&self) -> bool {
        self.parcels.is_empty() && self.lost.is_none()
    }

    /// A parcel in flight may still arrive, but counts as lost. It is never sent under another number.
    fn drop_oldest(&mut self, may: impl Fn(&Parcel) -> bool) -> bool {
        let Some(parcel) = self.parcels.pop_front_if(|it| it.job.is_none() && may(it)) else {
            return false;
        };
        self.bytes -= parcel.cost();
        self.lost = Some(parcel.at);
        if let Some(flight) = &mut self.flight {
            flight.parcels = flight.parcels.saturating_sub(1);
        }
        true
    }
}
