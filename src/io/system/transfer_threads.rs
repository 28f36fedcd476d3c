//! The threads that read and write a core's log where no `io_uring` does.
//!
//! Each makes the call that the ring would make, on the same open file, so a write is just as durable when it completes.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use super::bell::{Bell, Mailbox};
use super::operations::{Completion, Transfer};
use super::worker::Worker;

/// Enough for the log's writes in flight, its end mark and a few reads. Further transfers queue.
const THREADS_MAX: usize = 8;

pub(super) struct TransferThreads {
    /// At least one. Another starts when all are busy.
    threads: Vec<Thread>,
    mailbox: Mailbox<Finished>,
    finished: Receiver<Finished>,
}

struct Thread {
    worker: Worker<Transfer>,
    in_flight: usize,
}

struct Finished {
    /// The position of the thread that made the transfer.
    thread: usize,
    transfer: Transfer,
    result: io::Result<usize>,
}

impl TransferThreads {
    /// Starts the first thread. `bell` rings when there is something to [`take`](Self::take).
    pub(super) fn start(bell: &Arc<Bell>) -> io::Result<Self> {
        let (mailbox, finished) = Mailbox::new(bell);
        let mut started = Self { threads: Vec::new(), mailbox, finished };
        started.add_thread()?;
        Ok(started)
    }

    pub(super) fn give(&mut self, transfer: Transfer) {
        if self.threads.len() < THREADS_MAX && self.threads.iter().all(|it| it.in_flight > 0) {
            // If the system refuses a thread, the transfer only waits longer.
            _ = self.add_thread();
        }
        let thread =
            self.threads.iter_mut().min_by_key(|it| it.in_flight).expect("one has started");
        thread.in_flight += 1;
        thread.worker.give(transfer);
    }

    pub(super) fn take(&mut self) -> Option<Completion> {
        let Finished { thread, transfer, result } = self.finished.try_recv().ok()?;
        self.threads[thread].in_flight -= 1;
        Some(Completion::Transferred(transfer, result))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.threads.iter().any(|it| it.in_flight > 0)
    }

    fn add_thread(&mut self) -> io::Result<()> {
        let (mailbox, thread) = (self.mailbox.clone(), self.threads.len());
        let worker = Worker::start("log-io", move |mut transfer, _| {
            let result = perform(&mut transfer);
            mailbox.post(Finished { thread, transfer, result });
        })?;
        self.threads.push(Thread { worker, in_flight: 0 });
        Ok(())
    }
}

/// A short or failed write is not continued: the log decides what that means.
fn perform(transfer: &mut Transfer) -> io::Result<usize> {
    let Transfer { is_write, file, offset, memory, length, .. } = transfer;
    let bytes = &mut memory[..*length];
    if *is_write { file.write_at(bytes, *offset) } else { file.read_at(bytes, *offset) }
}
