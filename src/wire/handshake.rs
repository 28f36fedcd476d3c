//! Handshake frames, and the failure detector's pings. Format: `schema/handshake.fbs`.
//!
//! Each side first identifies itself by protocol, cluster, node and incarnation. The caller must validate these.

use sunstar_base::{ClusterId, ClusterVersion, CoreId, GroupId, Incarnation, NodeId, WallTime};

use super::WireError;
use super::error::verify_flatbuffer;
use super::frame::{Frame, FrameEncoder, FrameKind, PROTOCOL_VERSION};
use super::generated::handshake as schema;

/// A client's handshake request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientHello {
    /// The sender's `PROTOCOL_VERSION`.
    pub protocol: u32,
    /// The cluster that the client expects, or 0 for any.
    pub cluster: ClusterId,
    /// The group that the client will mostly use. The server moves the socket to that group's core; 0 means any core.
    pub group: GroupId,
    /// The newest cluster version that the client knows.
    pub newest_supported: ClusterVersion,
}

/// A user's name and password, in a [`ClientHello`]'s frame.
pub type Credentials<'a> = (&'a [u8], &'a [u8]);

/// The server's handshake response to a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientHelloReply {
    /// The sender's `PROTOCOL_VERSION`.
    pub protocol: u32,
    /// The server's cluster.
    pub cluster: ClusterId,
    /// The server's node ID.
    pub node: NodeId,
    /// The core that holds the connection.
    pub core: CoreId,
    /// How many cores the node runs.
    pub smp: u16,
    /// Why the connection is about to be closed.
    pub refusal: Option<String>,
    /// The node's admin port; 0 if it has none.
    pub admin_port: u16,
}

/// The purpose of a connection between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum PeerPurpose {
    /// The connection carries the messages between the replicas on two cores.
    #[default]
    ReplicaLink = 0,
    /// The failure detector's pings, between core 0 of both nodes.
    FailureDetector = 1,
}

/// The handshake request of a node that connects to another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerHello {
    /// The sender's `PROTOCOL_VERSION`.
    pub protocol: u32,
    /// The sender's cluster, or 0 if it has none yet and is only inquiring.
    pub cluster: ClusterId,
    /// The sender's node ID.
    pub node: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The sender's core.
    pub core: CoreId,
    /// The core that the sender wants to reach.
    pub wanted_core: CoreId,
    /// How many cores the sender runs.
    pub smp: u16,
    /// The node that the sender expects to reach.
    pub wanted_node: NodeId,
    /// The purpose of the connection.
    pub purpose: PeerPurpose,
    /// The epoch of the sender's shard map.
    pub epoch: u64,
    /// The sender's peer address in its shard map.
    pub address: Option<String>,
    /// The sender's challenge, if it has a secret. It then takes [`PeerProof`]s before the reply.
    pub nonce: Option<Nonce>,
}

/// Random bytes that make a proof worthless on any other connection.
pub type Nonce = [u8; 16];

/// One step of the exchange in which two nodes prove a secret to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerProof {
    /// In the first step: the accepting node's challenge.
    pub nonce: Option<Nonce>,
    /// At most two proofs, each under another secret.
    pub proofs: Vec<[u8; 32]>,
}

/// Bounds the passwords that one connection can try.
const PROOFS_MAX: usize = 2;

/// The handshake response of the node that accepts a peer connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerHelloReply {
    /// The sender's `PROTOCOL_VERSION`.
    pub protocol: u32,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender's node ID.
    pub node: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// How many cores the sender runs.
    pub smp: u16,
    /// Why the connection is about to be closed.
    pub refusal: Option<String>,
    /// The epoch and bytes of the shard map. Sent with a refusal, to a removed node with an older map or to an
    /// inquiring member.
    pub map: Option<(u64, Vec<u8>)>,
    /// Where clients of Redis reach the sender, `host:port`, with commas between several.
    pub resp_address: Option<String>,
    /// The addresses of the sender's standalone-mode listeners, in the format of `resp_address`.
    pub plain_address: Option<String>,
    /// Whether each core of the sender has ports of its own, which follow those of `resp_address`.
    pub has_core_ports: bool,
    /// In a reply to a node that is looking for its cluster: whether the sender has seen it with a data directory.
    pub has_met: bool,
    /// Whether the sender's data directory was created after the cluster first started. Meant for a receiver that does
    /// not belong to a cluster yet.
    pub came_later: bool,
}

