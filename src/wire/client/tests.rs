use sunstar_base::limits::{CLIENT_FRAME_BODY_MAX, FRAME_COMMANDS_MAX, KEY_MAX, VALUE_MAX};
use sunstar_base::{AlignedBuf, GroupId, Index, NodeId, Sequence, SessionId};

use super::*;
use crate::WireError;
use crate::frame::{Frame, FrameEncoder, FrameKind};
use crate::generated::client as schema;
use crate::tests::{encode_aligned, operation, sole_frame};

const SAMPLE_REPLY_HEAD: ReplyHead = ReplyHead {
    request: 1,
    group: GroupId(2),
    outcome: Outcome::Ok,
    session: SessionId(0),
    leader: NodeId(0),
    epoch: 3,
};

const OK_ANSWER: Answer = Answer { status: Status::Ok, number: 0, index: Index(1), position: 0 };

/// An arbitrary command that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Command {
    sequence: u64,
    kind: u8,
    flags: u8,
    key: Vec<u8>,
    value: Vec<u8>,
    expected: Vec<u8>,
}

impl Command {
    fn random(random: &mut fastrand::Rng) -> Self {
        let mut bytes =
            |range| -> Vec<u8> { (0..random.usize(range)).map(|_| random.u8(..)).collect() };
        let (key, value, expected) = (bytes(1..40), bytes(0..200), bytes(0..20));
        let (sequence, kind, flags) = (random.u64(..), random.u8(..8), random.u8(..2));
        Self { sequence, kind, flags, key, value, expected }
    }

    fn operation(&self) -> Operation<'_> {
        Operation {
            sequence: Sequence(self.sequence),
            kind: OperationKind::from_number(self.kind),
            flags: self.flags,
            key: &self.key,
            value: &self.value,
            expected: &self.expected,
        }
    }
}

fn parse_write<'a>(frame: &Frame<'a>) -> WriteBatch<'a> {
    let Ok(Request::Write(batch)) = parse_request(frame) else { panic!("no write") };
    batch
}

#[test]
fn writes_arrive_as_they_were_sent() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut builder = RequestBuilder::new();
    for request in 0..300 {
        let commands: Vec<Command> =
            (0..random.usize(..100)).map(|_| Command::random(&mut random)).collect();
        builder.clear();
        for command in &commands {
            builder.push(&command.operation());
        }
        assert_eq!(builder.len(), commands.len());
        let (group, session) = (GroupId(random.u32(..)), SessionId(random.u64(..)));
        let lowest = Sequence(random.u64(..));
        let buffer =
            encode_aligned(|out| builder.encode_write(request, group, session, lowest, out));
        let frame = sole_frame(&buffer);
        let batch = parse_write(&frame);
        assert_eq!((batch.request, batch.group, batch.session), (request, group, session));
        assert_eq!((batch.lowest_awaited, batch.len()), (lowest, commands.len()));
        assert!(!batch.atomic);
        assert!(batch.operations().eq(commands.iter().map(Command::operation)));
        assert_eq!(peek_id_and_group(&frame), Ok((request, group)));
    }
}

fn encode_atomic_batch(keys: &[&[u8]], sequences: &[u64]) -> AlignedBuf {
    let mut builder = RequestBuilder::new();
    for (&key, &sequence) in keys.iter().zip(sequences) {
        builder.push(&Operation { value: b"v", ..operation(sequence, OperationKind::Put, key) });
    }
    builder.make_atomic();
    encode_aligned(|out| builder.encode_write(1, GroupId(2), SessionId(3), Sequence(1), out))
}

#[test]
fn an_atomic_batch_has_one_slot_and_no_gaps() {
    let error_of = |buffer: &AlignedBuf| parse_request(&sole_frame(buffer)).err();
    let tagged: [&[u8]; 3] = [b"{t}a", b"{t}b", b"{t}a"];
    assert!(parse_write(&sole_frame(&encode_atomic_batch(&tagged, &[7, 8, 9]))).atomic);
    assert_eq!(error_of(&encode_atomic_batch(&[], &[])), None);
    assert_eq!(error_of(&encode_atomic_batch(&[b"k", b"k"], &[0, 1])), None);
    let gap = |position| Some(WireError::SequenceGap { position });
    assert_eq!(error_of(&encode_atomic_batch(&tagged, &[7, 8, 10])), gap(2));
    assert_eq!(error_of(&encode_atomic_batch(&tagged, &[7, 7, 8])), gap(1));
    assert_eq!(error_of(&encode_atomic_batch(&tagged, &[u64::MAX, 0, 1])), gap(1));
    let crossing = encode_atomic_batch(&[b"{t}a", b"{t}b", b"{u}a"], &[7, 8, 9]);
    assert_eq!(error_of(&crossing), Some(WireError::CrossSlot { position: 2 }));
}

