//! The queue between a node's threads and its standard error.
//!
//! A write to standard error may fail, or block for as long as its reader likes, so a thread of its own does the writing.
//! A full queue drops its oldest lines, because the newest ones say why a process ends.

use std::io::{self, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{LazyLock, OnceLock};
use std::thread;
use std::time::Duration;

use rustix::io::Errno;

use super::threads;

const QUEUED_BYTES_MAX: usize = 4 << 20;

/// How much of the queue's end is kept for a reader that is too slow to take it all before the process ends.
const LAST_WORDS_BYTES: usize = 16 << 10;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How often an ending process polls for the whole queue to be written, and then again for its last words: a second each.
const DRAIN_POLLS_MAX: usize = 200;

static QUEUE: LazyLock<LineQueue> = LazyLock::new(LineQueue::new);
static WRITER: OnceLock<thread::JoinHandle<()>> = OnceLock::new();

/// The process's log of messages. Each write is one line, and neither fails nor blocks.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct MessageLog;

impl MessageLog {
    /// Starts the thread that writes to standard error. Until then, lines are only queued.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start() -> io::Result<()> {
        _ = WRITER.set(threads::spawn("messages", write_forever)?);
        Ok(())
    }

    /// Queues a line, which includes its newline.
    pub fn push(line: &[u8]) {
        QUEUE.push(line);
    }

    /// Gives the queued lines about two seconds to be written. Whoever ends the process calls this first.
    pub fn drain() {
        if WRITER.get().is_none() {
            QUEUE.receiver.try_iter().for_each(|line| _ = QUEUE.write(&line, write_to_stderr));
        } else if !QUEUE.await_empty() {
            QUEUE.trim(LAST_WORDS_BYTES);
            QUEUE.await_empty();
        }
    }

    pub(crate) fn dropped_lines() -> u64 {
        QUEUE.dropped_lines.load(Relaxed)
    }
}

impl Write for MessageLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        Self::push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_forever() {
    let mut reported = 0;
    for line in &QUEUE.receiver {
        let has_caught_up = QUEUE.write(&line, write_to_stderr) && QUEUE.receiver.is_empty();
        let lines = MessageLog::dropped_lines() - reported;
        if has_caught_up && lines > 0 {
            reported += lines;
            tracing::warn!(lines, "log lines were dropped: standard error was full or not read");
        }
    }
}

/// Writes without the standard library's lock, for which other threads would wait.
fn write_to_stderr(bytes: &[u8]) -> Result<usize, Errno> {
    rustix::io::write(io::stderr(), bytes)
}

struct LineQueue {
    sender: flume::Sender<Vec<u8>>,
    receiver: flume::Receiver<Vec<u8>>,
    /// The size of the lines in the channel, and of the one that is being written.
    unwritten_bytes: AtomicUsize,
    dropped_lines: AtomicU64,
    /// Whether the output ends within a line, because a write has failed. Only the writer uses this.
    is_line_open: AtomicBool,
}

impl LineQueue {
    fn new() -> Self {
        let (sender, receiver) = flume::unbounded();
        let (unwritten_bytes, dropped_lines, is_line_open) = Default::default();
        Self { sender, receiver, unwritten_bytes, dropped_lines, is_line_open }
    }

    fn push(&self, line: &[u8]) {
        self.unwritten_bytes.fetch_add(line.len(), Relaxed);
        self.sender.send(line.to_vec()).expect("the queue owns the receiver");
        self.trim(QUEUED_BYTES_MAX);
    }

    /// Drops the oldest lines until at most `bytes_max` are unwritten, or only one line is left.
    fn trim(&self, bytes_max: usize) {
        while self.unwritten_bytes.load(Relaxed) > bytes_max
            && self.receiver.len() > 1
            && let Ok(line) = self.receiver.try_recv()
        {
            self.retire(&line, false);
        }
    }

    /// Writes a line that was taken from the channel, and returns whether all of it was written.
    fn write(&self, line: &[u8], mut output: impl FnMut(&[u8]) -> Result<usize, Errno>) -> bool {
        let mut write_all = |mut rest: &[u8]| {
            while !rest.is_empty() {
                match output(rest) {
                    // Another process that shares the descriptor may have made it non-blocking.
                    Err(Errno::AGAIN | Errno::INTR) => pause(),
                    Ok(0) | Err(_) => return false,
                    Ok(count) => {
                        rest = &rest[count..];
                        self.is_line_open.store(!rest.is_empty(), Relaxed);
                    }
                }
            }
            true
        };
        let is_written = (!self.is_line_open.load(Relaxed) || write_all(b"\n")) && write_all(line);
        self.retire(line, is_written);
        is_written
    }

    fn retire(&self, line: &[u8], is_written: bool) {
        self.dropped_lines.fetch_add(u64::from(!is_written), Relaxed);
        self.unwritten_bytes.fetch_sub(line.len(), Relaxed);
    }

    /// Returns whether all lines were written or dropped in time.
    fn await_empty(&self) -> bool {
        for _ in 0..DRAIN_POLLS_MAX {
            if self.unwritten_bytes.load(Relaxed) == 0 {
                return true;
            }
            pause();
        }
        false
    }
}

#[expect(clippy::disallowed_methods, reason = "a signal handler may sleep, but not wait on a lock")]
fn pause() {
    thread::sleep(POLL_INTERVAL);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_its_oldest_lines() {
        let queue = LineQueue::new();
        (0..7).for_each(|number| queue.push(&vec![number; QUEUED_BYTES_MAX / 4]));
        assert_eq!(queue.dropped_lines.load(Relaxed), 3);
        queue.trim(LAST_WORDS_BYTES);
        assert_eq!(queue.receiver.try_iter().map(|line| line[0]).collect::<Vec<_>>(), [6]);
    }

    #[test]
    fn a_torn_line_does_not_spoil_the_next() {
        let (queue, mut written) = (LineQueue::new(), Vec::new());
        let full = Err(Errno::NOSPC);
        let mut results = [Ok(2), full, full, Ok(1), Ok(3), Err(Errno::AGAIN), Ok(3)].into_iter();
        for line in ["one\n", "two\n", "three\n"] {
            queue.push(line.as_bytes());
            queue.write(&queue.receiver.recv().unwrap(), |bytes| {
                results.next().unwrap().inspect(|&count| written.extend_from_slice(&bytes[..count]))
            });
        }
        assert_eq!(written, b"on\nthree\n");
        assert!(queue.dropped_lines.load(Relaxed) == 2 && queue.await_empty());
    }
}