/// The failure detector's ping, or the pong that answers it with the same number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ping {
    /// A number that the pinging node chooses, and the pong echoes.
    pub number: u64,
    /// In a ping: all replaced nodes that the sender knows of.
    pub replaced: Vec<Replaced>,
    /// In a pong: the sender's wall clock.
    pub clock: WallTime,
    /// In a ping: whether the pong should include `digest`.
    pub wants_digest: bool,
    /// In a pong: the sender's part of the status page, if the ping requested it.
    pub digest: Vec<u8>,
    /// In a pong: whether the sender refuses writes for lack of RAM.
    pub lacks_ram: bool,
}

/// The record that a node's original incarnation was replaced by another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replaced {
    /// The replaced node.
    pub node: NodeId,
    /// The node's current incarnation.
    pub incarnation: Incarnation,
    /// The approximate Unix time of the replacement in seconds; never 0. Of two records, the higher one wins.
    pub generation: u64,
}

impl ClientHello {
    /// The hello of a client of this release.
    pub const fn new(cluster: ClusterId, group: GroupId) -> Self {
        Self {
            protocol: PROTOCOL_VERSION,
            cluster,
            group,
            newest_supported: ClusterVersion::NEWEST,
        }
    }

    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with_credentials(None, out);
    }

    /// Appends the frame to `out`, with optional credentials.
    pub fn encode_with_credentials(&self, credentials: Option<Credentials<'_>>, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let args = schema::ClientHelloArgs {
            user: credentials.map(|(user, _)| encoder.add_bytes(user)),
            password: credentials.map(|(_, password)| encoder.add_bytes(password)),
            protocol: self.protocol,
            cluster: self.cluster.0,
            group: self.group.0,
            newest_supported: self.newest_supported.0,
        };
        let root = schema::ClientHello::create(encoder.body(), &args);
        encoder.finish(FrameKind::ClientHello, root, out);
    }

    /// Parses a `ClientHello` frame.
    ///
    /// # Errors
    /// If the frame is of another kind or malformed.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let body = frame.body_if_kind_matches(FrameKind::ClientHello)?;
        let hello = verify_flatbuffer::<schema::ClientHello<'_>>(body)?;
        let (cluster, group) = (ClusterId(hello.cluster()), GroupId(hello.group()));
        let newest_supported = ClusterVersion(hello.newest_supported());
        Ok(Self { protocol: hello.protocol(), cluster, group, newest_supported })
    }

    /// The credentials in a frame, if it is a valid hello that has any.
    pub fn credentials<'a>(frame: &Frame<'a>) -> Option<Credentials<'a>> {
        let body = frame.body_if_kind_matches(FrameKind::ClientHello).ok()?;
        let hello = verify_flatbuffer::<schema::ClientHello<'_>>(body).ok()?;
        Some((hello.user()?.bytes(), hello.password()?.bytes()))
    }
}

/// Whether this handshake refusal or Redis error is permanent, so that retrying cannot help.
pub fn is_permanent_refusal(text: &str) -> bool {
    ["NOAUTH ", "WRONGPASS ", "DENIED "].iter().any(|code| text.starts_with(code))
}

