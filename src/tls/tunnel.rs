//! One connection's session.
//!
//! A session can fail at any time, and then refuses all further bytes: a record may be damaged, and TLS 1.2 cannot
//! renew its keys, which with AES-GCM are good for 2^24 records. Whoever holds it then closes the connection.

use std::io::{self, BufRead, Read, Write};

use rustls::{Connection, Error, StreamOwned, SupportedCipherSuite};

use crate::client::name_of;
use crate::error::{broken, refused};
use crate::leaf::Leaf;

/// The first byte of every TLS connection. No plain one begins so: commands and HTTP are text, and the length of a
/// greeting's frame is a multiple of four.
pub const HANDSHAKE_BYTE: u8 = 22;

/// Plain bytes of one record, at most.
const RECORD_BYTES: usize = 16 << 10;

/// A server keeps this share of its records for the answers to what it has already received.
const RESERVE_DIVISOR: u64 = 256;

/// A blocking connection, with or without TLS.
pub trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// Turns plain bytes into records and back.
#[derive(Debug)]
pub struct Tunnel {
    connection: Connection,
    is_ended: bool,
    /// The other side has sent content, so it has accepted this side, and a failure is no refusal.
    is_accepted: bool,
    /// Records of content that were queued.
    records: u64,
    /// Content was lost. Were any to follow it, the other side would read a stream with a hole.
    has_failed: bool,
}

impl Tunnel {
    pub(crate) fn new(mut connection: Connection) -> Self {
        // Callers limit what they send.
        connection.set_buffer_limit(None);
        Self { connection, is_ended: false, is_accepted: false, records: 0, has_failed: false }
    }

    /// Takes received bytes and hands their content to `take`. Call [`flush`](Self::flush) afterwards, also on error:
    /// the other side then learns why.
    ///
    /// A server that is running out of records [ends](Self::is_ended) its input here. The request that it drops has not
    /// run, so its client can safely send it again; one that ran and could not be answered might run twice.
    ///
    /// # Errors
    /// `PermissionDenied` if either side refuses the other, `ConnectionAborted` if the session fails later.
    pub fn decrypt(&mut self, mut records: &[u8], mut take: impl FnMut(&[u8])) -> io::Result<()> {
        self.is_ended |= self.is_in_reserve();
        while !records.is_empty() && !self.is_ended {
            self.connection.read_tls(&mut records)?;
            let processed = self.connection.process_new_packets();
            // Also after an error: the records before the damaged one are authentic.
            let mut reader = self.connection.reader();
            while let Ok(plain @ [_, ..]) = reader.fill_buf() {
                self.is_accepted = true;
                take(plain);
                let length = plain.len();
                reader.consume(length);
            }
            let explain = if self.is_accepted { broken } else { refused };
            self.is_ended = processed.map_err(|error| explain(&error))?.peer_has_closed();
        }
        Ok(())
    }

    /// Queues bytes. They leave by [`flush`](Self::flush), but not before the handshake is complete.
    ///
    /// # Errors
    /// If there are bytes, and the session has failed or has no records left. Close the connection, after a `flush`.
    pub fn encrypt(&mut self, plain: &[u8]) -> io::Result<()> {
        if plain.is_empty() {
            return Ok(());
        }
        self.records += plain.len().div_ceil(RECORD_BYTES) as u64;
        self.has_failed = self.has_failed || self.connection.writer().write_all(plain).is_err();
        if self.has_failed { Err(broken(&Error::EncryptError)) } else { Ok(()) }
    }

    fn is_in_reserve(&self) -> bool {
        let Connection::Server(server) = &self.connection else { return false };
        let Some(SupportedCipherSuite::Tls12(suite)) = server.negotiated_cipher_suite() else {
            return false;
        };
        let limit = suite.common.confidentiality_limit;
        self.records >= limit - limit / RESERVE_DIVISOR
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

    /// Whether no more content will be received: the other side has said so, or the session is nearly used up.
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
        let checked = leaf.and_then(|leaf| Leaf::of_host(leaf)?.verify_name(&name_of(address)?));
        checked.map_err(|error| refused(&error))
    }

    /// Runs the session over a blocking connection. Pass its errors through [`explain`](crate::explain).
    pub fn over(self, socket: impl Stream + 'static) -> Box<dyn Stream> {
        match self.connection {
            Connection::Client(client) => Blocking::boxed(StreamOwned::new(client, socket)),
            Connection::Server(server) => Blocking::boxed(StreamOwned::new(server, socket)),
        }
    }
}

/// Tells a session that fails from one that was never accepted, since only the first is worth another connection.
struct Blocking<S> {
    session: S,
    is_accepted: bool,
}

impl<S: Stream + 'static> Blocking<S> {
    fn boxed(session: S) -> Box<dyn Stream> {
        Box::new(Self { session, is_accepted: false })
    }
}

impl<S> Blocking<S> {
    fn judge(&self, error: io::Error) -> io::Error {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(cause) if self.is_accepted => broken(cause),
            _ => error,
        }
    }
}

impl<S: Read> Read for Blocking<S> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let count = self.session.read(room).map_err(|error| self.judge(error))?;
        self.is_accepted |= count > 0;
        Ok(count)
    }
}

impl<S: Write> Write for Blocking<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.write(bytes).map_err(|error| self.judge(error))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.session.flush().map_err(|error| self.judge(error))
    }
}