/// Frames of older clients, which have no `atomic` field, keep their meaning.
#[test]
fn a_request_without_the_atomic_field_is_not_atomic() {
    let row = schema::Operation::new(5, 1, 0, 1, OperationKind::Put.number(), 0, 0);
    let mut encoder = FrameEncoder::default();
    let data = encoder.add_bytes(b"kv");
    let body = encoder.body();
    let operations = body.create_vector(&[row]);
    let mut write = schema::WriteBuilder::new(body);
    write.add_lowest_awaited(4);
    write.add_session(3);
    write.add_request(1);
    write.add_data(data);
    write.add_operations(operations);
    write.add_group(2);
    let root = write.finish();
    let before = encode_aligned(|out| encoder.finish(FrameKind::Write, root, out));
    let mut builder = RequestBuilder::new();
    builder.push(&Operation { value: b"v", ..operation(5, OperationKind::Put, b"k") });
    let now =
        encode_aligned(|out| builder.encode_write(1, GroupId(2), SessionId(3), Sequence(4), out));
    let [before, now] =
        [&before, &now].map(|buffer| format!("{:?}", parse_write(&sole_frame(buffer))));
    assert!(now.contains("atomic: false"), "{now}");
    assert_eq!(now, before);
}

#[test]
fn reads_arrive_as_they_were_sent() {
    let mut builder = RequestBuilder::new();
    builder.push_get(b"one");
    builder.push_get(b"two");
    let buffer = encode_aligned(|out| builder.encode_read(9, GroupId(4), out));
    let frame = sole_frame(&buffer);
    assert_eq!(peek_id_and_group(&frame), Ok((9, GroupId(4))));
    let Ok(Request::Read(batch)) = parse_request(&frame) else { panic!("no read") };
    assert!(batch.operations().map(|operation| operation.key).eq([&b"one"[..], b"two"]));
    assert!(batch.operations().all(|operation| operation.kind == OperationKind::Get));
    assert_eq!((batch.request, batch.group, batch.len()), (9, GroupId(4), 2));
}

#[test]
fn session_and_map_requests_round_trip() {
    let (group, session) = (GroupId(7), SessionId(8));
    let open = encode_aligned(|out| encode_open_session(1, group, out));
    let close = encode_aligned(|out| encode_close_session(2, group, session, out));
    let map = encode_aligned(|out| encode_map_request(3, out));
    let [open, close, map] = [&open, &close, &map].map(sole_frame);
    let read = |frame| format!("{:?}", parse_request(frame).expect("a request"));
    assert_eq!(read(&open), "OpenSession { request: 1, group: GroupId(7), owner: None }");
    let sent = sunstar_base::SessionOwner::from_words([4, 5, 6]).expect("a node");
    let owned = encode_aligned(|out| encode_open_owned_session(1, group, sent, out));
    let parsed = parse_request(&sole_frame(&owned));
    let Ok(Request::OpenSession { owner, .. }) = parsed else { panic!("another request") };
    assert_eq!(owner, Some(sent));
    let expected = "CloseSession { request: 2, group: GroupId(7), session: SessionId(8) }";
    assert_eq!(read(&close), expected);
    assert_eq!(read(&map), "Map { request: 3 }");
    let routes = [&open, &close, &map].map(|frame| peek_id_and_group(frame).expect("a route"));
    assert_eq!(routes, [(1, group), (2, group), (3, GroupId(0))]);
}