impl ClientHelloReply {
    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let body = encoder.body();
        let args = schema::ClientHelloReplyArgs {
            protocol: self.protocol,
            cluster: self.cluster.0,
            node: self.node.0,
            core: self.core.0,
            smp: self.smp,
            refusal: self.refusal.as_deref().map(|text| body.create_string(text)),
            admin_port: self.admin_port,
        };
        let root = schema::ClientHelloReply::create(body, &args);
        encoder.finish(FrameKind::ClientHelloReply, root, out);
    }

    /// Parses a `ClientHelloReply` frame.
    ///
    /// # Errors
    /// If the frame is of another kind or malformed.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let body = frame.body_if_kind_matches(FrameKind::ClientHelloReply)?;
        let reply = verify_flatbuffer::<schema::ClientHelloReply<'_>>(body)?;
        Ok(Self {
            protocol: reply.protocol(),
            cluster: ClusterId(reply.cluster()),
            node: NodeId(reply.node()),
            core: CoreId(reply.core()),
            smp: reply.smp(),
            refusal: reply.refusal().map(str::to_owned),
            admin_port: reply.admin_port(),
        })
    }
}

impl PeerPurpose {
    fn from_number(number: u8) -> Result<Self, WireError> {
        match number {
            0 => Ok(Self::ReplicaLink),
            1 => Ok(Self::FailureDetector),
            other => Err(WireError::UnknownPurpose(other)),
        }
    }
}

impl PeerHello {
    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let args = schema::PeerHelloArgs {
            protocol: self.protocol,
            cluster: self.cluster.0,
            node: self.node.0,
            incarnation: self.incarnation.0,
            core: self.core.0,
            wanted_core: self.wanted_core.0,
            smp: self.smp,
            wanted_node: self.wanted_node.0,
            purpose: self.purpose as u8,
            epoch: self.epoch,
            address: self.address.as_deref().map(|text| encoder.body().create_string(text)),
            nonce: self.nonce.map(|it| encoder.add_bytes(&it)),
        };
        let root = schema::PeerHello::create(encoder.body(), &args);
        encoder.finish(FrameKind::PeerHello, root, out);
    }

    /// Parses a `PeerHello` frame.
    ///
    /// # Errors
    /// If the frame is of another kind or malformed, or its purpose is unknown.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let body = frame.body_if_kind_matches(FrameKind::PeerHello)?;
        let hello = verify_flatbuffer::<schema::PeerHello<'_>>(body)?;
        Ok(Self {
            protocol: hello.protocol(),
            cluster: ClusterId(hello.cluster()),
            node: NodeId(hello.node()),
            incarnation: Incarnation(hello.incarnation()),
            core: CoreId(hello.core()),
            wanted_core: CoreId(hello.wanted_core()),
            smp: hello.smp(),
            wanted_node: NodeId(hello.wanted_node()),
            purpose: PeerPurpose::from_number(hello.purpose())?,
            epoch: hello.epoch(),
            address: hello.address().map(str::to_owned),
            nonce: hello.nonce().and_then(|it| it.bytes().try_into().ok()),
        })
    }
}

impl PeerProof {
    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let args = schema::PeerProofArgs {
            nonce: self.nonce.map(|it| encoder.add_bytes(&it)),
            proofs: Some(encoder.add_bytes(self.proofs.as_flattened())),
        };
        let root = schema::PeerProof::create(encoder.body(), &args);
        encoder.finish(FrameKind::PeerProof, root, out);
    }

    /// Parses a `PeerProof` frame.
    ///
    /// # Errors
    /// If the frame is of another kind or malformed, or has too many proofs.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let body = frame.body_if_kind_matches(FrameKind::PeerProof)?;
        let step = verify_flatbuffer::<schema::PeerProof<'_>>(body)?;
        let (proofs, _) = step.proofs().map_or(&[][..], |it| it.bytes()).as_chunks();
        if proofs.len() > PROOFS_MAX {
            let (count, max) = (proofs.len(), PROOFS_MAX);
            return Err(WireError::TooManyItems { what: "proofs", count, max });
        }
        let nonce = step.nonce().and_then(|it| it.bytes().try_into().ok());
        Ok(Self { nonce, proofs: proofs.to_vec() })
    }
}

