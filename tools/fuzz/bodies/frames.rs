//! Fuzzes client, server and peer frames. The input gives the kind and the body, and gets a valid header.

use sunstar::base::limits::{CLIENT_FRAME_BODY_MAX, PEER_FRAME_BODY_MAX};
use sunstar::base::{
    AlignedBuf, ClusterId, GroupId, Index, NodeId, Sequence, SessionId, Slot, Term,
};
use sunstar::raft::MessageBody;
use sunstar::wire::allowance::{AllowanceView, OnMemoryFull, encode_allowance};
use sunstar::wire::backup::{BackupRequest, BackupStep, FetchRequest};
use sunstar::wire::client::{
    Answer, Operation, OperationKind, Outcome, ReplyBuilder, ReplyHead, Request, RequestBuilder,
    Status, encode_close_session, encode_map_request, encode_open_session, parse_reply,
    parse_request, peek_id_and_group,
};
use sunstar::wire::frame::{Frame, FrameKind, FrameScan, HEADER_LEN, append_frame, scan_frame};
use sunstar::wire::handshake::{
    ClientHello, ClientHelloReply, PeerHello, PeerHelloReply, PeerProof, Ping,
};
use sunstar::wire::map::{SlotRun, parse_map_reply};
use sunstar::wire::movement::{Message, Order, parse_message, parse_order};
use sunstar::wire::peer::{PeerBatchBuilder, PeerBody, parse_peer_batch};

/// Parses the input as each frame of the client protocol.
pub(super) fn client(input: &[u8]) {
    as_received(input, CLIENT_FRAME_BODY_MAX, |frame| {
        match parse_request(frame) {
            Ok(Request::Write(batch)) => {
                assert_eq!(batch.operations().count(), batch.len());
                assert!(batch.operations().all(|operation| !operation.key.is_empty()));
                assert!(peek_id_and_group(frame).is_ok(), "what can be executed can be routed");
            }
            Ok(Request::Read(batch)) => assert_eq!(batch.operations().count(), batch.len()),
            _ => {}
        }
        if let Ok(reply) = parse_reply(frame) {
            assert_eq!(reply.answers().count(), reply.len());
        }
        let _ = peek_id_and_group(frame);
        let _ = parse_map_reply(frame);
        let _ = ClientHello::parse(frame);
        let _ = ClientHello::credentials(frame);
        let _ = ClientHelloReply::parse(frame);
    });
}

/// Parses the input as each frame of the peer protocol.
pub(super) fn peer(input: &[u8]) {
    as_received(input, PEER_FRAME_BODY_MAX, |frame| {
        if let Ok(batch) = parse_peer_batch(frame) {
            let mut messages = 0;
            for message in batch.messages() {
                messages += 1;
                if let PeerBody::Raft(MessageBody::Append { entries, .. }) = message.body {
                    let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
                    assert!(bytes <= frame.body.len(), "{bytes} bytes of entries");
                }
            }
            assert_eq!(messages, batch.len());
        }
        let _ = PeerHello::parse(frame);
        let _ = PeerProof::parse(frame);
        let _ = PeerHelloReply::parse(frame);
        let _ = Ping::parse(frame);
    });
}

/// Parses the input as a control entry, a slot move message, a memory limit or a backup request.
pub(super) fn control(input: &[u8]) {
    as_received(input, PEER_FRAME_BODY_MAX, |frame| {
        let mut again = Vec::new();
        if let Ok(Some(order)) = parse_order(frame) {
            order.encode(&mut again);
            as_written(&again, |frame| assert_eq!(parse_order(frame).ok(), Some(Some(order))));
        } else if let Ok(Some(message)) = parse_message(frame) {
            message.encode(&mut again);
            as_written(&again, |frame| assert_eq!(parse_message(frame).ok(), Some(Some(message))));
        } else if let Ok(request) = BackupRequest::parse(frame) {
            request.encode(&mut again);
            as_written(&again, |frame| assert_eq!(BackupRequest::parse(frame).ok(), Some(request)));
        }
        let _ = AllowanceView::parse(frame).map(|allowance| allowance.node_memory_limit(NodeId(1)));
        let _ = (Order::new_cluster_version(frame.bytes), Order::wall_time_offset(frame.bytes));
    });
}

