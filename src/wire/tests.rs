//! Runs valid and corrupted frames of every kind through every parser.

use sunstar_base::limits::PEER_FRAME_BODY_MAX;
use sunstar_base::{
    AlignedBuf, Bytes, ClusterId, CoreId, GroupId, Incarnation, Index, Micros, NodeId, Sequence,
    SessionId, Slot, Term, Time, WallTime,
};
use sunstar_raft::{Entry, EntryKind, MessageBody, Refusal, Standing};

use super::allowance::{AllowanceView, OnMemoryFull, encode_allowance};
use super::backup::{BackupRequest, BackupStep, FetchRequest};
use super::client::{
    self, Answer, Operation, OperationKind, Outcome, ReplyBuilder, ReplyHead, Request,
    RequestBuilder, Status,
};
use super::frame::{Frame, FrameKind, FrameScan, scan_frame};
use super::handshake::{
    ClientHello, ClientHelloReply, PeerHello, PeerHelloReply, PeerPurpose, Ping, Replaced,
};
use super::map::{ClusterView, GroupView, NodeView, SlotRun, parse_map_reply};
use super::movement;
use super::peer::{
    ChunkAck, MemoryMessage, MemoryOffer, PeerBatchBuilder, PeerBody, RamStanding,
    ReservationStatus, ReserveRequest, SnapshotChunk, StateHashMessage, parse_peer_batch,
};

pub(super) fn sole_frame(buffer: &AlignedBuf) -> Frame<'_> {
    let Ok(FrameScan::Frame(frame)) = scan_frame(buffer, PEER_FRAME_BODY_MAX) else {
        panic!("no frame in {buffer:?}")
    };
    assert_eq!(frame.bytes.len(), buffer.len(), "one frame only");
    frame
}

pub(super) fn encode_aligned(encode: impl FnOnce(&mut Vec<u8>)) -> AlignedBuf {
    let mut out = Vec::new();
    encode(&mut out);
    AlignedBuf::copy_of(&out)
}

pub(super) fn operation(sequence: u64, kind: OperationKind, key: &[u8]) -> Operation<'_> {
    Operation { sequence: Sequence(sequence), kind, flags: 0, key, value: b"", expected: b"" }
}

/// Returns an append of entries with these payloads, and with differing terms, timestamps and kinds.
pub(super) fn sample_append(payloads: &[&[u8]]) -> MessageBody {
    let kinds = [EntryKind::Command, EntryKind::Noop, EntryKind::Configuration];
    let entry = |(number, (payload, &kind)): (u64, (&&[u8], _))| Entry {
        term: Term(number << 32),
        index: Index(number),
        timestamp: WallTime(!number),
        kind,
        payload: Bytes::copy_of(payload),
    };
    let entries = (4..).zip(payloads.iter().zip(kinds.iter().cycle())).map(entry).collect();
    let (previous_index, previous_term) = (Index(3), Term(1));
    MessageBody::Append { previous_index, previous_term, commit_index: Index(2), entries }
}

pub(super) fn sample_map() -> ClusterView {
    let node = |id: u64| NodeView {
        node: NodeId(id),
        client_address: format!("10.0.0.{id}:7000"),
        smp: 2,
    };
    let group = |id: u32, leader: u64| GroupView {
        group: GroupId(id),
        members: vec![NodeId(1), NodeId(2), NodeId(3)],
        leader: NodeId(leader),
        other_leaders: if leader == 3 { vec![NodeId(1), NodeId(2)] } else { Vec::new() },
    };
    ClusterView {
        cluster: ClusterId(77),
        epoch: 5,
        nodes: vec![node(1), node(2), node(3)],
        groups: vec![group(1, 3), group(2, 1)],
        slots: vec![
            SlotRun { first: 0, last: 99, group: GroupId(2) },
            SlotRun { first: 100, last: 16_383, group: GroupId(1) },
        ],
    }
}

