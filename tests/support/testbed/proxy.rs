//! A TCP proxy that can delay, drop or modify the traffic of a server.
//!
//! ```text
//!  client ──► upstream pump ───► server       each connection has two pumps, each in a thread;
//!         ◄── downstream pump ◄──             when either returns, the connection is closed
//! ```
//!
//! A pump is a function of two sockets, `(from, to)`, such as [`copy`].

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::address::free_address;

/// Listens in the place of a server until it is dropped. Connections that are open then stay open.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    listener: TcpListener,
}

impl Proxy {
    /// Takes connections for the server at `target`, whenever that listens. `pumps` makes the upstream and the
    /// downstream pump of each.
    ///
    /// # Panics
    /// If there is no free port.
    pub fn new<Up, Down>(
        target: SocketAddr,
        pumps: impl FnMut() -> (Up, Down) + Send + 'static,
    ) -> Self
    where
        Up: FnOnce(&TcpStream, &TcpStream) -> io::Result<()> + Send + 'static,
        Down: FnOnce(&TcpStream, &TcpStream) -> io::Result<()> + Send + 'static,
    {
        Self::at(free_address(), target, pumps).expect("a reserved port")
    }

    /// Starts a proxy like `new`, listening at `address`.
    ///
    /// # Errors
    /// If it cannot listen there.
    pub fn at<Up, Down>(
        address: SocketAddr,
        target: SocketAddr,
        mut pumps: impl FnMut() -> (Up, Down) + Send + 'static,
    ) -> io::Result<Self>
    where
        Up: FnOnce(&TcpStream, &TcpStream) -> io::Result<()> + Send + 'static,
        Down: FnOnce(&TcpStream, &TcpStream) -> io::Result<()> + Send + 'static,
    {
        let listener = TcpListener::bind(address)?;
        let accepting = listener.try_clone()?;
        thread::spawn(move || {
            while let Ok((client, _)) = accepting.accept() {
                let (up, down) = pumps();
                // A server that is down looks like one that closes at once.
                thread::spawn(move || serve(&client, &TcpStream::connect(target)?, up, down));
            }
        });
        Ok(Self { address, listener })
    }

    /// A proxy that passes every byte on `delay` after it came, in both directions.
    pub fn delaying(target: SocketAddr, delay: Duration) -> Self {
        let pump = move |from: &TcpStream, to: &TcpStream| copy_late(from, to, delay);
        Self::new(target, move || (pump, pump))
    }

    /// Returns the proxy's listen address.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // This makes the waiting `accept` fail, which ends its thread.
        _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Read);
    }
}

/// The pump that changes nothing.
///
/// # Errors
/// If either socket fails.
pub fn copy(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    io::copy(&mut from, &mut to).map(drop)
}

/// The pump that delays. Reading goes on while earlier bytes wait, so the delay does not limit the throughput.
///
/// # Errors
/// If `to` fails.
pub fn copy_late(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) -> io::Result<()> {
    let (sender, chunks) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                if sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                    break;
                }
            }
        });
        let written = chunks.into_iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        // After a failed write the reader may still be waiting.
        _ = from.shutdown(Shutdown::Read);
        written
    })
}

fn serve(
    client: &TcpStream,
    server: &TcpStream,
    up: impl FnOnce(&TcpStream, &TcpStream) -> io::Result<()> + Send,
    down: impl FnOnce(&TcpStream, &TcpStream) -> io::Result<()>,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    // A shutdown fails if the other direction was faster, which is all right.
    let close = |_: io::Result<()>| _ = [client, server].map(|it| it.shutdown(Shutdown::Both));
    thread::scope(|scope| {
        scope.spawn(|| close(up(client, server)));
        close(down(server, client));
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect(proxy: impl FnOnce(SocketAddr) -> Proxy) -> (Proxy, TcpStream, TcpStream) {
        let server = TcpListener::bind(free_address()).unwrap();
        let proxy = proxy(server.local_addr().unwrap());
        let client = TcpStream::connect(proxy.address()).unwrap();
        (proxy, client, server.accept().unwrap().0)
    }

    #[test]
    fn delayed_bytes_arrive_whole_in_order_and_no_earlier() {
        let delay = Duration::from_millis(20);
        let (_proxy, mut client, mut server) = connect(|target| Proxy::delaying(target, delay));
        let sent: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
        let begun = Instant::now();
        thread::scope(|scope| {
            scope.spawn(|| {
                client.write_all(&sent).unwrap();
                client.shutdown(Shutdown::Write).unwrap();
            });
            let mut received = Vec::new();
            server.read_to_end(&mut received).unwrap();
            assert!(received == sent);
        });
        assert!(begun.elapsed() >= delay);
    }

    #[test]
    fn a_pump_that_returns_closes_both_sides_and_a_dropped_proxy_refuses() {
        let one_byte =
            |from: &TcpStream, mut to: &TcpStream| io::copy(&mut from.take(1), &mut to).map(drop);
        let (proxy, client, mut server) = connect(|to| Proxy::new(to, move || (copy, one_byte)));
        server.write_all(b"a").unwrap();
        assert_eq!(io::read_to_string(client).unwrap(), "a");
        assert_eq!(io::read_to_string(server).unwrap(), "");
        let address = proxy.address();
        drop(proxy);
        assert!(TcpStream::connect(address).is_err());
    }
}
