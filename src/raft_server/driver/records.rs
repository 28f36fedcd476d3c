//! Moves records between a state machine and the chunks of a snapshot, for a few milliseconds per event-loop turn.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use futures_lite::future::or;
use sunstar_base::{Micros, Time};

use crate::api::error::Reason;
use crate::protocol::machine::{MaybeAsync, RecordSink, RecordSource};
use crate::protocol::snapshot::{RecordPacker, RecordUnpacker};

/// Limits each job's time per event-loop turn, because slow snapshot records block the whole host.
pub(super) struct JobPacer<'a> {
    clock: &'a dyn Fn() -> Time,
    time_slice: Micros,
    slice_ends_at: Cell<Time>,
    /// Whether the server of the job that has the time slice has stopped, and waits for it no longer.
    is_abandoned: Cell<bool>,
    /// Whether a snapshot job has yielded until the next event-loop turn. A flag is used because a waker would resume
    /// the job before the host polls its I/O.
    pub has_yielded: Cell<bool>,
}

impl<'a> JobPacer<'a> {
    pub(super) fn new(clock: &'a dyn Fn() -> Time, time_slice: Micros) -> Self {
        Self {
            clock,
            time_slice,
            slice_ends_at: Cell::default(),
            is_abandoned: Cell::new(false),
            has_yielded: Cell::new(false),
        }
    }

    pub(super) fn begin_time_slice(&self, is_abandoned: bool) {
        self.is_abandoned.set(is_abandoned);
        self.slice_ends_at.set((self.clock)() + self.time_slice);
    }

    /// Awaits a state machine operation, then yields until the next event-loop turn if the time slice is used up.
    pub(super) async fn run_step<T>(&self, step: MaybeAsync<'_, T>) -> Result<T, Reason> {
        let result = match step {
            MaybeAsync::Done(result) => result,
            MaybeAsync::Pending(work) => work.await,
        };
        let mut is_over = (self.clock)() >= self.slice_ends_at.get();
        self.has_yielded.update(|before| before || is_over);
        poll_fn(|_| if std::mem::take(&mut is_over) { Poll::Pending } else { Poll::Ready(()) })
            .await;
        result
    }

    /// Runs `step`, or drops it once the job is abandoned. This needs no waker, because every turn polls every job.
    ///
    /// A call of the storage is never dropped like this: it could take effect under the group's next server.
    async fn run_unless_abandoned<T>(&self, step: MaybeAsync<'_, T>) -> Result<T, Reason> {
        let abandoned = poll_fn(|_| {
            if self.is_abandoned.get() { Poll::Ready(Err(Reason::Stopped)) } else { Poll::Pending }
        });
        or(self.run_step(step), abandoned).await
    }

    /// Emits a snapshot to `put`: the chunks in `front`, then the records of `source` in chunks. Closes `source`.
    pub(super) async fn pack_records(
        &self,
        front: Vec<Vec<u8>>,
        mut source: Box<dyn RecordSource>,
        mut put: impl AsyncFnMut(Vec<u8>) -> Result<(), Reason>,
    ) -> Result<(), Reason> {
        let packing = async {
            for chunk in front {
                put(chunk).await?;
            }
            let mut packer = RecordPacker::default();
            while let Some(record) = self.run_unless_abandoned(source.read()).await? {
                packer.push(record);
                while let Some(chunk) = packer.take_full_chunk() {
                    put(chunk).await?;
                }
            }
            if let Some(chunk) = packer.finish() { put(chunk).await } else { Ok(()) }
        };
        let packed = packing.await;
        self.close_snapshot(source.close()).await;
        packed
    }

    /// Unpacks the chunks from `get` into `sink`, then finishes `sink` with the applied count `commands` and closes it.
    pub(super) async fn unpack_records(
        &self,
        mut get: impl AsyncFnMut() -> Result<Option<Vec<u8>>, Reason>,
        sink: &mut dyn RecordSink,
        commands: u64,
    ) -> Result<(), Reason> {
        let unpacking = async {
            let mut unpacker = RecordUnpacker::default();
            while let Some(chunk) = get().await? {
                let mut rest = &chunk[..];
                while let Some(record) = unpacker.take_record(&mut rest)? {
                    self.run_unless_abandoned(sink.write(&record)).await?;
                }
            }
            unpacker.finish()?;
            // This step is never abandoned: it could replace the stored state under the group's next server.
            self.run_step(sink.finish(commands)).await
        };
        let unpacked = unpacking.await;
        self.close_snapshot(sink.close()).await;
        unpacked
    }

    async fn close_snapshot(&self, closing: MaybeAsync<'_, ()>) {
        if let Err(reason) = self.run_unless_abandoned(closing).await {
            tracing::warn!("a snapshot may have left files: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, yield_now};

    use super::*;

    #[test]
    fn an_abandoned_job_finishes_its_call_of_the_storage() {
        let (pacer, mut is_written) = (JobPacer::new(&|| Time(0), Micros(1)), false);
        pacer.begin_time_slice(true);
        let put = async |_| {
            yield_now().await;
            is_written = true;
            Ok(())
        };
        _ = block_on(pacer.pack_records(vec![vec![1]], Box::new(std::iter::empty()), put));
        assert!(is_written);
    }
}