pub(super) fn sample_bodies() -> Vec<PeerBody<'static>> {
    let (last_index, committed) = (Index(8), (Term(7), Index(8)));
    let defaults = ReserveRequest::default();
    let reserve =
        ReserveRequest { number: 1, size: 2, least: 3, needed: 4, desired: 5, ..defaults };
    let ranks = &[8; 16];
    let report =
        MemoryMessage::Report { number: 3, data: 4, unsure: 5, evictable: 6, spared: 7, ranks };
    let offer = |status, ram| {
        let (number, bytes, memory_limit, bytes_without_ram) = (1, 2, 3, 4);
        let offer = MemoryOffer { number, bytes, status, memory_limit, ram, bytes_without_ram };
        MemoryMessage::Offer(offer)
    };
    let others = [
        PeerBody::Room(MemoryMessage::Ask(reserve)),
        PeerBody::Room(MemoryMessage::Ask(ReserveRequest { fence: Some(last_index), ..reserve })),
        PeerBody::Room(MemoryMessage::Ask(ReserveRequest { no_eviction: true, ..reserve })),
        PeerBody::Room(offer(ReservationStatus::Enough, RamStanding::Ample)),
        PeerBody::Room(offer(ReservationStatus::Pending, RamStanding::Lacking)),
        PeerBody::Room(offer(ReservationStatus::Exhausted, RamStanding::Stalled)),
        PeerBody::Room(offer(ReservationStatus::Evicting, RamStanding::Tight)),
        PeerBody::Room(MemoryMessage::Reclaim),
        PeerBody::Room(MemoryMessage::Survey { number: 3 }),
        PeerBody::Room(report),
        PeerBody::Room(MemoryMessage::Evict { bytes: 3, data: 4, coldness_min: 5 }),
        PeerBody::Room(MemoryMessage::Stalled { bytes: 6 }),
        PeerBody::Room(MemoryMessage::Trim { bytes_max: 7 }),
        PeerBody::Whereabouts { committed, leader: NodeId(4), configuration: b"members" },
        PeerBody::AdminRequest { request: 17, body: b"{}" },
        PeerBody::AdminReply { request: 17, body: b"{\"ok\":true}" },
        PeerBody::State(StateHashMessage::Ask { index: Index(18) }),
        PeerBody::State(StateHashMessage::Answer { index: Index(18), hash: 19 }),
        PeerBody::State(StateHashMessage::Quarantined { index: Index(18) }),
        PeerBody::State(StateHashMessage::Verdict { index: Index(18), hash: 20 }),
        PeerBody::State(StateHashMessage::Undecided { index: Index(18), hash: 19 }),
        PeerBody::State(StateHashMessage::Wants),
        PeerBody::Map { epoch: 3, body: b"map" },
        PeerBody::Movement { body: b"said", sender: GroupId(4), sent: 1 },
        PeerBody::SnapshotChunk(SnapshotChunk {
            transfer_id: 1,
            index: Index(5),
            term: Term(2),
            offset: 4096,
            is_last: true,
            data: b"piece",
        }),
        PeerBody::SnapshotAck(ChunkAck { transfer_id: 1, next_offset: 4101, failed: false }),
    ];
    sample_raft_bodies().into_iter().map(PeerBody::Raft).chain(others).collect()
}

fn sample_raft_bodies() -> Vec<MessageBody> {
    let (last_index, last_term, last) = (Index(8), Term(3), Some((Term(3), Index(9))));
    let (payload, leader) = (Bytes::copy_of(b"members"), Some(NodeId(2)));
    let standing = |certain, last| Standing { certain, blank: !certain, last };
    let refused = |reason| MessageBody::ProposeResponse { request: 16, result: Err(reason) };
    let heartbeat_response = |round, promised, clock, provisional| {
        let commit_index = Index(6);
        MessageBody::HeartbeatResponse { round, commit_index, promised, clock, provisional }
    };
    vec![
        MessageBody::PreVote { last_index, last_term },
        MessageBody::PreVoteResponse { granted: true },
        MessageBody::Vote { last_index, last_term, transfer: true },
        MessageBody::VoteResponse { granted: false },
        MessageBody::AppendResponse { match_index: Index(9), provisional: true, partial: true },
        MessageBody::AppendReject {
            rejected_index: Index(9),
            hint_index: Index(4),
            hint_term: Term(2),
            provisional: true,
        },
        MessageBody::Heartbeat { commit_index: Index(7), round: 11 },
        heartbeat_response(11, Micros(0), Time(8), true),
        heartbeat_response(12, Micros(7), Time(u64::MAX), false),
        MessageBody::Survey { request: 18 },
        MessageBody::SurveyResponse { request: 18, standing: standing(true, None) },
        MessageBody::SurveyResponse { request: 18, standing: standing(false, last) },
        MessageBody::ReadIndex { request: 12 },
        MessageBody::ReadIndexResponse { request: 12, index: Some(Index(0)) },
        MessageBody::ReadIndexResponse { request: 13, index: None },
        MessageBody::TimeoutNow,
        MessageBody::WhoLeads,
        MessageBody::Propose { request: 14, kind: EntryKind::Configuration, payload },
        MessageBody::ProposeResponse { request: 14, result: Ok((Term(3), Index(9))) },
        MessageBody::ProposeResponse { request: 15, result: Err(Refusal::NotLeader { leader }) },
        refused(Refusal::Overloaded),
        refused(Refusal::NotReady),
        refused(Refusal::UnderWay),
        refused(Refusal::NoChange),
        refused(Refusal::Invalid),
    ]
}

