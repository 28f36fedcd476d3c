//! Which connections have proved a secret (`crate::proof`), and what becomes of the others once that is required.

use sunstar_acl::{Digest, PeerSecrets};
use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{Micros, Time};
use sunstar_wire::frame::Frame;
use sunstar_wire::handshake::{Nonce, PeerHello, PeerHelloReply};

use super::Peering;
use crate::output::{Output, PeerCloseReason};
use crate::proof::{AcceptorExchange, CallerExchange};

/// When a cluster closes, its nodes replace their unproven connections after this time, in which the table of users with
/// the cluster's key spreads over them.
const REDIAL_DELAY: Micros = Micros::from_secs(1);
/// The unproven connections that their callers have not replaced by then are closed.
const CLOSE_DELAY: Micros = Micros::from_secs(4);

/// One core's secrets, and its exchanges under way.
#[derive(Debug)]
pub(super) struct Proofs<S> {
    pub(super) secrets: PeerSecrets,
    /// The secret from which the nonces follow, and how many were drawn.
    nonce_source: (Digest, u64),
    calling: VecMap<S, CallerExchange>,
    accepting: VecMap<S, AcceptorExchange>,
    /// The established connections on which the other node has proved nothing.
    unproven: VecSet<S>,
    /// Since when proofs are required, until no unproven connection is left.
    required_since: Option<Time>,
}

impl<S: Copy + Ord> Proofs<S> {
    pub(super) fn new(nonce_seed: &[u8]) -> Self {
        Self {
            secrets: PeerSecrets::default(),
            nonce_source: (Digest::new(nonce_seed), 0),
            calling: VecMap::new(),
            accepting: VecMap::new(),
            unproven: VecSet::new(),
            required_since: None,
        }
    }

    /// Returns the frame of `hello`, with which `socket` begins.
    pub(super) fn begin_call(&mut self, socket: S, hello: PeerHello) -> Vec<u8> {
        let nonce = self.draw_nonce();
        let (exchange, bytes) = CallerExchange::begin(hello, &self.secrets, nonce);
        self.calling.insert(socket, exchange);
        bytes
    }

    /// Returns the challenge for a caller's `hello`.
    pub(super) fn challenge(&mut self, socket: S, hello: (PeerHello, &Frame<'_>)) -> Vec<u8> {
        let nonce = self.draw_nonce();
        let (exchange, bytes) = AcceptorExchange::begin(hello, &self.secrets, nonce);
        self.accepting.insert(socket, exchange);
        bytes
    }

    pub(super) fn take_challenged(&mut self, socket: S) -> Option<AcceptorExchange> {
        self.accepting.remove(&socket)
    }

    /// Records an established connection without a proof.
    pub(super) fn mark_unproven(&mut self, now: Time, socket: S) {
        self.unproven.insert(socket);
        if self.secrets.is_required {
            self.required_since.get_or_insert(now);
        }
    }

    pub(super) fn forget(&mut self, socket: S) {
        self.calling.remove(&socket);
        self.accepting.remove(&socket);
        self.unproven.remove(&socket);
    }

    fn draw_nonce(&mut self) -> Nonce {
        let (seed, count) = &mut self.nonce_source;
        *count += 1;
        *seed.prove(&count.to_le_bytes()).first_chunk().expect("a proof is longer")
    }
}

impl<S: Copy + Ord> Peering<S> {
    /// Sets what this node proves and requires from now on.
    pub fn set_secrets(&mut self, now: Time, secrets: PeerSecrets) {
        let since = self.proofs.required_since.unwrap_or(now);
        self.proofs.required_since = secrets.is_required.then_some(since);
        self.proofs.secrets = secrets;
    }

    /// Whether a peer that proves no secret is refused.
    pub const fn requires_proofs(&self) -> bool {
        self.proofs.secrets.is_required
    }

    /// Whether a member is known to run at this client address, or need not be.
    pub fn trusts_client_address(&self, address: &str) -> bool {
        let mut listed = self.map.nodes.iter().filter(|it| it.client_address == address);
        !self.requires_proofs() || listed.all(|it| self.nodes.get(&it.id).is_none_or(|it| it.up))
    }

    /// Lets the caller on `socket` prove only the cluster's key, because its address has tried too many passwords.
    pub fn ignore_passwords(&mut self, socket: S) {
        if let Some(exchange) = self.proofs.accepting.get_mut(&socket) {
            exchange.checks_passwords = false;
        }
    }

    /// Handles a `PeerProof` from a node that this core has called.
    pub(super) fn handle_acceptors_proof(
        &mut self,
        socket: S,
        frame: &Frame<'_>,
    ) -> Result<(), PeerCloseReason> {
        let exchange = self.proofs.calling.get_mut(&socket).expect("it began with the hello");
        let bytes = exchange.handle_proof(&self.proofs.secrets, frame)?;
        self.outputs.extend((!bytes.is_empty()).then_some(Output::Send(socket, bytes)));
        Ok(())
    }

    /// Parses the reply to this core's hello. Nothing in it is believed without a required proof.
    pub(super) fn take_proven_reply(
        &mut self,
        now: Time,
        socket: S,
        frame: &Frame<'_>,
    ) -> Result<PeerHelloReply, PeerCloseReason> {
        let exchange = self.proofs.calling.remove(&socket).expect("it began with the hello");
        let reply = exchange.vet_reply(&self.proofs.secrets, PeerHelloReply::parse(frame)?);
        if !exchange.is_proven() {
            if self.requires_proofs() {
                return Err(PeerCloseReason::RefusedByPeer(reply.refusal.unwrap_or_default()));
            }
            self.proofs.mark_unproven(now, socket);
        }
        Ok(reply)
    }

    /// Ends the connections from before proofs were required, without a node counting as down for it.
    pub(super) fn replace_unproven_connections(&mut self, now: Time) {
        let Some(since) = self.proofs.required_since.filter(|&it| now >= it + REDIAL_DELAY) else {
            return;
        };
        for socket in self.proofs.unproven.iter().copied().collect::<Vec<_>>() {
            self.redial(now, socket);
            if now >= since + CLOSE_DELAY {
                self.close(now, socket, PeerCloseReason::Superseded);
            }
        }
        self.proofs.required_since.take_if(|_| self.proofs.unproven.is_empty());
    }
}
