//! One connection's TLS session, with its buffered plaintext and ciphertext. No I/O.

use std::io::{self, ErrorKind, IoSlice};
use std::task::{Poll, ready};

use sunstar_tls::Tunnel;

use crate::api::members::Address;

/// The maximum number of bytes encrypted ahead of writing them to the socket.
const ENCRYPT_BYTES_MAX: usize = 64 << 10;

pub(crate) struct Session {
    tunnel: Tunnel,
    /// Decrypted bytes that the reader has not taken.
    received_plaintext: Vec<u8>,
    /// The TLS records not yet written to the socket.
    unsent_tls: Vec<u8>,
    /// The plaintext that has been encrypted, but not yet reported to the caller as written.
    unreported_plaintext: Vec<u8>,
}

impl Session {
    pub(super) fn new(tunnel: Tunnel) -> Self {
        Self {
            tunnel,
            received_plaintext: Vec::new(),
            unsent_tls: Vec::new(),
            unreported_plaintext: Vec::new(),
        }
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.tunnel.is_handshaking()
    }

    /// Checks that the other end's certificate names the host of `address`.
    pub(crate) fn check_peer_name(&self, address: &Address) -> io::Result<()> {
        self.tunnel.check_name(address.as_str())
    }

    /// Decrypts TLS records received from the socket. Returns false if the peer has ended the stream.
    pub(crate) fn receive(&mut self, records: &[u8]) -> io::Result<bool> {
        self.tunnel.decrypt(records, |plain| self.received_plaintext.extend_from_slice(plain))?;
        Ok(!records.is_empty() && !self.tunnel.is_ended())
    }

    pub(crate) fn has_plaintext(&self) -> bool {
        !self.received_plaintext.is_empty()
    }

    /// Passes the decrypted bytes to `consume`.
    pub(crate) fn consume_plaintext<T>(&mut self, consume: impl FnOnce(&[u8]) -> T) -> T {
        let result = consume(&self.received_plaintext);
        self.received_plaintext.clear();
        result
    }

    /// Encrypts a prefix of `slices`, and returns its length once `send` has accepted all its TLS records. Until then,
    /// each call must pass the same bytes again. An empty send queue thus means that nothing is left to send.
    pub(crate) fn poll_write(
        &mut self,
        slices: &[IoSlice<'_>],
        send: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if self.unreported_plaintext.is_empty() {
            for slice in slices {
                let count = slice.len().min(ENCRYPT_BYTES_MAX - self.unreported_plaintext.len());
                self.unreported_plaintext.extend_from_slice(&slice[..count]);
            }
            let encrypted = self.tunnel.encrypt(&self.unreported_plaintext);
            encrypted.inspect_err(|_| self.unreported_plaintext.clear())?;
        }
        ready!(self.poll_flush(send))?;
        let count = self.unreported_plaintext.len();
        self.unreported_plaintext.clear();
        Poll::Ready(Ok(count))
    }

    /// Passes all pending TLS records to `send`.
    pub(crate) fn poll_flush(
        &mut self,
        mut send: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<()>> {
        self.tunnel.flush(&mut self.unsent_tls);
        while !self.unsent_tls.is_empty() {
            match ready!(send(&[IoSlice::new(&self.unsent_tls)]))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => _ = self.unsent_tls.drain(..count),
            }
        }
        Poll::Ready(Ok(()))
    }
}
