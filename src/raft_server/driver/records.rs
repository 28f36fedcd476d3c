//! Moves records between a state machine and the chunks of a snapshot, for a few milliseconds in each turn.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use sunstar_base::{Micros, Time};

use crate::api::error::Reason;
use crate::protocol::image::{Packer, Unpacker};
use crate::protocol::machine::{Sink, Source, Step};

/// Gives each job a slice of the turn. Records may be slow, and the host serves nobody meanwhile.
pub(super) struct Pacer<'a> {
    clock: &'a dyn Fn() -> Time,
    slice: Micros,
    /// The end of the slice of the job that is being polled.
    ends_at: Cell<Time>,
    /// Whether a job waits for the next turn. It asks for no wake-up, which would come before the host's I/O.
    pub has_paused: Cell<bool>,
}

impl<'a> Pacer<'a> {
    pub(super) fn new(clock: &'a dyn Fn() -> Time, slice: Micros) -> Self {
        Self { clock, slice, ends_at: Cell::default(), has_paused: Cell::new(false) }
    }

    pub(super) fn begin_slice(&self) {
        self.ends_at.set((self.clock)() + self.slice);
    }

    /// Waits for a step of the state machine, and then for the next turn if the slice is over.
    pub(super) async fn take<T>(&self, step: Step<'_, T>) -> Result<T, Reason> {
        let result = match step {
            Step::Done(result) => result,
            Step::Pending(work) => work.await,
        };
        let mut is_over = (self.clock)() >= self.ends_at.get();
        self.has_paused.update(|before| before || is_over);
        poll_fn(|_| if std::mem::take(&mut is_over) { Poll::Pending } else { Poll::Ready(()) })
            .await;
        result
    }

    /// Passes the records of `source` to `put` as chunks, after those in `front`, and frees the snapshot.
    pub(super) async fn pack(
        &self,
        front: Vec<Vec<u8>>,
        mut source: Box<dyn Source>,
        mut put: impl AsyncFnMut(Vec<u8>) -> Result<(), Reason>,
    ) -> Result<(), Reason> {
        let packing = async {
            for chunk in front {
                put(chunk).await?;
            }
            let mut packer = Packer::default();
            while let Some(record) = self.take(source.read()).await? {
                packer.push(record);
                while let Some(chunk) = packer.take_full() {
                    put(chunk).await?;
                }
            }
            if let Some(chunk) = packer.finish() { put(chunk).await } else { Ok(()) }
        };
        let packed = packing.await;
        self.free(source.close()).await;
        packed
    }

    /// Passes the records in the chunks from `get` to `sink`, which then has `commands`, and frees the snapshot.
    pub(super) async fn unpack(
        &self,
        mut get: impl AsyncFnMut() -> Result<Option<Vec<u8>>, Reason>,
        sink: &mut dyn Sink,
        commands: u64,
    ) -> Result<(), Reason> {
        let unpacking = async {
            let mut unpacker = Unpacker::default();
            while let Some(chunk) = get().await? {
                let mut rest = &chunk[..];
                while let Some(record) = unpacker.take(&mut rest)? {
                    self.take(sink.write(&record)).await?;
                }
            }
            unpacker.finish()?;
            self.take(sink.finish(commands)).await
        };
        let unpacked = unpacking.await;
        self.free(sink.close()).await;
        unpacked
    }

    async fn free(&self, closing: Step<'_, ()>) {
        if let Err(reason) = self.take(closing).await {
            tracing::warn!("{reason}");
        }
    }
}