#[test]
fn a_write_among_reads_is_refused_and_an_unknown_command_is_not() {
    for kind in 0..10 {
        let command = Command { kind, ..Command::random(&mut fastrand::Rng::with_seed(2)) };
        let mut builder = RequestBuilder::new();
        builder.push_get(b"key");
        builder.push(&command.operation());
        let buffer = encode_aligned(|out| builder.encode_read(9, GroupId(4), out));
        match parse_request(&sole_frame(&buffer)) {
            Ok(_) => assert!(kind == 0 || kind > 6, "kind {kind}"),
            Err(error) => {
                assert!((1..=6).contains(&kind), "kind {kind}");
                assert_eq!(error, WireError::NotARead { position: 1 });
            }
        }
    }
}

fn unvalidated_write(rows: &[schema::Operation], data: &[u8]) -> AlignedBuf {
    let mut encoder = FrameEncoder::default();
    let data = Some(encoder.add_bytes(data));
    let operations = Some(encoder.body().create_vector(rows));
    let args = schema::WriteArgs { operations, data, ..Default::default() };
    let root = schema::Write::create(encoder.body(), &args);
    encode_aligned(|out| encoder.finish(FrameKind::Write, root, out))
}

fn operation_with_lengths(key: u16, value: u32, expected: u32) -> schema::Operation {
    schema::Operation::new(1, value, expected, key, 1, 0, 0)
}

fn parse_error(rows: &[schema::Operation], data: &[u8]) -> String {
    let buffer = unvalidated_write(rows, data);
    parse_request(&sole_frame(&buffer)).expect_err("forged").to_string()
}

#[test]
fn inconsistent_lengths_are_rejected() {
    let valid = unvalidated_write(&[operation_with_lengths(1, 1, 1)], b"kve");
    assert!(parse_request(&sole_frame(&valid)).is_ok());
    let error = parse_error(&[operation_with_lengths(1, 1, 1)], b"kv");
    assert_eq!(error, "the lengths in the frame add up to 3 bytes, but it holds 2");
    let error = parse_error(&[operation_with_lengths(1, 1, 1)], b"kvex");
    assert_eq!(error, "the lengths in the frame add up to 3 bytes, but it holds 4");
    let error =
        parse_error(&[operation_with_lengths(1, 0, 0), operation_with_lengths(0, 0, 0)], b"k");
    assert_eq!(error, "command 1 of the frame: its key has 0 bytes; 1 to 16384 are accepted");
    let error = parse_error(&[operation_with_lengths(16_385, 0, 0)], &vec![0; 16_385]);
    assert_eq!(error, "command 0 of the frame: its key has 16385 bytes; 1 to 16384 are accepted");
    let error = parse_error(&[operation_with_lengths(1, u32::MAX, 0)], b"k");
    let message =
        "command 0 of the frame: its value has 4294967295 bytes; 0 to 1048576 are accepted";
    assert_eq!(error, message);
    let error = parse_error(&[operation_with_lengths(1, 0, 1_048_577)], b"k");
    let message =
        "command 0 of the frame: its expected value has 1048577 bytes; 0 to 1048576 are accepted";
    assert_eq!(error, message);
    let many = vec![operation_with_lengths(1, 0, 0); FRAME_COMMANDS_MAX + 1];
    let error = parse_error(&many, &vec![b'k'; FRAME_COMMANDS_MAX + 1]);
    assert_eq!(error, "16385 commands in one frame; at most 16384 are accepted");
}

#[test]
fn a_full_frame_passes_and_nothing_fits_after_it() {
    let mut builder = RequestBuilder::new();
    for _ in 0..FRAME_COMMANDS_MAX {
        assert!(builder.fits(1));
        builder.push_get(b"k");
    }
    assert!(!builder.fits(1));
    let buffer = encode_aligned(|out| builder.encode_read(1, GroupId(1), out));
    assert!(parse_request(&sole_frame(&buffer)).is_ok());

    builder.clear();
    let (key, value) = (vec![1; KEY_MAX], vec![2; VALUE_MAX]);
    let operation = Operation { value: &value, ..operation(1, OperationKind::Put, &key) };
    while builder.fits(KEY_MAX + VALUE_MAX) {
        builder.push(&operation);
    }
    let short = Operation { key: &key[..1], ..operation };
    let mut remaining = VALUE_MAX;
    while !builder.fits(1 + remaining) {
        remaining -= 1;
    }
    builder.push(&Operation { value: &value[..remaining], ..short });
    let buffer =
        encode_aligned(|out| builder.encode_write(1, GroupId(1), SessionId(1), Sequence(1), out));
    let frame = sole_frame(&buffer);
    assert!(frame.body.len() <= CLIENT_FRAME_BODY_MAX, "{}", frame.body.len());
    assert!(frame.body.len() > CLIENT_FRAME_BODY_MAX - 200, "{}", frame.body.len());
    assert_eq!(parse_write(&frame).len(), builder.len());
}

