//! A thread that does a core's blocking file work, one job after another.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use sunstar_base::Micros;

use super::threads;

/// How often a sleeping job checks its cancellation flag, in µs.
const CANCEL_CHECK_INTERVAL_US: u64 = 4_000;

/// A shared flag that interrupts a running background job.
#[derive(Clone, Debug, Default)]
pub(crate) struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    pub(crate) fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Sleeps for the given time, or until the flag is raised.
    #[expect(clippy::disallowed_methods, reason = "it leaves the disk to others")]
    pub(crate) fn sleep(&self, Micros(mut remaining): Micros) {
        while remaining > 0 && !self.is_raised() {
            let slice = remaining.min(CANCEL_CHECK_INTERVAL_US);
            thread::sleep(Duration::from_micros(slice));
            remaining -= slice;
        }
    }
}

/// A thread that runs jobs in order. Dropping it discards the jobs that wait and joins the thread,
/// so nothing touches a data directory after its lock is released.
pub(crate) struct Worker<J> {
    thread: Option<(Sender<J>, JoinHandle<()>)>,
    stop_flag: CancelFlag,
}

impl<J: Send + 'static> Worker<J> {
    /// Starts a thread that passes each job to `work`, which should return soon once its `CancelFlag` is raised.
    pub(crate) fn start(
        name: &str,
        mut work: impl FnMut(J, &CancelFlag) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, jobs) = channel();
        let stop_flag = CancelFlag::default();
        let flag = stop_flag.clone();
        let run =
            move || jobs.iter().take_while(|_| !flag.is_raised()).for_each(|job| work(job, &flag));
        let thread = threads::spawn(name, run)?;
        Ok(Self { thread: Some((sender, thread)), stop_flag })
    }

    pub(crate) fn submit(&self, job: J) {
        let (jobs, _) = self.thread.as_ref().expect("it runs until it is dropped");
        jobs.send(job).expect("a worker's panic ends the process");
    }
}

impl<J> Drop for Worker<J> {
    fn drop(&mut self) {
        self.stop_flag.raise();
        if let Some((jobs, thread)) = self.thread.take() {
            drop(jobs);
            // Ignore the result of the join, because a panic in the worker thread has already been reported.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_a_worker_interrupts_sleep_and_discards_queued_jobs() {
        let (report, started) = channel();
        let work = move |job: u32, stop: &CancelFlag| {
            report.send(job).unwrap();
            stop.sleep(Micros::from_secs(3_600));
        };
        let worker = Worker::start("test", work).unwrap();
        worker.submit(1);
        worker.submit(2);
        assert_eq!(started.recv(), Ok(1));
        drop(worker);
        assert!(started.recv().is_err());
    }
}
