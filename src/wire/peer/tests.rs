use sunstar_base::limits::{CLIENT_FRAME_BODY_MAX, ENTRY_BYTES_MAX, PEER_FRAME_BODY_MAX};

use super::*;
use crate::WireError;
use crate::flat::{Field, append_flat_frame};
use crate::frame::{FrameEncoder, FrameKind};
use crate::generated::peer as schema;
use crate::tests::{encode_aligned, sample_append, sample_bodies, sole_frame};

#[test]
fn every_message_arrives_as_it_was_sent() {
    let mut builder = PeerBatchBuilder::new();
    for round in 0..3 {
        for (position, body) in sample_bodies().iter().enumerate() {
            let group = u32::try_from(position).expect("few");
            builder.push(GroupId(group), Term(round), body);
        }
        assert_eq!(builder.len(), sample_bodies().len());
        let buffer = encode_aligned(|out| builder.finish(out));
        assert!(builder.is_empty());
        let batch = parse_peer_batch(&sole_frame(&buffer)).expect("a batch");
        assert_eq!(batch.len(), sample_bodies().len());
        // Appends and acknowledgements come first.
        let mut messages: Vec<_> = batch.messages().collect();
        messages.sort_by_key(|message| message.group);
        for ((position, sent), message) in sample_bodies().iter().enumerate().zip(messages) {
            assert_eq!(message.group.0 as usize, position);
            assert_eq!(message.term, Term(round));
            assert_eq!(format!("{:?}", message.body), format!("{sent:?}"));
        }
    }
}

#[test]
fn entries_arrive_as_they_were_sent() {
    let mut random = fastrand::Rng::with_seed(5);
    let mut builder = PeerBatchBuilder::new();
    for _ in 0..200 {
        let bytes: Vec<u8> = (0..600).map(|_| random.u8(..)).collect();
        let mut appends = Vec::new();
        for _ in 0..random.usize(1..10) {
            let payloads = (0..random.usize(..10))
                .map(|_| &bytes[random.usize(..300)..][..random.usize(..300)]);
            let append = sample_append(&payloads.collect::<Vec<_>>());
            builder.push_raft(GroupId(1), Term(9), &append);
            appends.push(append);
        }
        let buffer = encode_aligned(|out| builder.finish(out));
        let batch = parse_peer_batch(&sole_frame(&buffer)).expect("a batch");
        assert_eq!(batch.len(), appends.len());
        for (PeerMessage { group, term, body }, sent) in batch.messages().zip(&appends) {
            // A parsed message can be pushed into a builder unchanged.
            builder.push(group, term, &body);
            assert!(matches!(&body, PeerBody::Raft(it) if it == sent), "{body:?}, not {sent:?}");
        }
        assert_eq!(encode_aligned(|out| builder.finish(out)), buffer);
    }
}

#[test]
fn an_empty_batch_writes_no_frame() {
    assert!(encode_aligned(|out| PeerBatchBuilder::new().finish(out)).is_empty());
}

/// The verifier's limits must accept a valid batch with thousands of small messages and entries.
#[test]
fn many_small_messages_and_entries_pass() {
    let mut builder = PeerBatchBuilder::new();
    for group in 0..20_000 {
        builder.push_raft(GroupId(group), Term(0), &MessageBody::TimeoutNow);
        let response = MessageBody::AppendResponse {
            match_index: Index(1),
            provisional: false,
            partial: false,
        };
        builder.push_raft(GroupId(0), Term(0), &response);
        builder.push_raft(GroupId(1), Term(1), &sample_append(&[&[][..]; 4]));
    }
    let buffer = encode_aligned(|out| builder.finish(out));
    assert_eq!(parse_peer_batch(&sole_frame(&buffer)).expect("a batch").len(), 60_000);
    builder.push_raft(GroupId(0), Term(0), &sample_append(&vec![&[][..]; 100_000]));
    let buffer = encode_aligned(|out| builder.finish(out));
    assert!(parse_peer_batch(&sole_frame(&buffer)).is_ok());
}

#[test]
fn a_batch_filled_to_the_limit_is_accepted() {
    let mut builder = PeerBatchBuilder::new();
    let largest = vec![7; ENTRY_BYTES_MAX + CLIENT_FRAME_BODY_MAX];
    let mut count = 0;
    while builder.fits(1, largest.len()) {
        builder.push_raft(GroupId(1), Term(1), &sample_append(&[&largest]));
        count += 1;
    }
    assert_eq!(count, 3);
    while builder.fits(1, 0) {
        builder.push_raft(GroupId(1), Term(1), &sample_append(&[b""]));
    }
    let estimate = builder.size_bound();
    let buffer = encode_aligned(|out| builder.finish(out));
    let frame = sole_frame(&buffer);
    assert!(frame.body.len() <= estimate, "{} > {estimate}", frame.body.len());
    assert!(frame.body.len() > PEER_FRAME_BODY_MAX - 1_000);
    assert!(parse_peer_batch(&frame).is_ok());
}

