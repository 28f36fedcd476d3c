//! The bundled I/O implementations, on glommio or `epoll`: a direct-I/O log, TCP, and the system clocks.

mod affinity;
mod clock;
mod disk;
pub(crate) mod host;
mod os_error;
pub(crate) mod runtime;
mod tcp;
#[cfg(test)]
mod tests;
mod timers;
#[cfg(feature = "tls")]
mod tls;
pub(crate) mod unblock;
mod watchdog;

pub use clock::SystemClock;
pub use disk::{DiskSnapshotReader, DiskSnapshotWriter, DiskStorage};
pub use tcp::TcpTransport;
#[cfg(feature = "tls")]
pub use tls::TlsConfig;