impl PeerHelloReply {
    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let body = encoder.body();
        let args = schema::PeerHelloReplyArgs {
            protocol: self.protocol,
            cluster: self.cluster.0,
            node: self.node.0,
            incarnation: self.incarnation.0,
            smp: self.smp,
            refusal: self.refusal.as_deref().map(|text| body.create_string(text)),
            map: self.map.as_ref().map(|(_, map)| body.create_vector(map)),
            epoch: self.map.as_ref().map_or(0, |(epoch, _)| *epoch),
            resp_address: self.resp_address.as_deref().map(|text| body.create_string(text)),
            plain_address: self.plain_address.as_deref().map(|text| body.create_string(text)),
            has_met: self.has_met,
            came_later: self.came_later,
            has_core_ports: self.has_core_ports,
        };
        let root = schema::PeerHelloReply::create(body, &args);
        encoder.finish(FrameKind::PeerHelloReply, root, out);
    }

    /// Parses a `PeerHelloReply` frame.
    ///
    /// # Errors
    /// If the frame is of another kind or malformed.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let body = frame.body_if_kind_matches(FrameKind::PeerHelloReply)?;
        let reply = verify_flatbuffer::<schema::PeerHelloReply<'_>>(body)?;
        Ok(Self {
            protocol: reply.protocol(),
            cluster: ClusterId(reply.cluster()),
            node: NodeId(reply.node()),
            incarnation: Incarnation(reply.incarnation()),
            smp: reply.smp(),
            refusal: reply.refusal().map(str::to_owned),
            map: reply.map().map(|map| (reply.epoch(), map.bytes().to_vec())),
            resp_address: reply.resp_address().map(str::to_owned),
            plain_address: reply.plain_address().map(str::to_owned),
            has_core_ports: reply.has_core_ports(),
            has_met: reply.has_met(),
            came_later: reply.came_later(),
        })
    }
}

impl Ping {
    /// Appends a `Ping` frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with_kind(FrameKind::Ping, out);
    }

    /// Appends a `Pong` frame to `out`.
    pub fn encode_pong(&self, out: &mut Vec<u8>) {
        self.encode_with_kind(FrameKind::Pong, out);
    }

    fn encode_with_kind(&self, kind: FrameKind, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let body = encoder.body();
        let written =
            |it: &Replaced| schema::Replaced::new(it.node.0, it.incarnation.0, it.generation);
        let replaced = self.replaced.iter().map(written).collect::<Vec<_>>();
        let replaced = (!replaced.is_empty()).then(|| body.create_vector(&replaced));
        let digest = (!self.digest.is_empty()).then(|| body.create_vector(&self.digest));
        let Self { number, clock: WallTime(clock), wants_digest, lacks_ram, .. } = *self;
        let args = schema::PingArgs { number, replaced, clock, wants_digest, digest, lacks_ram };
        let root = schema::Ping::create(body, &args);
        encoder.finish(kind, root, out);
    }

    /// Parses a `Ping` or `Pong` frame.
    ///
    /// # Errors
    /// If the frame is of another kind or malformed.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let kind = if frame.kind == FrameKind::Pong { FrameKind::Pong } else { FrameKind::Ping };
        let ping = verify_flatbuffer::<schema::Ping<'_>>(frame.body_if_kind_matches(kind)?)?;
        let read = |it: &schema::Replaced| Replaced {
            node: NodeId(it.node()),
            incarnation: Incarnation(it.incarnation()),
            generation: it.generation(),
        };
        Ok(Self {
            number: ping.number(),
            replaced: ping.replaced().into_iter().flatten().map(read).collect(),
            clock: WallTime(ping.clock()),
            wants_digest: ping.wants_digest(),
            lacks_ram: ping.lacks_ram(),
            digest: ping.digest().map_or_else(Vec::new, |it| it.bytes().to_vec()),
        })
    }
}

#[cfg(test)]
mod tests;
