//! Adapts an admin connection to hyper's I/O traits, using TLS if the client begins a handshake.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite};
use hyper::rt::ReadBufCursor;
use sunstar_tls::{HANDSHAKE_BYTE, NodeTls, Tunnel};

const READ_BUFFER_BYTES: usize = 4_096;
const WRITE_BYTES_MAX: usize = 64 << 10;

pub(super) struct Transport<S> {
    stream: S,
    tls: Option<Tunnel>,
    /// Plaintext that hyper has not yet read.
    input: VecDeque<u8>,
    /// TLS records not yet written to the socket.
    unsent_tls_records: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Transport<S> {
    /// Detects TLS on a new connection, and waits for the first bytes of a request.
    pub(super) async fn open(mut stream: S, tls: Option<&NodeTls>) -> io::Result<Self> {
        let mut first = [0];
        let count = stream.read(&mut first).await?;
        let tls = tls.filter(|_| first == [HANDSHAKE_BYTE]).map(NodeTls::accept_client);
        let mut transport =
            Self { stream, tls, input: VecDeque::new(), unsent_tls_records: Vec::new() };
        transport.push_input(&first[..count])?;
        poll_fn(|context| transport.poll_fill(context)).await?;
        Ok(transport)
    }

    pub(super) const fn is_plain(&self) -> bool {
        self.tls.is_none()
    }

    fn push_input(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.tls {
            Some(tunnel) => tunnel.decrypt(bytes, |plain| self.input.extend(plain))?,
            None => self.input.extend(bytes),
        }
        Ok(())
    }

    /// Reads until plaintext is available or the stream ends.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.input.is_empty() && !self.tls.as_ref().is_some_and(Tunnel::is_ended) {
            ready!(self.poll_drain(context))?;
            let mut bytes = [0; READ_BUFFER_BYTES];
            let count = ready!(Pin::new(&mut self.stream).poll_read(context, &mut bytes))?;
            if count == 0 {
                break;
            }
            // On a TLS error, try to send the alert that explains it to the client.
            self.push_input(&bytes[..count]).inspect_err(|_| _ = self.poll_drain(context))?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(tunnel) = &mut self.tls {
            tunnel.flush(&mut self.unsent_tls_records);
        }
        while !self.unsent_tls_records.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent_tls_records))?
            {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => _ = self.unsent_tls_records.drain(..count),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> hyper::rt::Read for Transport<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_fill(context))?;
        let count = self.input.len().min(buffer.remaining());
        buffer.put_slice(&self.input.make_contiguous()[..count]);
        self.input.drain(..count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> hyper::rt::Write for Transport<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_drain(context))?;
        let Some(tunnel) = &mut self.tls else {
            return Pin::new(&mut self.stream).poll_write(context, bytes);
        };
        let count = bytes.len().min(WRITE_BYTES_MAX);
        tunnel.encrypt(&bytes[..count])?;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(tunnel) = &mut self.tls {
            tunnel.end();
        }
        // Ignore errors, because a client that has its response may already have disconnected.
        if ready!(self.poll_drain(context)).is_ok() {
            _ = ready!(Pin::new(&mut self.stream).poll_close(context));
        }
        Poll::Ready(Ok(()))
    }
}
