//! One TCP connection of a tokio client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use sunstar_base::{ConnectionId, Time};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};

use super::super::core::Core;

pub(super) enum Connection {
    Opening(Pin<Box<dyn Future<Output = io::Result<TcpStream>> + Send>>),
    Open(TcpStream),
}

impl Connection {
    /// Starts connecting to `address` (`host:port`).
    ///
    /// `rotation` chooses which of the host's addresses is tried first. In a fixed order, a silent
    /// first address would use up the connect timeout of every attempt.
    pub(super) fn open(address: String, rotation: usize) -> Self {
        Self::Opening(Box::pin(async move {
            let mut addresses: Vec<_> = lookup_host(address).await?.collect();
            let first = rotation % addresses.len().max(1);
            addresses.rotate_left(first);
            let stream = TcpStream::connect(addresses.as_slice()).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        }))
    }

    /// Writes what the socket takes and reads once. Returns whether the core was told of an event; if
    /// so, the caller must poll again, because no wake-up may be registered.
    ///
    /// # Errors
    /// If the connection failed or the server closed it.
    pub(super) fn poll(
        &mut self,
        id: ConnectionId,
        core: &mut Core,
        now: Time,
        buffer: &mut [u8],
        context: &mut Context<'_>,
    ) -> io::Result<bool> {
        let mut stream = match self {
            Self::Open(stream) => Pin::new(stream),
            Self::Opening(opening) => {
                let Poll::Ready(stream) = opening.as_mut().poll(context)? else { return Ok(false) };
                *self = Self::Open(stream);
                core.handle_connected(id, now);
                return Ok(true);
            }
        };
        while !core.unsent(id).is_empty() {
            match stream.as_mut().poll_write(context, core.unsent(id))? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => core.handle_sent(id, count),
                Poll::Pending => break,
            }
        }
        let mut received = ReadBuf::new(buffer);
        if stream.poll_read(context, &mut received)?.is_pending() {
            return Ok(false);
        }
        if received.filled().is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        core.handle_bytes(id, received.filled(), now);
        Ok(true)
    }
}
