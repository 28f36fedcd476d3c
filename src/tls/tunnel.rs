//! One connection's session.

use std::io::{self, BufRead, Read, Write};

use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls::{Connection, Error, StreamOwned};

use crate::client::name_of;
use crate::error::refused;

/// The first byte of every TLS connection. No plain one begins so: commands and HTTP are text, and the length of a
/// greeting's frame is a multiple of four.
pub const HANDSHAKE_BYTE: u8 = 22;

/// A blocking connection, with or without TLS.
pub trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// Turns plain bytes into records and back.
#[derive(Debug)]
pub struct Tunnel {
    connection: Connection,
    is_ended: bool,
}

impl Tunnel {
    pub(crate) fn new(mut connection: Connection) -> Self {
        // Callers limit what they send.
        connection.set_buffer_limit(None);
        Self { connection, is_ended: false }
    }

    /// Takes received bytes and hands their content to `take`. Call [`flush`](Self::flush) afterwards, also on error:
    /// the other side then learns why.
    ///
    /// # Errors
    /// If the other side or its bytes are refused.
    pub fn decrypt(&mut self, mut records: &[u8], mut take: impl FnMut(&[u8])) -> io::Result<()> {
        while !records.is_empty() && !self.is_ended {
            self.connection.read_tls(&mut records)?;
            self.is_ended = self
                .connection
                .process_new_packets()
                .map_err(|error| refused(&error))?
                .peer_has_closed();
            let mut reader = self.connection.reader();
            while let Ok(plain @ [_, ..]) = reader.fill_buf() {
                take(plain);
                let length = plain.len();
                reader.consume(length);
            }
        }
        Ok(())
    }

    /// Queues bytes. They leave by [`flush`](Self::flush), but not before the handshake is complete.
    pub fn encrypt(&mut self, plain: &[u8]) {
        self.connection.writer().write_all(plain).expect("its buffer has no limit");
    }

    /// Queues the notice that nothing follows.
    pub fn end(&mut self) {
        self.connection.send_close_notify();
    }

    /// Appends what is to be sent.
    pub fn flush(&mut self, records: &mut Vec<u8>) {
        while self.connection.wants_write() {
            self.connection.write_tls(records).expect("a vector takes everything");
        }
    }

    /// Whether the other side is not verified yet.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Whether the other side has said that nothing follows.
    pub const fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// Checks that the other side's certificate names the host of `address`.
    ///
    /// # Errors
    /// If it does not, or there is none.
    pub fn check_name(&self, address: &str) -> io::Result<()> {
        let leaf = self
            .connection
            .peer_certificates()
            .and_then(<[_]>::first)
            .ok_or(Error::NoCertificatesPresented);
        let checked = leaf.and_then(|leaf| {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, &name_of(address)?)
        });
        checked.map_err(|error| refused(&error))
    }

    /// Runs the session over a blocking connection. Pass its errors through [`explain`](crate::explain).
    pub fn over(self, socket: impl Stream + 'static) -> Box<dyn Stream> {
        match self.connection {
            Connection::Client(client) => Box::new(StreamOwned::new(client, socket)),
            Connection::Server(server) => Box::new(StreamOwned::new(server, socket)),
        }
    }
}
