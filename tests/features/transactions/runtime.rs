//! Tokio as the runtime of the runtime-neutral client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use sunstar::client::asynchronous::{LocalFuture, Runtime};
use sunstar::client::blocking::Clock;
use sunstar_base::{Micros, Time};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(crate) struct Tokio(pub(crate) Clock);

pub(crate) struct Stream(TcpStream);

impl Runtime for Tokio {
    type Stream = Stream;

    fn now(&self) -> Time {
        self.0.now()
    }

    fn connect(&self, address: String) -> LocalFuture<io::Result<Stream>> {
        Box::pin(async { TcpStream::connect(address).await.map(Stream) })
    }

    fn sleep(&self, span: Micros) -> LocalFuture<()> {
        Box::pin(tokio::time::sleep(span.into()))
    }
}

impl futures_lite::AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        Pin::new(&mut self.0).poll_read(context, &mut buffer).map_ok(|()| buffer.filled().len())
    }
}

impl futures_lite::AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
