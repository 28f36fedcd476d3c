//! Safe wrappers of the kernel's interfaces. Nothing here knows about the server.

pub(super) mod allocator;
mod bell;
mod block_memory;
pub(super) mod calls;
mod clock;
pub(super) mod cpus;
mod failure;
pub(super) mod fatal_signals;
pub(super) mod process;
mod receive_buffers;
pub(super) mod scheduling;
pub(super) mod service_manager;
pub(super) mod threads;
mod uring;
mod worker;

pub(super) use bell::{Bell, Mailbox};
pub(super) use block_memory::BlockMemory;
pub(super) use clock::{Clock, is_clock_synchronized};
pub(super) use failure::{die, is_disk_full};
pub(super) use uring::{Completion, Features, Interest, Ring, Transfer, Wait};
pub(super) use worker::{Flag, Worker};
