//! The transport between a client's state machine and one socket: plain TCP or TLS.

use std::io;

use sunstar_base::{ConnectionId, Time};

use super::machine::Machine;
use crate::api::Access;

#[derive(Debug)]
pub(super) enum Transport {
    Plain,
    #[cfg(feature = "tls")]
    Tls {
        tunnel: Box<sunstar_tls::Tunnel>,
        /// TLS records not yet written to the socket.
        output: Vec<u8>,
    },
}

#[cfg_attr(
    not(feature = "tls"),
    expect(unused_variables, clippy::unnecessary_wraps, reason = "only TLS can fail")
)]
impl Transport {
    pub(super) fn new(address: &str, access: &Access) -> io::Result<Self> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &access.tls {
            return Ok(Self::Tls { tunnel: Box::new(tls.connect(address)?), output: Vec::new() });
        }
        Ok(Self::Plain)
    }

    /// Returns the bytes to write to the socket next. An error ends the connection.
    pub(super) fn unsent<'a>(
        &'a mut self,
        machine: &'a mut impl Machine,
        id: ConnectionId,
    ) -> io::Result<&'a [u8]> {
        match self {
            Self::Plain => Ok(machine.unsent(id)),
            #[cfg(feature = "tls")]
            Self::Tls { tunnel, output } => {
                // Flush the TLS session's own records first, such as the alert after a failure.
                tunnel.flush(output);
                if output.is_empty() && !tunnel.is_handshaking() {
                    // Encrypted bytes count as sent, so encrypt little at a time: after a failure, the rest is known to
                    // be unsent.
                    let portion = machine.unsent(id).chunks(64 << 10).next().unwrap_or_default();
                    tunnel.encrypt(portion)?;
                    machine.handle_sent(id, portion.len());
                    tunnel.flush(output);
                }
                Ok(output)
            }
        }
    }

    /// Records that `count` bytes from `unsent` were written to the socket.
    pub(super) fn on_sent(&mut self, machine: &mut impl Machine, id: ConnectionId, count: usize) {
        match self {
            Self::Plain => machine.handle_sent(id, count),
            #[cfg(feature = "tls")]
            Self::Tls { output, .. } => _ = output.drain(..count),
        }
    }

    /// Passes received bytes to the state machine, which may produce output. An error ends the connection.
    pub(super) fn on_received(
        &mut self,
        machine: &mut impl Machine,
        id: ConnectionId,
        bytes: &[u8],
        now: Time,
    ) -> io::Result<()> {
        match self {
            Self::Plain => machine.handle_bytes(id, bytes, now),
            #[cfg(feature = "tls")]
            Self::Tls { tunnel, .. } => {
                let decrypted = tunnel.decrypt(bytes, |plain| machine.handle_bytes(id, plain, now));
                decrypted.inspect_err(|error| {
                    if error.kind() == io::ErrorKind::PermissionDenied {
                        machine.handle_refusal(&error.to_string());
                    }
                })?;
                if tunnel.is_ended() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        Ok(())
    }
}
