//! A connected socket, with its TLS session if the transport has certificates.

#[cfg(feature = "tls")]
use std::cell::RefCell;
use std::io::{self, IoSlice};
#[cfg(feature = "tls")]
use std::task::ready;
use std::task::{Context, Poll};

#[cfg(feature = "tls")]
use super::faults::Fault;
use super::socket::Socket;
#[cfg(feature = "tls")]
use crate::{api::members::Address, io::tls::Session};

/// A byte stream over TCP or TLS. After a write that accepted nothing, the next must start with the same bytes.
pub(super) struct Channel {
    pub socket: Socket,
    /// The TLS session, with its handshake complete; `None` for plain TCP.
    #[cfg(feature = "tls")]
    tls_session: Option<RefCell<Session>>,
}

impl Channel {
    pub(super) fn without_tls(socket: Socket) -> Self {
        Self {
            socket,
            #[cfg(feature = "tls")]
            tls_session: None,
        }
    }

    /// Passes received bytes to `consume`, or an empty slice if the peer has closed the connection.
    pub(super) fn poll_read<T>(
        &self,
        context: &mut Context<'_>,
        consume: impl FnOnce(&[u8]) -> T,
    ) -> Poll<io::Result<T>> {
        #[cfg(feature = "tls")]
        if let Some(session) = &self.tls_session {
            let (mut session, mut is_open) = (session.borrow_mut(), true);
            while is_open && !session.has_plaintext() {
                is_open = ready!(self.socket.poll_read(context, |it| session.receive(it)))??;
            }
            return Poll::Ready(Ok(session.consume_plaintext(consume)));
        }
        self.socket.poll_read(context, consume)
    }

    /// Writes without blocking, and returns the number of bytes written. An error yields 0, and recurs on the next write.
    pub(super) fn write(&self, slices: &[IoSlice<'_>]) -> usize {
        #[cfg(feature = "tls")]
        if let Some(session) = &self.tls_session {
            let written =
                session.borrow_mut().poll_write(slices, |it| self.socket.write(it).into());
            return if let Poll::Ready(Ok(count)) = written { count } else { 0 };
        }
        self.socket.write(slices).unwrap_or(0)
    }

    pub(super) fn poll_write(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        #[cfg(feature = "tls")]
        if let Some(session) = &self.tls_session {
            let mut session = session.borrow_mut();
            return session.poll_write(slices, |it| self.socket.poll_write(context, it));
        }
        self.socket.poll_write(context, slices)
    }
}

#[cfg(feature = "tls")]
impl Channel {
    /// Completes once the other end's certificate is verified.
    pub(super) async fn handshake(socket: Socket, mut session: Session) -> Result<Self, Fault> {
        std::future::poll_fn(|context| {
            loop {
                ready!(session.poll_flush(|it| socket.poll_write(context, it)))
                    .map_err(Fault::from_io)?;
                if !session.is_handshaking() {
                    return Poll::Ready(Ok(()));
                }
                match ready!(socket.poll_read(context, |it| session.receive(it))).flatten() {
                    Ok(true) => {}
                    Ok(false) => return Poll::Ready(Err(Fault::Closed)),
                    Err(error) => {
                        // Try to send the TLS alert, so that the peer learns why the handshake failed.
                        _ = session.poll_flush(|it| socket.write(it).into());
                        return Poll::Ready(Err(Fault::from_io(error)));
                    }
                }
            }
        })
        .await?;
        Ok(Self { socket, tls_session: Some(session.into()) })
    }

    /// Checks that the peer's certificate is valid for `address`.
    pub(super) fn check_peer_name(&self, address: &Address) -> Result<(), Fault> {
        let Some(session) = &self.tls_session else { return Ok(()) };
        session.borrow().check_peer_name(address).map_err(Fault::Refused)
    }
}