fn sample_requests() -> Vec<AlignedBuf> {
    let mut builder = RequestBuilder::new();
    for (sequence, kind) in [(4, OperationKind::Put), (5, OperationKind::CompareAndSet)] {
        let operation = operation(sequence, kind, b"a key");
        builder.push(&Operation { value: b"the value", expected: b"old", ..operation });
    }
    let (group, session) = (GroupId(3), SessionId(90));
    let write = encode_aligned(|out| builder.encode_write(1, group, session, Sequence(4), out));
    builder.clear();
    builder.push_get(b"a key");
    builder.push_get(b"another");
    vec![
        write,
        encode_aligned(|out| builder.encode_read(2, group, out)),
        encode_aligned(|out| client::encode_open_session(3, group, out)),
        encode_aligned(|out| client::encode_close_session(4, group, session, out)),
        encode_aligned(|out| client::encode_map_request(5, out)),
    ]
}

fn sample_replies() -> Vec<AlignedBuf> {
    let head = ReplyHead {
        request: 1,
        group: GroupId(3),
        outcome: Outcome::Ok,
        session: SessionId(90),
        leader: NodeId(2),
        epoch: 5,
    };
    let answer = Answer { status: Status::Ok, number: -1, index: Index(6), position: 2 };
    let mut builder = ReplyBuilder::new();
    builder.push(answer, Some(b"value"));
    builder.push(answer, None);
    vec![
        encode_aligned(|out| builder.encode(&head, out)),
        encode_aligned(|out| builder.encode_refusal(&head, Some("why"), out)),
    ]
}

fn sample_handshakes() -> Vec<AlignedBuf> {
    let (cluster, node, incarnation) = (ClusterId(7), NodeId(1), Incarnation(9));
    let (core, smp, refusal) = (CoreId(1), 2, Some("no".to_owned()));
    let client_reply = ClientHelloReply {
        protocol: 1,
        cluster,
        node,
        core,
        smp,
        refusal: refusal.clone(),
        admin_port: 0,
    };
    let hello = PeerHello {
        protocol: 1,
        cluster,
        node,
        incarnation,
        core,
        wanted_core: CoreId(3),
        smp,
        wanted_node: NodeId(2),
        purpose: PeerPurpose::FailureDetector,
        epoch: 6,
        address: Some("host:7401".to_owned()),
        nonce: Some([9; 16]),
    };
    let reply = PeerHelloReply {
        protocol: 1,
        cluster,
        node,
        incarnation,
        smp,
        refusal,
        map: Some((7, b"map".to_vec())),
        resp_address: Some("host:6379".to_owned()),
        plain_address: Some("host:6380".to_owned()),
        has_core_ports: false,
        has_met: true,
        came_later: true,
    };
    let replaced = vec![Replaced { node, incarnation, generation: 1 }];
    let ping = Ping { number: 8, replaced, ..Ping::default() };
    vec![
        encode_aligned(|out| ClientHello::new(cluster, GroupId(4)).encode(out)),
        encode_aligned(|out| client_reply.encode(out)),
        encode_aligned(|out| hello.encode(out)),
        encode_aligned(|out| reply.encode(out)),
        encode_aligned(|out| ping.encode(out)),
        encode_aligned(|out| ping.encode_pong(out)),
    ]
}

fn sample_batch() -> AlignedBuf {
    let mut builder = PeerBatchBuilder::new();
    for body in sample_bodies() {
        builder.push(GroupId(2), Term(3), &body);
    }
    builder.push_raft(GroupId(5), Term(3), &sample_append(&[b"one", b"", b"three"]));
    encode_aligned(|out| builder.finish(out))
}

/// Returns a peer batch with only appends and acknowledgements, which use the packed encoding.
fn sample_packed_batch() -> AlignedBuf {
    let mut builder = PeerBatchBuilder::new();
    builder.push_raft(GroupId(5), Term(3), &sample_append(&[b"one", b""]));
    builder.push_raft(GroupId(6), Term(4), &sample_append(&[b"three"]));
    let response =
        MessageBody::AppendResponse { match_index: Index(9), provisional: true, partial: false };
    builder.push_raft(GroupId(7), Term(5), &response);
    encode_aligned(|out| builder.finish(out))
}

