//! The threads that read and write a core's log when `io_uring` is unavailable.
//!
//! They perform the same operations on the same open files as `io_uring` would, so completed writes are equally durable.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use super::notifier::{EventFdNotifier, WakingSender};
use super::operations::{Completion, FileIo};
use super::worker::Worker;

/// The maximum number of I/O threads: enough for the log writes in flight, the end mark and a few reads.
const THREADS_MAX: usize = 8;

pub(super) struct FileIoThreads {
    /// The I/O threads. There is at least one, and another is spawned when all are busy.
    threads: Vec<IoThread>,
    completion_sender: WakingSender<FinishedIo>,
    completions: Receiver<FinishedIo>,
}

struct IoThread {
    worker: Worker<FileIo>,
    in_flight_count: usize,
}

struct FinishedIo {
    thread_index: usize,
    file_io: FileIo,
    result: io::Result<usize>,
}

impl FileIoThreads {
    /// Starts the first I/O thread. `notifier` is signalled whenever an operation completes.
    pub(super) fn start(notifier: &Arc<EventFdNotifier>) -> io::Result<Self> {
        let (completion_sender, completions) = WakingSender::new(notifier);
        let mut started = Self { threads: Vec::new(), completion_sender, completions };
        started.add_thread()?;
        Ok(started)
    }

    pub(super) fn submit(&mut self, transfer: FileIo) {
        if self.threads.len() < THREADS_MAX && self.threads.iter().all(|it| it.in_flight_count > 0)
        {
            // If no thread can be spawned, the operation queues behind a busy one.
            _ = self.add_thread();
        }
        let thread =
            self.threads.iter_mut().min_by_key(|it| it.in_flight_count).expect("one has started");
        thread.in_flight_count += 1;
        thread.worker.submit(transfer);
    }

    pub(super) fn take_completion(&mut self) -> Option<Completion> {
        let FinishedIo { thread_index, file_io, result } = self.completions.try_recv().ok()?;
        self.threads[thread_index].in_flight_count -= 1;
        Some(Completion::FileIoDone(file_io, result))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.threads.iter().any(|it| it.in_flight_count > 0)
    }

    fn add_thread(&mut self) -> io::Result<()> {
        let (mailbox, thread_index) = (self.completion_sender.clone(), self.threads.len());
        let worker = super::threads::start_beside_core(|| {
            Worker::start("log-io", move |mut file_io, _| {
                let result = read_or_write(&mut file_io);
                mailbox.post(FinishedIo { thread_index, file_io, result });
            })
        })?;
        self.threads.push(IoThread { worker, in_flight_count: 0 });
        Ok(())
    }
}

/// Performs one read or write. A short or failed write is not retried; the log handles it.
fn read_or_write(transfer: &mut FileIo) -> io::Result<usize> {
    let FileIo { is_write, file, offset, buffer, length, .. } = transfer;
    let bytes = &mut buffer[..*length];
    if *is_write { file.write_at(bytes, *offset) } else { file.read_at(bytes, *offset) }
}
