//! How two nodes prove a secret to each other, between a hello and its reply. Format: `schema/users.md`.
//!
//! ```text
//! caller                                      acceptor
//!   hello, with a nonce ─────────────────────────▶
//!   ◀───────────── a nonce; if it lacks the cluster's key, a proof of its password
//!   a proof of the secret that fitted, or else of each of its own ──▶
//!   ◀───────────── a proof of the secret that fitted, if any; then the reply
//! ```
//!
//! A proof covers the whole hello, which names both nodes, so it cannot be passed on to a third. It also lets whoever
//! receives it guess passwords at leisure. So a member proves nothing to a caller before that has proved itself.

use sunstar_acl::{Digest, PeerSecrets};
use sunstar_wire::frame::Frame;
use sunstar_wire::handshake::{Nonce, PeerHello, PeerHelloReply, PeerProof};

use crate::output::PeerCloseReason;

/// The first word of every refusal for want of a proof.
pub(crate) const UNPROVEN_CODE: &str = "NOAUTH";

/// The caller's side of the exchange.
#[derive(Debug)]
pub struct CallerExchange {
    /// The hello's frame, and later the acceptor's nonce.
    transcript: Vec<u8>,
    /// How many `PeerProof`s have arrived.
    step_count: u8,
    is_proven: bool,
}

/// The acceptor's side of the exchange, while it waits for the caller's proofs.
#[derive(Debug)]
pub(crate) struct AcceptorExchange {
    pub(crate) hello: PeerHello,
    transcript: Vec<u8>,
    pub(crate) checks_passwords: bool,
}

impl CallerExchange {
    /// Returns the exchange, and the frame of `hello` that begins it.
    pub fn begin(hello: PeerHello, secrets: &PeerSecrets, nonce: Nonce) -> (Self, Vec<u8>) {
        let mut bytes = Vec::new();
        PeerHello { nonce: secrets.offered().next().map(|_| nonce), ..hello }.encode(&mut bytes);
        let transcript = bytes.clone();
        (Self { transcript, step_count: 0, is_proven: false }, bytes)
    }

    /// Handles a `PeerProof`, and returns the bytes to send, which may be none.
    ///
    /// # Errors
    /// If the frame is malformed or out of turn.
    pub fn handle_proof(
        &mut self,
        secrets: &PeerSecrets,
        frame: &Frame<'_>,
    ) -> Result<Vec<u8>, PeerCloseReason> {
        let PeerProof { nonce, proofs } = PeerProof::parse(frame)?;
        self.step_count += 1;
        match (self.step_count, nonce) {
            (1, Some(nonce)) => self.transcript.extend(nonce),
            (2, None) => {}
            _ => return Err(PeerCloseReason::UnexpectedFrame),
        }
        let fitting = secrets.find(&proofs, &by_acceptor(&self.transcript), true);
        self.is_proven |= fitting.is_some();
        if nonce.is_none() {
            return Ok(Vec::new());
        }
        let own = fitting.into_iter().chain(secrets.offered().filter(|_| fitting.is_none()));
        Ok(encode_step(None, own, &by_caller(&self.transcript)))
    }

    /// Whether the acceptor has proved a secret.
    pub const fn is_proven(&self) -> bool {
        self.is_proven
    }

    /// Returns `reply`, or a refusal in its place if the acceptor has not proved a required secret.
    pub fn vet_reply(&self, secrets: &PeerSecrets, reply: PeerHelloReply) -> PeerHelloReply {
        if self.is_proven || !secrets.is_required {
            return reply;
        }
        let PeerHelloReply { protocol, cluster, node, refusal, .. } = reply;
        let refusal = refusal.filter(|it| it.starts_with(UNPROVEN_CODE) || cluster.0 == 0);
        let refusal = refusal.unwrap_or_else(|| {
            format!(
                "{UNPROVEN_CODE} {node} has not proved this node's password: give all nodes the same \
                 --password-file. If {node} runs an earlier release, start it with this one. Until a cluster has \
                 version 10, --cluster-version-max 9 lets it run 0.1.7"
            )
        });
        PeerHelloReply { protocol, cluster, node, refusal: Some(refusal), ..Default::default() }
    }
}

impl AcceptorExchange {
    /// Returns the exchange for the `hello` in `frame`, and the challenge to send.
    pub(crate) fn begin(
        (hello, frame): (PeerHello, &Frame<'_>),
        secrets: &PeerSecrets,
        nonce: Nonce,
    ) -> (Self, Vec<u8>) {
        let transcript = [frame.bytes, &nonce].concat();
        let password = secrets.own_password.filter(|_| secrets.cluster_key.is_none());
        let challenge = encode_step(Some(nonce), password, &by_acceptor(&transcript));
        (Self { hello, transcript, checks_passwords: true }, challenge)
    }

    /// Checks the caller's proofs. If one fits, returns the proof to send back.
    pub(crate) fn handle_proof(
        &self,
        secrets: &PeerSecrets,
        frame: &Frame<'_>,
    ) -> Result<Option<Vec<u8>>, PeerCloseReason> {
        let proofs = PeerProof::parse(frame)?.proofs;
        let fitting = secrets.find(&proofs, &by_caller(&self.transcript), self.checks_passwords);
        Ok(fitting.map(|it| encode_step(None, [it], &by_acceptor(&self.transcript))))
    }
}

fn by_caller(transcript: &[u8]) -> Vec<u8> {
    [b"caller", transcript].concat()
}

fn by_acceptor(transcript: &[u8]) -> Vec<u8> {
    [b"acceptor", transcript].concat()
}

fn encode_step(
    nonce: Option<Nonce>,
    secrets: impl IntoIterator<Item = Digest>,
    message: &[u8],
) -> Vec<u8> {
    let (proofs, mut bytes) =
        (secrets.into_iter().map(|it| it.prove(message)).collect(), Vec::new());
    PeerProof { nonce, proofs }.encode(&mut bytes);
    bytes
}