#[test]
#[should_panic(expected = "a key of 0 bytes")]
fn an_empty_key_is_not_sent() {
    RequestBuilder::new().push_get(b"");
}

#[test]
fn replies_arrive_as_they_were_sent() {
    let mut random = fastrand::Rng::with_seed(3);
    let mut builder = ReplyBuilder::new();
    for _ in 0..300 {
        let head = ReplyHead {
            request: random.u64(..),
            group: GroupId(random.u32(..)),
            outcome: Outcome::from_number(random.u8(..12)),
            session: SessionId(random.u64(..)),
            leader: NodeId(random.u64(..)),
            epoch: random.u64(..),
        };
        let mut answers = Vec::new();
        for _ in 0..random.usize(..50) {
            let answer = Answer {
                status: Status::from_number(random.u8(..13)),
                number: random.i64(..),
                index: Index(random.u64(..)),
                position: random.u32(..),
            };
            let value: Vec<u8> = (0..random.usize(..50)).map(|_| random.u8(..)).collect();
            builder.push(answer, (!value.is_empty()).then_some(&value[..]));
            answers.push((answer, value));
        }
        let buffer = encode_aligned(|out| builder.encode(&head, out));
        assert!(builder.is_empty());
        let reply = parse_reply(&sole_frame(&buffer)).expect("a reply");
        assert_eq!((reply.head, reply.detail, reply.len()), (head, "", answers.len()));
        let read = reply.answers().map(|(answer, value)| (answer, value.to_vec()));
        assert!(read.eq(answers));
    }
}

#[test]
fn a_refusal_says_why_and_drops_the_answers() {
    let head = ReplyHead { outcome: Outcome::NotLeader, leader: NodeId(3), ..SAMPLE_REPLY_HEAD };
    let mut builder = ReplyBuilder::new();
    builder.push(OK_ANSWER, Some(b"value"));
    let long = "ü".repeat(2_000);
    for (detail, read) in [(None, ""), (Some("why"), "why"), (Some(&*long), &long[..1024])] {
        let buffer = encode_aligned(|out| builder.encode_refusal(&head, detail, out));
        let reply = parse_reply(&sole_frame(&buffer)).expect("a reply");
        assert_eq!((reply.head, reply.detail, reply.is_empty()), (head, read, true));
    }
}

#[test]
fn values_that_do_not_fit_a_reply_are_asked_for_again() {
    let mut builder = ReplyBuilder::new();
    let value = vec![7; VALUE_MAX];
    for _ in 0..5 {
        builder.push(OK_ANSWER, Some(&value));
    }
    builder.push(OK_ANSWER, Some(b"small enough"));
    while builder.len() < FRAME_COMMANDS_MAX {
        builder.push(OK_ANSWER, None);
    }
    let buffer = encode_aligned(|out| builder.encode(&SAMPLE_REPLY_HEAD, out));
    let frame = sole_frame(&buffer);
    assert!(frame.body.len() <= CLIENT_FRAME_BODY_MAX, "{}", frame.body.len());
    let reply = parse_reply(&frame).expect("a reply");
    let lengths: Vec<usize> = reply.answers().map(|(_, value)| value.len()).take(6).collect();
    assert_eq!(lengths, [VALUE_MAX, VALUE_MAX, VALUE_MAX, 0, 0, 12]);
    let full = reply.answers().filter(|(answer, _)| answer.status == Status::ReplyFull).count();
    assert_eq!(full, 2);
}

