//! The bundled parts, on glommio or `epoll`: a log with direct I/O, TCP, and the system's clocks.

mod clock;
mod disk;
pub(crate) mod host;
mod refusal;
pub(crate) mod runtime;
mod tcp;
#[cfg(test)]
mod tests;
mod timers;
#[cfg(feature = "tls")]
mod tls;
mod watchdog;

pub use clock::SystemClock;
pub use disk::{DiskSnapshotReader, DiskSnapshotWriter, DiskStorage};
pub use tcp::TcpTransport;
#[cfg(feature = "tls")]
pub use tls::TlsConfig;