fn as_written<T>(frame: &[u8], look: impl FnOnce(&Frame<'_>) -> T) -> T {
    match scan_frame(&AlignedBuf::copy_of(frame), PEER_FRAME_BODY_MAX) {
        Ok(FrameScan::Frame(frame)) => look(&frame),
        other => panic!("a frame of our own making is {other:?}"),
    }
}

/// Scans the input itself, then a frame made of it: its first byte is the kind, the rest the body.
fn as_received(input: &[u8], body_max: usize, look: impl Fn(&Frame<'_>)) {
    let aligned = AlignedBuf::copy_of(input);
    if let Ok(FrameScan::Frame(frame)) = scan_frame(&aligned, body_max) {
        assert!(frame.bytes.len() <= input.len());
        look(&frame);
    }
    let Some((&kind, body)) = input.split_first() else { return };
    let Some(kind) = FrameKind::from_number(kind) else { return };
    let mut bytes = Vec::new();
    append_frame(kind, body, &mut bytes);
    let aligned = AlignedBuf::copy_of(&bytes);
    match scan_frame(&aligned, body_max) {
        Ok(FrameScan::Frame(frame)) => {
            assert_eq!((frame.kind, frame.body), (kind, body));
            look(&frame);
        }
        other => panic!("a frame of our own making is {other:?}"),
    }
}

/// The input that makes this frame.
fn input_of(frame: &[u8]) -> Vec<u8> {
    as_written(frame, |frame| [&[frame.bytes[HEADER_KIND]], frame.body].concat())
}

/// The offset of the frame kind in a header.
const HEADER_KIND: usize = 4;

const _: () = assert!(HEADER_KIND < HEADER_LEN);

pub(super) fn client_seeds() -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut add = |encode: &mut dyn FnMut(&mut Vec<u8>)| {
        let mut frame = Vec::new();
        encode(&mut frame);
        frames.push(input_of(&frame));
        frames.push(frame);
    };
    let (group, session) = (GroupId(1), SessionId(65_536));
    let hello = ClientHello::new(ClusterId(0), group);
    add(&mut |out| hello.encode(out));
    add(&mut |out| hello.encode_with_credentials(Some((b"app", b"secret")), out));
    add(&mut |out| ClientHelloReply::default().encode(out));
    add(&mut |out| encode_open_session(1, group, out));
    add(&mut |out| encode_close_session(2, group, session, out));
    add(&mut |out| encode_map_request(3, out));
    let mut builder = RequestBuilder::new();
    for (sequence, kind) in (1..).zip([OperationKind::Put, OperationKind::CompareAndSet]) {
        let sequence = Sequence(sequence);
        let (key, value, expected) = (&b"key"[..], &b"value"[..], &b"old"[..]);
        builder.push(&Operation { sequence, kind, flags: 0, key, value, expected });
    }
    add(&mut |out| builder.encode_write(4, group, session, Sequence(1), out));
    builder.push_get(b"a");
    builder.push_get(b"b");
    add(&mut |out| builder.encode_read(5, group, out));
    let mut replies = ReplyBuilder::new();
    let (status, number, index, position) = (Status::Ok, 7, Index(9), 1);
    replies.push(Answer { status, number, index, position }, Some(b"found"));
    let head =
        ReplyHead { request: 5, outcome: Outcome::Ok, leader: NodeId(1), session, epoch: 1, group };
    add(&mut |out| replies.encode(&head, out));
    add(&mut |out| replies.encode_refusal(&head, Some("why"), out));
    frames
}

pub(super) fn peer_seeds() -> Vec<Vec<u8>> {
    let mut builder = PeerBatchBuilder::new();
    let (last_index, last_term) = (Index(4), Term(2));
    builder.push_raft(
        GroupId(1),
        Term(3),
        &MessageBody::Vote { last_index, last_term, transfer: false },
    );
    builder.push_raft(
        GroupId(1),
        Term(3),
        &MessageBody::Heartbeat { commit_index: Index(4), round: 9 },
    );
    let mut frames: [Vec<u8>; 4] = Default::default();
    builder.finish(&mut frames[0]);
    PeerHello::default().encode(&mut frames[1]);
    PeerHelloReply::default().encode(&mut frames[2]);
    Ping::default().encode(&mut frames[3]);
    frames.iter().map(|frame| input_of(frame)).collect()
}

pub(super) fn control_seeds() -> Vec<Vec<u8>> {
    let mut inputs = Vec::new();
    let mut add = |encode: &dyn Fn(&mut Vec<u8>)| {
        let mut frame = Vec::new();
        encode(&mut frame);
        inputs.push(input_of(&frame));
    };
    let (epoch, group, slot, transfer) = (3, GroupId(2), Slot::of_key(b"a"), Index(9));
    let runs = |first| vec![SlotRun { first, last: first + 9, group }];
    add(&|out| {
        Order::Adopt { epoch, group_creation_epoch: 2, owned_slots: runs(0), lost_slots: runs(50) }
            .encode(out);
    });
    add(&|out| Order::Serve { epoch, slot, transfer }.encode(out));
    add(&|out| Order::SetUsers { version: 1, table: b"users" }.encode(out));
    add(&|out| Order::SetDate { offset_micros: -5 }.encode(out));
    add(&|out| {
        Message::Transition { epoch, gained_slots: runs(0), lost_slots: runs(50) }.encode(out);
    });
    let pull = Message::Pull {
        epoch,
        group,
        slot,
        transfer,
        piece: 1,
        quota: 99,
        window: 9,
        continues: true,
    };
    add(&|out| pull.encode(out));
    add(&|out| Message::PieceSent { epoch, slot, transfer, bytes: b"piece" }.encode(out));
    let memory = [(NodeId(1), 1 << 30)];
    add(&|out| encode_allowance(1 << 20, OnMemoryFull::Reject, None, memory.into_iter(), out));
    let fetch = FetchRequest {
        index: transfer,
        bytes: 99,
        next_piece: 0,
        slots: vec![(slot, 7)],
        is_last_cut: false,
    };
    let step = BackupStep::Fetch(fetch);
    add(&|out| {
        BackupRequest { request_id: 1, group, backup_id: 2, step: step.clone() }.encode(out);
    });
    inputs
}