/// One frame of every kind there is.
fn sample_frames() -> Vec<AlignedBuf> {
    let mut frames = sample_requests();
    frames.extend(sample_replies());
    frames.extend(sample_handshakes());
    let proof = super::handshake::PeerProof { nonce: Some([1; 16]), proofs: vec![[2; 32]] };
    frames.push(encode_aligned(|out| proof.encode(out)));
    frames.push(encode_aligned(|out| sample_map().encode(6, out)));
    frames.push(sample_batch());
    frames.push(sample_packed_batch());
    let run = SlotRun { first: 2, last: 9, group: GroupId(3) };
    let (gained_slots, lost_slots) = (vec![run], vec![SlotRun { first: 11, last: 11, ..run }]);
    let order = movement::Order::BeginEpoch { epoch: 3, gained_slots, lost_slots };
    frames.push(encode_aligned(|out| order.encode(out)));
    let (slot, transfer) = (Slot::default(), Index(8));
    let message = movement::Message::PieceSent { epoch: 3, slot, transfer, bytes: b"piece" };
    frames.push(encode_aligned(|out| message.encode(out)));
    let fetch = FetchRequest {
        index: Index(8),
        bytes: 9,
        next_piece: 1,
        slots: vec![(slot, 7)],
        is_last_cut: false,
    };
    let (group, step) = (run.group, BackupStep::Fetch(fetch));
    let backup = BackupRequest { request_id: 1, group, backup_id: 2, step };
    frames.push(encode_aligned(|out| backup.encode(out)));
    // Leave the list of memory reservations empty: it has no length field, so the parser could not detect truncation.
    frames.push(encode_aligned(|out| {
        encode_allowance(9, OnMemoryFull::Reject, None, std::iter::empty(), out);
    }));
    frames
}

/// Parses `frame` and formats all its content, so that equal contents give equal text.
fn describe_frame(frame: &Frame<'_>) -> Result<String, super::WireError> {
    Ok(match frame.kind {
        FrameKind::Write
        | FrameKind::Read
        | FrameKind::OpenSession
        | FrameKind::CloseSession
        | FrameKind::MapRequest => {
            let routed = client::peek_id_and_group(frame);
            let request = client::parse_request(frame)?;
            assert!(routed.is_ok(), "what can be parsed can be routed");
            match request {
                Request::Write(batch) => {
                    let operations: Vec<_> = batch.operations().collect();
                    for at in [0, 1, batch.len() / 2, batch.len()] {
                        let expected = operations.iter().copied().skip(at);
                        assert!(batch.operations().skip(at).eq(expected));
                    }
                    assert_eq!(operations.len(), batch.len());
                    format!("{batch:?} {operations:?}")
                }
                Request::Read(batch) => {
                    let operations: Vec<_> = batch.operations().collect();
                    assert_eq!(operations.len(), batch.len());
                    format!("{batch:?} {operations:?}")
                }
                other => format!("{other:?}"),
            }
        }
        FrameKind::Reply => {
            let reply = client::parse_reply(frame)?;
            let answers: Vec<_> = reply.answers().collect();
            assert_eq!(answers.len(), reply.len());
            format!("{reply:?} {answers:?}")
        }
        FrameKind::Backup => format!("{:?}", BackupRequest::parse(frame)?),
        FrameKind::Order => format!("{:?}", movement::parse_order(frame)?),
        FrameKind::Movement => format!("{:?}", movement::parse_message(frame)?),
        FrameKind::Allowance => {
            let too_short = || super::WireError::Malformed("it is too short".into());
            format!("{:?}", AllowanceView::parse(frame).ok_or_else(too_short)?)
        }
        FrameKind::MapReply => format!("{:?}", parse_map_reply(frame)?),
        FrameKind::ClientHello => format!("{:?}", ClientHello::parse(frame)?),
        FrameKind::ClientHelloReply => format!("{:?}", ClientHelloReply::parse(frame)?),
        FrameKind::PeerHello => format!("{:?}", PeerHello::parse(frame)?),
        FrameKind::PeerProof => format!("{:?}", super::handshake::PeerProof::parse(frame)?),
        FrameKind::PeerHelloReply => format!("{:?}", PeerHelloReply::parse(frame)?),
        FrameKind::Ping | FrameKind::Pong => format!("{:?}", Ping::parse(frame)?),
        FrameKind::PeerBatch => {
            format!("{:?}", parse_peer_batch(frame)?.messages().collect::<Vec<_>>())
        }
    })
}

#[test]
fn the_samples_are_of_every_kind() {
    let frames = sample_frames();
    for number in 0..=u8::MAX {
        let Some(kind) = FrameKind::from_number(number) else { continue };
        assert_eq!(kind as u8, number);
        assert!(frames.iter().any(|frame| sole_frame(frame).kind == kind), "{kind:?}");
    }
    for frame in &frames {
        describe_frame(&sole_frame(frame)).expect("an honest frame");
    }
}

