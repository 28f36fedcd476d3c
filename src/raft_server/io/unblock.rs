//! Runs a state machine's slow work on another thread.

use std::thread;

use futures_channel::oneshot;

use super::affinity::leave_pinned_cpu;
use crate::api::machine::BoxError;
use crate::protocol::panics::catch_panic;
use crate::testing::Simulation;

/// Starts `work` on a new thread, and returns a future of its result, which needs no runtime.
///
/// Use it for the methods of a [`DiskStateMachine`](crate::DiskStateMachine) that block. The work goes on if the future
/// is dropped. In a [`Simulation`] it runs at once on the caller's thread, because virtual time waits for no other.
///
/// # Errors
/// If `work` fails or panics, or the system refuses a thread.
pub fn unblock<T, F>(work: F) -> impl Future<Output = Result<T, BoxError>> + Send + 'static
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, BoxError> + Send + 'static,
{
    let (sender, result) = oneshot::channel();
    let run = move || _ = sender.send(catch_panic(work).unwrap_or_else(|panic| Err(panic.into())));
    let started = if Simulation::is_running_on_this_thread() {
        run();
        Ok(())
    } else {
        let spawned = thread::Builder::new().name("raft-unblock".to_owned()).spawn(|| {
            leave_pinned_cpu();
            run();
        });
        spawned.map(drop)
    };
    async move {
        started?;
        result.await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_on;

    #[test]
    fn work_leaves_the_thread_except_in_a_simulation() {
        let worker = async || unblock(|| Ok(thread::current().id())).await.unwrap();
        assert_eq!(Simulation::new(1).block_on(worker()), thread::current().id());
        assert_ne!(block_on(worker()), thread::current().id());
        let error = block_on(unblock::<(), _>(|| panic!("a bug"))).unwrap_err();
        assert!(error.to_string().contains("a bug"), "{error}");
    }
}
