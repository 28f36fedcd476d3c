//! The TLS session of one connection.
//!
//! A session can fail at any time, and then refuses all further bytes: a record may be damaged, and TLS 1.2 cannot
//! renew its keys, which with AES-GCM are good for 2^24 records. The session's owner must then close the connection.

use std::io::{self, BufRead, Read, Write};

use rustls::{Connection, Error, StreamOwned, SupportedCipherSuite};

use crate::client::server_name;
use crate::error::{handshake_error, session_error};
use crate::leaf::Leaf;

/// The first byte of every TLS connection. No plaintext connection starts with it: Redis commands and HTTP are text,
/// and the length of a native handshake frame is a multiple of four.
pub const HANDSHAKE_BYTE: u8 = 22;

/// The maximum plaintext size of one TLS record.
const RECORD_BYTES: usize = 16 << 10;

/// A server reserves its TLS 1.2 record limit divided by this, for replies to requests that it has already received.
const RECORD_LIMIT_HEADROOM_DIVISOR: u64 = 256;

/// A blocking connection, with or without TLS.
pub trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// A TLS session without I/O, which converts between plaintext and TLS records.
#[derive(Debug)]
pub struct Tunnel {
    connection: Connection,
    has_input_ended: bool,
    /// Whether the peer has sent application data. If so, a later failure is not a rejected handshake.
    has_received_data: bool,
    /// The number of application data records queued so far.
    sent_record_count: u64,
    /// Whether a write has failed. No later data may be sent, or the peer would see a gap in the stream.
    has_failed: bool,
}

impl Tunnel {
    pub(crate) fn new(mut connection: Connection) -> Self {
        // No buffer limit is needed, because callers limit how much they send.
        connection.set_buffer_limit(None);
        Self {
            connection,
            has_input_ended: false,
            has_received_data: false,
            sent_record_count: 0,
            has_failed: false,
        }
    }

    /// Decrypts received bytes and passes the plaintext to `take`. Call [`flush`](Self::flush) afterwards, also on
    /// error: the other side then learns why.
    ///
    /// A server that is running out of records [ends](Self::is_ended) its input here. The request that it drops has not
    /// run, so its client can safely send it again; one that ran and could not be answered might run twice.
    ///
    /// # Errors
    /// `PermissionDenied` if either side refuses the other, `ConnectionAborted` if the session fails later.
    pub fn decrypt(&mut self, mut records: &[u8], mut take: impl FnMut(&[u8])) -> io::Result<()> {
        self.has_input_ended |= self.is_near_record_limit();
        while !records.is_empty() && !self.has_input_ended {
            self.connection.read_tls(&mut records)?;
            let processed = self.connection.process_new_packets();
            // Deliver plaintext even after an error, because the records before the damaged one are authentic.
            let mut reader = self.connection.reader();
            while let Ok(plain @ [_, ..]) = reader.fill_buf() {
                self.has_received_data = true;
                take(plain);
                let length = plain.len();
                reader.consume(length);
            }
            let explain = if self.has_received_data { session_error } else { handshake_error };
            self.has_input_ended = processed.map_err(|error| explain(&error))?.peer_has_closed();
        }
        Ok(())
    }

    /// Queues plaintext. Its records are emitted by [`flush`](Self::flush), but not before the handshake is complete.
    ///
    /// # Errors
    /// If `plain` is not empty and the session has failed or hit its record limit. Then `flush`, and disconnect.
    pub fn encrypt(&mut self, plain: &[u8]) -> io::Result<()> {
        if plain.is_empty() {
            return Ok(());
        }
        self.sent_record_count += plain.len().div_ceil(RECORD_BYTES) as u64;
        self.has_failed = self.has_failed || self.connection.writer().write_all(plain).is_err();
        if self.has_failed { Err(session_error(&Error::EncryptError)) } else { Ok(()) }
    }

    fn is_near_record_limit(&self) -> bool {
        let Connection::Server(server) = &self.connection else { return false };
        let Some(SupportedCipherSuite::Tls12(suite)) = server.negotiated_cipher_suite() else {
            return false;
        };
        let limit = suite.common.confidentiality_limit;
        self.sent_record_count >= limit - limit / RECORD_LIMIT_HEADROOM_DIVISOR
    }

    /// Queues a `close_notify` alert.
    pub fn end(&mut self) {
        self.connection.send_close_notify();
    }

    /// Appends the pending outgoing TLS records to `records`.
    pub fn flush(&mut self, records: &mut Vec<u8>) {
        while self.connection.wants_write() {
            self.connection.write_tls(records).expect("a vector takes everything");
        }
    }

    /// Returns whether the handshake is still in progress, so that the peer is not verified yet.
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Returns whether no more data will be received: the peer sent `close_notify`, or the record limit is near.
    pub const fn is_ended(&self) -> bool {
        self.has_input_ended
    }

    /// Checks that the other side's certificate names the host of `address`.
    ///
    /// # Errors
    /// If it does not, or there is none.
    pub fn check_name(&self, address: &str) -> io::Result<()> {
        let chain = self.connection.peer_certificates().unwrap_or_default();
        let leaf = chain.first().ok_or(Error::NoCertificatesPresented);
        let checked =
            leaf.and_then(|leaf| Leaf::parse_host_cert(leaf)?.verify_name(&server_name(address)?));
        checked.map_err(|error| handshake_error(&error))
    }

    /// Wraps a blocking socket in this TLS session. [`explain`](crate::explain) makes the stream's errors readable.
    pub fn over(self, socket: impl Stream + 'static) -> Box<dyn Stream> {
        match self.connection {
            Connection::Client(client) => BlockingSession::boxed(StreamOwned::new(client, socket)),
            Connection::Server(server) => BlockingSession::boxed(StreamOwned::new(server, socket)),
        }
    }
}

/// A blocking TLS stream that distinguishes a broken session, which merits a reconnect, from a rejected handshake.
struct BlockingSession<S> {
    tls_stream: S,
    has_received_data: bool,
}

impl<S: Stream + 'static> BlockingSession<S> {
    fn boxed(tls_stream: S) -> Box<dyn Stream> {
        Box::new(Self { tls_stream, has_received_data: false })
    }
}

impl<S> BlockingSession<S> {
    fn classify_error(&self, error: io::Error) -> io::Error {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(cause) if self.has_received_data => session_error(cause),
            _ => error,
        }
    }
}

impl<S: Read> Read for BlockingSession<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.tls_stream.read(buffer).map_err(|error| self.classify_error(error))?;
        self.has_received_data |= count > 0;
        Ok(count)
    }
}

impl<S: Write> Write for BlockingSession<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.tls_stream.write(bytes).map_err(|error| self.classify_error(error))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tls_stream.flush().map_err(|error| self.classify_error(error))
    }
}