/// Builds a batch in which `proposals` proposals point to one payload.
fn shared_payload_batch(proposals: usize, payload: &[u8]) -> sunstar_base::AlignedBuf {
    let mut encoder = FrameEncoder::default();
    let payload = Some(encoder.add_bytes(payload));
    let body = encoder.body();
    let args = schema::ProposeArgs { payload, ..Default::default() };
    let build_message = |_| {
        let propose = schema::Propose::create(body, &args).as_union_value();
        let (body_type, propose) = (schema::Body::Propose, Some(propose));
        let args = schema::MessageArgs { body_type, body: propose, ..Default::default() };
        schema::Message::create(body, &args)
    };
    let messages: Vec<_> = (0..proposals).map(build_message).collect();
    let messages = Some(body.create_vector(&messages));
    let args = schema::PeerBatchArgs { messages, ..Default::default() };
    let root = schema::PeerBatch::create(body, &args);
    encode_aligned(|out| encoder.finish(FrameKind::PeerBatch, root, out))
}

#[test]
fn proposals_that_share_a_payload_are_refused() {
    assert!(parse_peer_batch(&sole_frame(&shared_payload_batch(1, &[1; 10_000]))).is_ok());
    let error = parse_peer_batch(&sole_frame(&shared_payload_batch(3, &[1; 10_000]))).map(|_| ());
    assert!(matches!(error, Err(WireError::DataLength { claimed: 30_000, .. })), "{error:?}");
    let error =
        parse_peer_batch(&sole_frame(&shared_payload_batch(1_000, &[1; 10_000]))).map(|_| ());
    assert!(matches!(error, Err(WireError::Malformed(_))), "{error:?}");
}

#[test]
fn entries_that_do_not_add_up_are_refused() {
    let error_of = |counts: &[u32], lengths: &[u32], payloads: &[u8]| {
        let appends: Vec<_> =
            counts.iter().map(|&count| schema::Entries::new(1, 2, 1, 2, 7, count).0).collect();
        let entries: Vec<_> =
            lengths.iter().map(|&length| schema::EntryHead::new(1, 5, length, 0).0).collect();
        let fields = [
            Field::from_bytes(&[]),
            Field::from_structs(&appends),
            Field::from_structs(&entries),
            Field::from_bytes(payloads),
        ];
        let frame = encode_aligned(|out| append_flat_frame(FrameKind::PeerBatch, &fields, out));
        parse_peer_batch(&sole_frame(&frame)).err()
    };
    assert_eq!(error_of(&[1, 0, 2], &[2, 0, 1], b"abc"), None);
    assert!(matches!(error_of(&[1, 0], &[2, 1], b"abc"), Some(WireError::Malformed(_))));
    assert!(matches!(error_of(&[u32::MAX; 3], &[1], b"a"), Some(WireError::Malformed(_))));
    let error = error_of(&[2], &[2, u32::MAX], b"abc");
    assert_eq!(error, Some(WireError::DataLength { claimed: 2 + u32::MAX as usize, present: 3 }));
}

#[test]
fn a_message_of_a_newer_kind_is_passed_on_as_unknown() {
    let mut encoder = FrameEncoder::default();
    let body = encoder.body();
    let newer = schema::TimeoutNow::create(body, &schema::TimeoutNowArgs {}).as_union_value();
    let (body_type, newer) = (schema::Body(99), Some(newer));
    let args = schema::MessageArgs { group: 4, body_type, body: newer, ..Default::default() };
    let messages = [schema::Message::create(body, &args)];
    let messages = Some(body.create_vector(&messages));
    let args = schema::PeerBatchArgs { messages, ..Default::default() };
    let root = schema::PeerBatch::create(body, &args);
    let buffer = encode_aligned(|out| encoder.finish(FrameKind::PeerBatch, root, out));
    let message = parse_peer_batch(&sole_frame(&buffer)).expect("a batch").messages().next();
    let message = message.expect("one message");
    assert!(matches!(message.body, PeerBody::Unknown), "{message:?}");
}

/// Whether an append of one entry of this `kind` after index `previous` is passed to Raft.
fn accepts_append(previous: u64, kind: u8) -> bool {
    let appends = [schema::Entries::new(1, previous, 1, 0, 7, 1).0];
    let entries = [schema::EntryHead::new(1, 5, 0, kind).0];
    let fields =
        [Field::from_bytes(&[]), Field::from_structs(&appends), Field::from_structs(&entries)];
    let frame = encode_aligned(|out| append_flat_frame(FrameKind::PeerBatch, &fields, out));
    let message = parse_peer_batch(&sole_frame(&frame)).expect("a batch").messages().next();
    matches!(message.expect("one message").body, PeerBody::Raft(_))
}

#[test]
fn an_append_whose_index_overflows_is_rejected() {
    assert!(accepts_append(0, 0) && accepts_append(u64::MAX - 1, 0));
    assert!(!accepts_append(u64::MAX, 0));
}

#[test]
fn an_append_that_raises_its_group_to_an_unknown_version_is_rejected() {
    assert!(accepts_append(0, ClusterVersion::NEWEST.0 + 1));
    assert!(!accepts_append(0, ClusterVersion::NEWEST.0 + 2));
}
