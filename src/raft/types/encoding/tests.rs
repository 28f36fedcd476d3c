use std::fmt::Debug;

use super::*;

/// Encodes a number below 256 as eight bytes.
fn u64_bytes(low: u8) -> Vec<u8> {
    u64::from(low).to_le_bytes().to_vec()
}

/// Builds a byte vector: a plain literal is one byte, and a literal in brackets is an eight-byte number.
macro_rules! bytes {
    (@ [$number:literal]) => { u64_bytes($number) };
    (@ $byte:literal) => { vec![$byte] };
    ($($part:tt)*) => { [$(bytes!(@ $part)),*].concat() };
}

fn entry(kind: EntryKind, payload: &[u8]) -> Entry {
    let payload = Bytes::copy_of(payload);
    Entry { term: Term(4), index: Index(5), timestamp: WallTime(6), kind, payload }
}

/// Returns every kind of message and rejection, each with its documented encoding.
fn golden_messages() -> Vec<(Message, Vec<u8>)> {
    use MessageBody as B;
    let (index, term, other, request) = (Index(7), Term(8), Index(9), 10);
    let entries = vec![entry(EntryKind::Command, b"ab"), entry(EntryKind::Noop, b"")];
    let refused = |refusal| B::ProposeResponse { request, result: Err(refusal) };
    let standing = Standing { certain: true, blank: false, last: Some((term, index)) };
    let (promised, clock, provisional) = (Micros(11), Time(12), true);
    let (kind, payload) = (EntryKind::Configuration, Bytes::copy_of(b"c"));
    let rejection =
        B::AppendReject { rejected_index: index, hint_index: other, hint_term: term, provisional };
    let bodies = [
        (B::PreVote { last_index: index, last_term: term }, bytes!(1[7][8])),
        (B::PreVoteResponse { granted: true }, bytes!(2 1)),
        (B::Vote { last_index: index, last_term: term, transfer: true }, bytes!(3 [7] [8] 1)),
        (B::VoteResponse { granted: false }, bytes!(4 0)),
        (
            B::Append { previous_index: index, previous_term: term, commit_index: other, entries },
            bytes!(5 [7] [8] [9] [2] [4] [5] [6] 1 [2] b'a' b'b' [4] [5] [6] 2 [0]),
        ),
        (B::AppendResponse { match_index: index, provisional, partial: false }, bytes!(6 [7] 1 0)),
        (rejection, bytes!(7 [7] [9] [8] 1)),
        (B::Heartbeat { commit_index: index, round: 10 }, bytes!(8[7][10])),
        (
            B::HeartbeatResponse { round: 10, commit_index: index, promised, clock, provisional },
            bytes!(9 [10] [7] [11] [12] 1),
        ),
        (B::ReadIndex { request: 0x0807_0605_0403_0201 }, bytes!(10 1 2 3 4 5 6 7 8)),
        (B::ReadIndexResponse { request, index: Some(index) }, bytes!(11 [10] 1 [7])),
        (B::ReadIndexResponse { request, index: None }, bytes!(11 [10] 0)),
        (B::TimeoutNow, bytes!(12)),
        (B::WhoLeads, bytes!(13)),
        (B::Propose { request, kind, payload }, bytes!(14 [10] 3 [1] b'c')),
        (B::ProposeResponse { request, result: Ok((term, index)) }, bytes!(15 [10] 1 [8] [7])),
        (refused(Refusal::NotLeader { leader: Some(NodeId(3)) }), bytes!(15 [10] 0 1 1 [3])),
        (refused(Refusal::Overloaded), bytes!(15 [10] 0 2)),
        (refused(Refusal::NotReady), bytes!(15 [10] 0 3)),
        (refused(Refusal::UnderWay), bytes!(15 [10] 0 4)),
        (refused(Refusal::NoChange), bytes!(15 [10] 0 5)),
        (refused(Refusal::Invalid), bytes!(15 [10] 0 6)),
        (B::Survey { request }, bytes!(16[10])),
        (B::SurveyResponse { request, standing }, bytes!(17 [10] 1 0 1 [8] [7])),
    ];
    let whole = |(body, bytes)| {
        let message = Message { from: NodeId(1), to: NodeId(2), term: Term(3), body };
        (message, [bytes!(1[1][2][3]), bytes].concat())
    };
    bodies.map(whole).into()
}