#[test]
fn damage_to_any_byte_is_noticed() {
    for sample in sample_frames() {
        for position in 0..sample.len() {
            for bit in 0..8 {
                let mut damaged = sample.clone();
                damaged.as_mut_slice()[position] ^= 1 << bit;
                let found = scan_frame(&damaged, PEER_FRAME_BODY_MAX);
                assert!(found.is_err(), "bit {bit} of byte {position}: {found:?}");
            }
        }
    }
}

#[test]
fn a_frame_is_incomplete_until_its_last_byte() {
    for sample in sample_frames() {
        for length in 0..sample.len() {
            let part = AlignedBuf::copy_of(&sample[..length]);
            let total_needed = if length < 16 { 16 } else { sample.len() };
            let scanned = scan_frame(&part, PEER_FRAME_BODY_MAX);
            assert_eq!(scanned, Ok(FrameScan::Incomplete { total_needed }));
        }
    }
}

#[test]
fn a_truncated_body_is_rejected_or_parses_identically() {
    for sample in sample_frames() {
        let whole = sole_frame(&sample);
        let expected = describe_frame(&whole).expect("an honest frame");
        for length in 0..whole.body.len() {
            let cut = Frame { body: &whole.body[..length], ..whole };
            if let Ok(read) = describe_frame(&cut) {
                // Only unreferenced bytes may be missing, such as the zero after a byte vector.
                assert_eq!(read, expected, "cut to {length} of {}", whole.body.len());
                assert!(whole.body[length..].iter().all(|&byte| byte == 0));
            }
        }
    }
}

/// Covers a faulty sender, whose corrupt bodies have valid checksums.
#[test]
fn a_body_of_any_content_is_read_or_refused() {
    let mut random = fastrand::Rng::with_seed(20_251_219);
    let mut refused = 0;
    for sample in sample_frames() {
        let whole = sole_frame(&sample);
        let mut body = AlignedBuf::copy_of(whole.body);
        for position in 0..body.len() {
            let original = body[position];
            let noise = random.u8(..);
            for byte in [0, 1, 0x7f, 0x80, 0xff, original ^ 4, original.wrapping_add(8), noise] {
                body.as_mut_slice()[position] = byte;
                refused += usize::from(describe_frame(&Frame { body: &body, ..whole }).is_err());
            }
            body.as_mut_slice()[position] = original;
        }
        for _ in 0..sunstar_testbed::extent(200, 2_000) {
            let mut body = AlignedBuf::copy_of(whole.body);
            for _ in 0..random.usize(2..12) {
                let position = random.usize(..body.len());
                body.as_mut_slice()[position] = random.u8(..);
            }
            refused += usize::from(describe_frame(&Frame { body: &body, ..whole }).is_err());
        }
    }
    assert!(refused > 1_000, "{refused} refused: the damage did no harm");
}

#[test]
fn random_bytes_are_rejected() {
    let mut random = fastrand::Rng::with_seed(4);
    let samples = sample_frames();
    for _ in 0..20_000 {
        let noise: Vec<u8> = (0..random.usize(..200)).map(|_| random.u8(..)).collect();
        let noise = AlignedBuf::copy_of(&noise);
        let found = scan_frame(&noise, PEER_FRAME_BODY_MAX);
        assert!(!matches!(found, Ok(FrameScan::Frame(_))), "{found:?}");
        let whole = sole_frame(&samples[random.usize(..samples.len())]);
        let _ = describe_frame(&Frame { body: &noise, ..whole });
    }
}

#[test]
fn a_frame_of_another_kind_is_refused() {
    let samples = sample_frames();
    for sample in &samples {
        let frame = sole_frame(sample);
        let refused = [
            (client::parse_request(&frame).is_err(), "parse_request", 3..=9),
            (client::parse_reply(&frame).is_err(), "parse_reply", 7..=7),
            (parse_map_reply(&frame).is_err(), "parse_map_reply", 4..=4),
            (parse_peer_batch(&frame).is_err(), "parse_peer_batch", 34..=34),
            (Ping::parse(&frame).is_err(), "Ping::parse", 35..=36),
            (PeerHello::parse(&frame).is_err(), "PeerHello::parse", 32..=32),
        ];
        for (refused, parser, kinds) in refused {
            assert!(refused || kinds.contains(&(frame.kind as u8)), "{parser} {:?}", frame.kind);
        }
    }
}
