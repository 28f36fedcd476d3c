//! A thread for calls that block.
//!
//! glommio's own pool would not do: it keeps no order if it has several threads, the application's jobs wait in the same
//! queue, and it panics if the executor ends during a job.

use std::sync::mpsc;
use std::thread;

use futures_channel::oneshot;

use crate::io::affinity::leave_pinned_cpu;
use crate::parts::StorageError;

type Job<S> = Box<dyn FnOnce(&mut S) + Send>;

/// Runs jobs on its state `S`, one at a time and in order. The thread ends after the last clone is dropped.
#[derive(Clone)]
pub(super) struct WorkerThread<S> {
    job_sender: mpsc::Sender<Job<S>>,
}

impl<S: Send + 'static> WorkerThread<S> {
    /// Starts a thread for background work, which leaves the CPU of a pinned host.
    pub(super) fn start(name: &str, state: S) -> Result<Self, StorageError> {
        let worker = Self::start_beside_host(name, state)?;
        drop(worker.queue_job(|_| leave_pinned_cpu()));
        Ok(worker)
    }

    /// Starts a thread on the host's CPUs, for I/O that every command waits for.
    pub(super) fn start_beside_host(name: &str, mut state: S) -> Result<Self, StorageError> {
        let (job_sender, queue) = mpsc::channel::<Job<S>>();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || queue.into_iter().for_each(|job| job(&mut state)))
            .map_err(|error| StorageError::io(format!("start the thread {name}"), error))?;
        Ok(Self { job_sender })
    }

    /// Queues a job, which runs even if its result is not awaited. Its captures are dropped before the result is sent.
    pub(super) fn queue_job<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        _ = self.job_sender.send(Box::new(move |state| _ = sender.send(job(state))));
        result
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> T {
        self.queue_job(job).await.expect("no job panics")
    }
}

#[cfg(test)]
mod tests {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

    use super::*;
    use crate::{block_on, unblock};

    #[test]
    fn background_work_leaves_the_cpu_of_a_pinned_host() {
        let own_cpus = || sched_getaffinity(None).unwrap();
        let background_cpus = move || {
            let disk = block_on(WorkerThread::start("test", ()).unwrap().run(move |()| own_cpus()));
            [disk, block_on(unblock(move || Ok(own_cpus()))).unwrap()]
        };
        let (mut expected, cpu) = (own_cpus(), sched_getcpu());
        assert_eq!(background_cpus(), [expected; 2]);
        let pinned_host = thread::Builder::new().spawn(move || {
            let mut pinned = CpuSet::new();
            pinned.set(cpu);
            sched_setaffinity(None, &pinned).unwrap();
            background_cpus()
        });
        if expected.count() > 1 {
            expected.unset(cpu);
        }
        assert_eq!(pinned_host.unwrap().join().unwrap(), [expected; 2]);
    }
}