/// Checks encoding and decoding against the golden bytes, then decodes truncated and randomly corrupted copies.
fn check_encoding<T: Debug + PartialEq>(
    (value, golden): &(T, Vec<u8>),
    encode: fn(&T, &mut Vec<u8>),
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) {
    let mut out = vec![0xEE];
    encode(value, &mut out);
    assert_eq!(out, [&[0xEE], &golden[..]].concat(), "{value:?}");
    assert_eq!(decode(golden).as_ref(), Ok(value));
    for length in 0..golden.len() {
        assert_eq!(decode(&golden[..length]), Err(DecodeError::Truncated), "{value:?}, {length}");
    }
    assert_eq!(decode(&[&golden[..], &[0]].concat()), Err(DecodeError::TrailingBytes(1)));
    assert_eq!(decode(&[&[2], &golden[1..]].concat()), Err(DecodeError::Version(2)));
    for seed in 0..500 {
        let (mut random, mut damaged) = (fastrand::Rng::with_seed(seed), golden.clone());
        for _ in 0..random.u8(1..4) {
            damaged[random.usize(..golden.len())] = random.u8(..) >> random.u8(..8);
        }
        // Without a checksum, damaged bytes may decode. The decoded value must then encode to the same bytes.
        if let Ok(other) = decode(&damaged) {
            out.clear();
            encode(&other, &mut out);
            assert_eq!(out, damaged, "seed {seed}: {other:?}");
        }
    }
}

#[test]
fn messages_have_the_documented_bytes_and_survive_damage() {
    for case in golden_messages() {
        check_encoding(&case, Message::encode, Message::decode);
    }
}

#[test]
fn the_schema_has_an_example_of_each_message() {
    let mut examples = include_str!("../../../../schema/raft-messages.hex").lines();
    for (message, bytes) in golden_messages() {
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(examples.next(), Some(hex.join(" ").as_str()), "{message:?}");
    }
    assert_eq!(examples.next(), None);
}

#[test]
fn stored_values_have_the_documented_bytes_and_survive_damage() {
    let command = (entry(EntryKind::Command, b"a"), bytes!(1 [4] [5] [6] 1 [1] b'a'));
    check_encoding(&command, Entry::encode, Entry::decode);
    for (vote, bytes) in [(None, bytes!(1 [4] 0)), (Some(NodeId(2)), bytes!(1 [4] 1 [2]))] {
        let state = HardState { term: Term(4), vote };
        check_encoding(&(state, bytes), HardState::encode, HardState::decode);
    }
    let configuration = Configuration::new([NodeId(9)]);
    let change = entry(EntryKind::Configuration, &configuration.encode());
    check_encoding(&(change, bytes!(1 [4] [5] [6] 3 [16] [1] [9])), Entry::encode, Entry::decode);
    let snapshot =
        SnapshotMeta { index: Index(5), term: Term(4), timestamp: WallTime(6), configuration };
    let joiner = (SnapshotMeta::default(), bytes!(1[0][0][0][8][0]));
    for case in [(snapshot, bytes!(1[5][4][6][16][1][9])), joiner] {
        check_encoding(&case, SnapshotMeta::encode, SnapshotMeta::decode);
    }
}

#[test]
fn a_count_beyond_the_bytes_allocates_nothing() {
    for start in [bytes!(1 [1] [2] [3] 5 [0] [0] [0]), bytes!(1 [1] [2] [3] 14 [1] 1)] {
        for count in [u64::MAX, 1 << 60, 1 << 40, 100] {
            let bytes = [&start[..], &count.to_le_bytes(), &[0; 99]].concat();
            assert_eq!(Message::decode(&bytes), Err(DecodeError::Truncated), "{count}");
        }
    }
}

#[test]
fn errors_name_the_cause() {
    let error = |bytes: Vec<u8>| Message::decode(&bytes).expect_err("invalid").to_string();
    let version = "the Raft encoding has version 7, but this program reads only version 1";
    assert_eq!(error(bytes!(7)), version);
    let kind = "the Raft encoding has an unknown kind of message: 18";
    assert_eq!(error(bytes!(1 [1] [2] [3] 18)), kind);
    let without_voters = Entry::decode(&bytes!(1 [4] [5] [6] 3 [8] [0]));
    assert_eq!(without_voters, Err(ConfigurationError::NoVoters.into()));
}
