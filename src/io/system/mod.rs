//! Safe wrappers of the kernel's interfaces. Nothing here knows about the server.

pub(super) mod allocator;
mod block_memory;
pub(super) mod cgroup;
mod clock;
pub(super) mod cpus;
pub(super) mod direct_io;
mod dma_files;
mod epoll;
mod executor;
mod failure;
pub(super) mod fatal_signals;
mod file_io_threads;
pub(super) mod heap_pages;
mod message_log;
mod notifier;
mod operations;
pub(super) mod process;
mod receive_buffers;
mod ring;
pub(super) mod scheduling;
pub(super) mod service_manager;
pub(super) mod socket_buffers;
pub(super) mod syscall_count;
pub(super) mod threads;
mod uring;
mod worker;

pub(super) use block_memory::AlignedBuffer;
pub(super) use clock::{Clock, is_clock_synchronized};
pub(super) use failure::{die, exit, is_disk_full};
pub use message_log::MessageLog;
pub(super) use notifier::{EventFdNotifier, WakingSender};
pub(super) use operations::{Completion, FileIo, Interest, WaitParams};
pub(super) use receive_buffers::ReceivedBuffer;
pub(super) use ring::Ring;
pub(super) use uring::{Features, probe_io_uring};
pub(super) use worker::{CancelFlag, Worker};
