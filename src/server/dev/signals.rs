//! A sleep that Ctrl-C or SIGTERM interrupts, implemented without a thread.

use std::io::{self, ErrorKind, Read};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level::pipe;

/// A listener for SIGINT and SIGTERM.
pub(crate) struct SignalListener {
    /// A socket that becomes readable when a signal arrives.
    signal_socket: UnixStream,
    has_received_signal: bool,
}

impl SignalListener {
    /// Installs handlers for SIGINT and SIGTERM.
    ///
    /// # Errors
    /// If the system has no descriptors left.
    pub(crate) fn listen() -> io::Result<Self> {
        let (signal_socket, sender) = UnixStream::pair()?;
        pipe::register(SIGINT, sender.try_clone()?)?;
        pipe::register(SIGTERM, sender)?;
        Ok(Self { signal_socket, has_received_signal: false })
    }

    /// Sleeps for `time` or until a signal arrives. Returns whether any signal has arrived so far.
    ///
    /// # Panics
    /// If `time` is zero.
    pub(crate) fn wait(&mut self, time: Duration) -> bool {
        self.has_received_signal || self.wait_for_new_signal(time)
    }

    /// Sleeps for `time` or until a new signal arrives. Returns whether a new signal arrived.
    ///
    /// # Panics
    /// If `time` is zero.
    pub(crate) fn wait_for_new_signal(&mut self, time: Duration) -> bool {
        self.signal_socket.set_read_timeout(Some(time)).expect("not zero");
        let received = match self.signal_socket.read(&mut [0; 1]) {
            Ok(_) => true,
            Err(error) => !matches!(
                error.kind(),
                ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
            ),
        };
        self.has_received_signal |= received;
        received
    }
}
