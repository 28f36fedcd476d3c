use expect_test::expect_file;
use sunstar_base::limits::{NODES_MAX, PING_BODY_MAX};
use sunstar_base::{AlignedBuf, hex_dump};

use super::PeerPurpose::{FailureDetector, ReplicaLink};
use super::*;
use crate::frame::PROTOCOL_VERSION;
use crate::tests::{encode_aligned, sole_frame};

#[test]
fn hellos_arrive_as_they_were_sent() {
    let mut random = fastrand::Rng::with_seed(6);
    for _ in 0..100 {
        let hello = PeerHello {
            protocol: PROTOCOL_VERSION,
            cluster: ClusterId(random.u64(..)),
            node: NodeId(random.u64(..)),
            incarnation: Incarnation(random.u64(..)),
            core: CoreId(random.u16(..)),
            wanted_core: CoreId(random.u16(..)),
            smp: random.u16(..),
            wanted_node: NodeId(random.u64(..)),
            purpose: if random.bool() { ReplicaLink } else { FailureDetector },
            epoch: random.u64(..),
            address: random.bool().then(|| "host:7401".to_owned()),
            nonce: random.bool().then(|| random.u128(..).to_le_bytes()),
        };
        let buffer = encode_aligned(|out| hello.encode(out));
        assert_eq!(PeerHello::parse(&sole_frame(&buffer)), Ok(hello.clone()));

        let PeerHello { protocol, cluster, node, incarnation, core, smp, .. } = hello;
        let refusal = random.bool().then(|| "another cluster, «ü»".to_owned());
        let map = refusal.is_some().then(|| (random.u64(..), vec![7; random.usize(..9_000)]));
        let reply = PeerHelloReply {
            protocol,
            cluster,
            node,
            incarnation,
            smp,
            refusal,
            map,
            resp_address: Some("host:6379".to_owned()),
            plain_address: Some("host:6380".to_owned()),
            has_core_ports: random.bool(),
            has_met: random.bool(),
            came_later: random.bool(),
        };
        let buffer = encode_aligned(|out| reply.encode(out));
        assert_eq!(PeerHelloReply::parse(&sole_frame(&buffer)), Ok(reply.clone()));

        let reply = ClientHelloReply {
            protocol,
            cluster,
            node,
            core,
            smp,
            refusal: reply.refusal,
            admin_port: random.u16(..),
        };
        let buffer = encode_aligned(|out| reply.encode(out));
        assert_eq!(ClientHelloReply::parse(&sole_frame(&buffer)), Ok(reply));

        let hello = ClientHello {
            protocol,
            cluster,
            group: GroupId(random.u32(..)),
            newest_supported: ClusterVersion(random.u8(..)),
        };
        let buffer = encode_aligned(|out| hello.encode(out));
        assert_eq!(ClientHello::parse(&sole_frame(&buffer)), Ok(hello));
    }
}

#[test]
fn a_ping_and_its_pong_differ_in_kind_alone() {
    let (node, incarnation) = (NodeId(2), Incarnation(u64::MAX));
    let replaced = vec![Replaced { node, incarnation, generation: 1 }; NODES_MAX];
    let (number, clock) = (u64::MAX, WallTime(5));
    let ping =
        Ping { number, replaced, clock, wants_digest: true, digest: vec![7], lacks_ram: true };
    let ping_frame = encode_aligned(|out| ping.encode(out));
    let answer = encode_aligned(|out| ping.encode_pong(out));
    assert_eq!(sole_frame(&ping_frame).kind, FrameKind::Ping);
    assert_eq!(sole_frame(&answer).kind, FrameKind::Pong);
    assert!(ping_frame.len() < PING_BODY_MAX, "however many were replaced");
    assert_eq!(Ping::parse(&sole_frame(&ping_frame)).as_ref(), Ok(&ping));
    assert_eq!(Ping::parse(&sole_frame(&answer)), Ok(ping));
}

#[test]
fn an_unknown_purpose_is_refused() {
    let mut encoder = FrameEncoder::default();
    let args = schema::PeerHelloArgs { purpose: 2, ..Default::default() };
    let root = schema::PeerHello::create(encoder.body(), &args);
    let buffer = encode_aligned(|out| encoder.finish(FrameKind::PeerHello, root, out));
    assert_eq!(PeerHello::parse(&sole_frame(&buffer)), Err(WireError::UnknownPurpose(2)));
}

/// Changing the handshake's encoding would break compatibility with older nodes and clients.
#[test]
fn the_handshake_encoding_is_stable() {
    let cluster = ClusterId(0x0102_0304_0506_0708);
    let (node, incarnation) = (NodeId(2), Incarnation(0x1112_1314_1516_1718));
    let (protocol, core) = (PROTOCOL_VERSION, CoreId(1));
    let client = ClientHello {
        newest_supported: ClusterVersion::NINTH,
        ..ClientHello::new(cluster, GroupId(5))
    };
    let refusal = Some("no".to_owned());
    let to_client = ClientHelloReply {
        protocol,
        cluster,
        node,
        core,
        smp: 4,
        refusal: refusal.clone(),
        admin_port: 0,
    };
    let peer = PeerHello {
        protocol,
        cluster,
        node,
        incarnation,
        core,
        wanted_core: CoreId(3),
        smp: 4,
        wanted_node: NodeId(7),
        purpose: FailureDetector,
        epoch: 6,
        address: None,
        nonce: None,
    };
    let map = Some((7, vec![1, 2, 3]));
    let defaults = PeerHelloReply::default();
    let to_peer =
        PeerHelloReply { protocol, cluster, node, incarnation, smp: 4, refusal, map, ..defaults };
    let replaced = vec![Replaced { node: NodeId(3), incarnation, generation: 1 }];
    let ping = Ping { number: 9, replaced, ..Ping::default() };
    let frames = [
        encode_aligned(|out| client.encode(out)),
        encode_aligned(|out| to_client.encode(out)),
        encode_aligned(|out| peer.encode(out)),
        encode_aligned(|out| to_peer.encode(out)),
        encode_aligned(|out| ping.encode(out)),
        encode_aligned(|out| ping.encode_pong(out)),
    ];
    let written: Vec<u8> = frames.iter().flat_map(|frame| frame.iter().copied()).collect();
    expect_file!["../../../schema/handshake.hex"].assert_eq(&hex_dump::of(&written));

    let mut rest = hex_dump::bytes(include_str!("../../../schema/handshake.hex"), written.len());
    let mut next = |length: usize| AlignedBuf::copy_of(&rest.drain(..length).collect::<Vec<_>>());
    let [a, b, c, d, ..] = frames.each_ref().map(|frame| next(frame.len()));
    assert_eq!(ClientHello::parse(&sole_frame(&a)), Ok(client));
    assert_eq!(ClientHelloReply::parse(&sole_frame(&b)), Ok(to_client));
    assert_eq!(PeerHello::parse(&sole_frame(&c)), Ok(peer));
    assert_eq!(PeerHelloReply::parse(&sole_frame(&d)), Ok(to_peer));
}

#[test]
fn a_step_has_at_most_two_proofs() {
    for count in 0..4 {
        let step = PeerProof {
            nonce: (count == 1).then_some([3; 16]),
            proofs: vec![[count; 32]; count.into()],
        };
        let bytes = encode_aligned(|out| step.encode(out));
        assert_eq!(PeerProof::parse(&sole_frame(&bytes)).ok(), (count <= 2).then_some(step));
    }
}