#[test]
fn a_write_whose_reply_does_not_fit_is_not_asked_for_again() {
    let mut builder = ReplyBuilder::new();
    for _ in 0..4 {
        builder.push_write(OK_ANSWER, Some(&vec![7; VALUE_MAX]));
    }
    let buffer = encode_aligned(|out| builder.encode(&SAMPLE_REPLY_HEAD, out));
    let reply = parse_reply(&sole_frame(&buffer)).expect("a reply");
    let statuses: Vec<Status> = reply.answers().map(|(answer, _)| answer.status).collect();
    assert_eq!(statuses, [OK_ANSWER.status, OK_ANSWER.status, OK_ANSWER.status, Status::Forgotten]);
}

#[test]
fn a_reply_with_inconsistent_lengths_is_rejected() {
    let mut encoder = FrameEncoder::default();
    let body = encoder.body();
    let answers = [OK_ANSWER.to_schema(4), OK_ANSWER.to_schema(1 << 20)];
    let answers = Some(body.create_vector(&answers));
    let data = Some(body.create_vector(b"four"));
    let args = schema::ReplyArgs { answers, data, ..Default::default() };
    let root = schema::Reply::create(body, &args);
    let buffer = encode_aligned(|out| encoder.finish(FrameKind::Reply, root, out));
    let error = parse_reply(&sole_frame(&buffer)).expect_err("forged");
    assert_eq!(error, WireError::DataLength { claimed: 4 + (1 << 20), present: 4 });
}

#[test]
fn every_enum_value_round_trips() {
    for number in 0..=u8::MAX {
        assert_eq!(OperationKind::from_number(number).number(), number);
        assert_eq!(Outcome::from_number(number).number(), number);
        assert_eq!(Status::from_number(number).number(), number);
    }
    assert_eq!(Outcome::from_number(200), Outcome::Other(200));
    assert_eq!(Status::from_number(10), Status::ReplyFull);
    assert_eq!(OperationKind::from_number(8), OperationKind::Unknown(8));
}

#[test]
fn a_frame_sealed_in_place_has_the_bytes_of_one_that_is_encoded() {
    let mut random = fastrand::Rng::with_seed(41);
    let (mut builder, mut spare) = (RequestBuilder::new(), SealedRequest::default());
    for request in 0..500 {
        let mut whole = RequestBuilder::new();
        for sequence in (0..random.u64(0..=request / 4)).map(Sequence) {
            let bytes: Vec<u8> = (0..random.usize(2..60)).map(|_| random.u8(..)).collect();
            let (key, value, expected) = (&bytes[..1], &bytes[1..], &bytes[..random.usize(..2)]);
            let operation =
                Operation { sequence, kind: OperationKind::Call, flags: 0, key, value, expected };
            whole.push(&operation);
            let (value, rest) = value.split_at(random.usize(..=value.len()));
            let head = Operation { value, ..operation };
            builder.push_with_value_tail(&head, rest.len(), |out| out.extend(rest));
        }
        if random.bool() {
            whole.make_atomic();
            builder.make_atomic();
        }
        let (group, session) = (GroupId(2), random.bool().then_some((SessionId(3), Sequence(4))));
        let expected = encode_aligned(|out| match session {
            Some((session, lowest)) => whole.encode_write(request, group, session, lowest, out),
            None => whole.encode_read(request, group, out),
        });
        spare = builder.seal(request, group, session, spare);
        spare.add_checksums();
        assert_eq!(spare.bytes(), &expected[..], "frame {request}");
    }
}

#[test]
fn an_owned_reply_matches_its_encoded_frame() {
    let mut builder = ReplyBuilder::new();
    for values in [&[&b"one"[..], b"", b"three"][..], &[], &[b""]] {
        let fill = |builder: &mut ReplyBuilder| {
            for value in values {
                builder.push(OK_ANSWER, Some(value));
            }
        };
        fill(&mut builder);
        let owned = builder.take_reply(&SAMPLE_REPLY_HEAD);
        fill(&mut builder);
        let frame = encode_aligned(|out| builder.encode(&SAMPLE_REPLY_HEAD, out));
        let parsed = parse_reply(&sole_frame(&frame)).expect("a reply");
        assert_eq!(format!("{:?}", owned.view()), format!("{parsed:?}"));
        assert_eq!(owned.into_values(), values.concat());
    }
}
