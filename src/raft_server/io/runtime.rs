//! The async executor for the built-in storage and transport: glommio, or an `epoll` fallback if it cannot start.
//!
//! The fallback is used only inside [`IoBackend::run`]. Elsewhere, the storage and transport must run on the caller's
//! own glommio executor.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use async_executor::LocalExecutor;
use futures_channel::oneshot;
use futures_lite::FutureExt;
use glommio::{LocalExecutorBuilder, Placement};
use rustix::event::epoll::{self, CreateFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::os_error::os_error;
use super::watchdog::Watchdog;
use crate::api::error::Error;

/// The bytes of lockable memory without which glommio does not start.
const GLOMMIO_MEMLOCK: u64 = 512 << 10;

thread_local! {
    /// This thread's executor while it runs on `epoll`.
    static ON_EPOLL: RefCell<Weak<LocalExecutor<'static>>> = const { RefCell::new(Weak::new()) };
}

/// The kernel interface that the bundled I/O uses. File formats, frames and durability do not depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum IoBackend {
    /// `io_uring` where glommio can start, and otherwise `epoll`.
    #[default]
    Auto,
    /// glommio on `io_uring`.
    IoUring,
    /// `epoll`, and a thread for the log's writes. Code on such an executor must not call glommio.
    Epoll,
}

impl IoBackend {
    /// Runs `future` on this thread, in a new executor on which hosts and the bundled parts work.
    ///
    /// # Errors
    /// If `io_uring` is demanded, and the system refuses it, or if file descriptors have run out.
    pub fn run<T>(self, future: impl Future<Output = T>) -> Result<T, Error> {
        if self != Self::Epoll {
            match make_glommio() {
                Ok(executor) => {
                    let _watchdog = Watchdog::for_executor(executor.id(), |work| {
                        drop(executor.spawn(work).detach());
                    });
                    return Ok(executor.run(future));
                }
                Err(reason) if self == Self::IoUring => return Err(os_error(reason)),
                Err(reason) => tracing::warn!("running on epoll: {reason}"),
            }
        }
        check_free_file_descriptors()?;
        let executor = Rc::new(LocalExecutor::new());
        assert!(!is_on_epoll(), "this thread runs an executor already");
        ON_EPOLL.set(Rc::downgrade(&executor));
        Ok(async_io::block_on(executor.run(future)))
    }
}

fn make_glommio() -> Result<glommio::LocalExecutor, String> {
    let Rlimit { current, maximum } = getrlimit(Resource::Memlock);
    if current.is_some_and(|bytes| bytes < GLOMMIO_MEMLOCK) {
        _ = setrlimit(Resource::Memlock, Rlimit { current: maximum, maximum });
    }
    // By default glommio locks 10 MiB, which is more than the usual limit for all of a user's processes.
    LocalExecutorBuilder::new(Placement::Unbound).io_memory(0).make().map_err(|error| {
        format!(
            "cannot set up io_uring ({error}): it needs Linux 5.8 or later with io_uring allowed (see \
             kernel.io_uring_disabled, and a container's seccomp profile), 512 KiB of lockable memory (ulimit -l) \
             and free file descriptors (ulimit -n)"
        )
    })
}

/// Checks that three file descriptors are free, because async-io panics if its poller cannot open them.
fn check_free_file_descriptors() -> Result<(), Error> {
    let opened: Result<Vec<_>, _> = (0..3).map(|_| epoll::create(CreateFlags::CLOEXEC)).collect();
    opened.map(drop).map_err(|error| {
        os_error(format!(
            "cannot set up epoll ({error}): raise the limit of open files (ulimit -n)"
        ))
    })
}

pub(super) fn is_on_epoll() -> bool {
    ON_EPOLL.with_borrow(|executor| executor.strong_count() > 0)
}

/// Returns a watchdog that, until dropped, keeps this thread's executor (possibly the caller's own) from stalling.
pub(super) fn executor_stall_watchdog() -> Option<Rc<Watchdog>> {
    (!is_on_epoll()).then(|| Watchdog::for_executor(glommio::executor().id(), spawn_detached))
}

/// Starts a task on this thread's executor, which may poll it at once.
pub(super) fn spawn(work: impl Future<Output = ()> + 'static) -> SpawnedTask {
    if let Some(executor) = ON_EPOLL.with_borrow(Weak::upgrade) {
        return SpawnedTask::Epoll(executor.spawn(work));
    }
    let (handle, dropped) = oneshot::channel();
    spawn_detached(async { _ = dropped.await }.or(work));
    SpawnedTask::Glommio(handle)
}

/// Like [`spawn`], for a task that runs to its end.
pub(super) fn spawn_detached<T: 'static>(work: impl Future<Output = T> + 'static) {
    match ON_EPOLL.with_borrow(Weak::upgrade) {
        Some(executor) => executor.spawn(work).detach(),
        None => drop(glommio::spawn_local(work).detach()),
    }
}

/// A running future. Dropping it cancels it.
pub(super) enum SpawnedTask {
    /// The task ends by itself when this is dropped, because glommio never frees a task that it cancels.
    Glommio(oneshot::Sender<()>),
    Epoll(async_executor::Task<()>),
}

impl Future for SpawnedTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match self.get_mut() {
            Self::Glommio(handle) => handle.poll_canceled(context),
            Self::Epoll(task) => task.poll(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future;

    use super::*;
    use crate::io::tests::run_test;

    #[test]
    fn cancelled_tasks_leave_no_memory_behind() {
        let kept = allocation_counter::measure(|| {
            run_test(async {
                for _ in 0..2_000 {
                    drop(spawn(future::pending()));
                    future::yield_now().await;
                }
            });
        });
        assert!(kept.count_total > 2_000 && kept.count_current < 500, "{kept:?}");
    }
}
