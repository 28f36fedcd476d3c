//! One TCP connection of a tokio client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use sunstar_base::{ConnectionId, Time};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};

use crate::api::Access;
use crate::core::Core;
use crate::drivers::transport::Transport;

pub(super) enum Connection {
    Opening(Pin<Box<dyn Future<Output = io::Result<Self>> + Send>>),
    Open(TcpStream, Transport),
}

impl Connection {
    /// Starts connecting to `address` (`host:port`).
    ///
    /// `rotation` chooses which of the host's addresses is tried first. In a fixed order, a silent
    /// first address would use up the connect timeout of every attempt.
    pub(super) fn open(address: String, access: &Access, rotation: usize) -> Self {
        let transport = Transport::new(&address, access);
        Self::Opening(Box::pin(async move {
            let mut addresses: Vec<_> = lookup_host(address).await?.collect();
            let first = rotation % addresses.len().max(1);
            addresses.rotate_left(first);
            let stream = TcpStream::connect(addresses.as_slice()).await?;
            stream.set_nodelay(true)?;
            Ok(Self::Open(stream, transport?))
        }))
    }

    /// Writes until the socket would block, then reads once. Returns whether the core received an event; if so, the
    /// caller must poll again, because no wake-up may be registered.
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
        let (mut stream, transport) = match self {
            Self::Open(stream, transport) => (Pin::new(stream), transport),
            Self::Opening(opening) => {
                let Poll::Ready(open) = opening.as_mut().poll(context)? else { return Ok(false) };
                *self = open;
                core.handle_connected(id, now);
                return Ok(true);
            }
        };
        while let unsent @ [_, ..] = transport.unsent(core, id)? {
            match stream.as_mut().poll_write(context, unsent)? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => transport.on_sent(core, id, count),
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
        transport.on_received(core, id, received.filled(), now)?;
        Ok(true)
    }
}
