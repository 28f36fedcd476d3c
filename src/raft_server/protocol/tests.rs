//! The bytes of frames, entries and snapshots. The golden ones are those of format version 1, which must stay readable.

use std::fmt::Write;

use expect_test::{expect, expect_file};
use sunstar_base::{GroupId, Index, NodeId, Term, WallTime};
use sunstar_merge::Cut;
use sunstar_raft::{Message, MessageBody};

use super::codec::{Malformed, PutFields};
use super::frame::{
    Fragment, Frame, GroupInfo, GroupMsg, HostHealth, HostMsg, MembershipDenial, PingInfo,
    SenderInfo,
};
use super::payload::{Payload, PayloadBuf, ProposalId};
use super::roster::{FoundingRecord, MembershipChange, Roster};
use super::snapshot::{RecordPacker, RecordUnpacker, SnapshotBodyKind, SnapshotHeader};
use super::trail_part;
use crate::api::config::InitialConfig;
use crate::parts::{Bytes, CHUNK_BYTES_MAX, Entry, EntryKind, TrailPart};

const GROUP: GroupId = GroupId(5);
const SENDER: SenderInfo<'static> = SenderInfo { node: NodeId(1), boot_id: 0xAB, address: "a" };
const PROPOSAL_ID: ProposalId = ProposalId { proposer_id: 0xCD, attempt: 3 };

fn sample_founding_record() -> FoundingRecord {
    let members = "1=a,learner:2=b".parse().expect("a list");
    FoundingRecord { unique_id: 0xEF, config: InitialConfig { members, lanes: 2 } }
}

fn sample_roster() -> Roster {
    let (leaving_members, preferred) = ([(NodeId(3), "c".into())].into(), [(1, NodeId(1))].into());
    Roster { version: 4, members: "1=a".parse().expect("a list"), leaving_members, preferred }
}

fn sample_header() -> SnapshotHeader {
    let founding_record = sample_founding_record();
    let mut cut = Cut::first(founding_record.raft_log_ids(GROUP));
    cut.lanes.get_mut(&GROUP).expect("lane 0").configuration =
        founding_record.first_configuration().encode();
    let body_kind = SnapshotBodyKind::PLAIN;
    SnapshotHeader { founding_record, roster: sample_roster(), command_count: 6, cut, body_kind }
}

fn sample_messages() -> Vec<HostMsg<'static>> {
    let (founding_record, roster) = (sample_founding_record(), sample_roster());
    let info =
        GroupInfo { founding_record, roster, may_have_held_election: true, has_converged: false };
    let message =
        Message { from: NodeId(1), to: NodeId(2), term: Term(3), body: MessageBody::WhoLeads };
    let words = [
        GroupMsg::Raft { lane: 1, message },
        GroupMsg::AdvanceLane { lane: 1, target_timestamp: WallTime(7) },
        GroupMsg::SnapshotOffer { lane: 1, lane_index: Index(7), merged_index: Index(8) },
        GroupMsg::FetchChunk { transfer_id: 7, sequence: 8, further_count: 0 },
        GroupMsg::SnapshotChunk { transfer_id: 7, sequence: 8, bytes: b"xy" },
    ];
    let plain = [
        HostMsg::Ping(PingInfo::default()),
        HostMsg::Pong(PingInfo::default()),
        HostMsg::Discover { wants_to_join: true },
        HostMsg::Uninitialized(None),
        HostMsg::Uninitialized(Some(sample_founding_record().config)),
        HostMsg::GroupInfo(Box::new(info)),
        HostMsg::NotRunning,
    ];
    plain.into_iter().chain(words.map(|body| HostMsg::Group { unique_id: 0xEF, body })).collect()
}

fn sample_changes() -> [MembershipChange; 6] {
    [
        MembershipChange::SetMembers(sample_founding_record().config.members),
        MembershipChange::AddVoter(NodeId(2), "b".into()),
        MembershipChange::AddLearner(NodeId(2), "b".into()),
        MembershipChange::AdmitJoiner(NodeId(2), "b".into()),
        MembershipChange::Remove(NodeId(2)),
        MembershipChange::SetLeader(1, NodeId(2)),
    ]
}

fn sample_frame() -> Vec<u8> {
    let mut bytes = Vec::new();
    Frame::encode_head(&SENDER, Some(NodeId(2)), &mut bytes);
    for message in sample_messages() {
        message.encode(GROUP, &mut bytes);
    }
    bytes
}

fn sample_payloads() -> Vec<Vec<u8>> {
    let mut commands = PayloadBuf::for_commands();
    commands.push(b"xy");
    commands.push(b"");
    let changes = sample_changes().map(|change| PayloadBuf::from_change(&change, None));
    let payloads = changes.into_iter().chain([commands]);
    payloads.map(|mut payload| payload.set_proposal_id(PROPOSAL_ID).to_vec()).collect()
}

fn hex_dump(bytes: &[u8]) -> String {
    let mut text = String::new();
    for line in bytes.chunks(48) {
        for byte in line {
            write!(text, "{byte:02x}").expect("memory");
        }
        text.push('\n');
    }
    text
}

fn pack_records(records: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let (mut packer, mut chunks) = (RecordPacker::default(), Vec::new());
    for record in records {
        packer.push(record.clone());
        chunks.extend(std::iter::from_fn(|| packer.take_full_chunk()));
    }
    chunks.into_iter().chain(packer.finish()).collect()
}

fn unpack_records(chunks: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, Malformed> {
    let (mut unpacker, mut records) = (RecordUnpacker::default(), Vec::new());
    for mut chunk in chunks.iter().map(Vec::as_slice) {
        while let Some(record) = unpacker.take_record(&mut chunk)? {
            records.push(record.into());
        }
    }
    unpacker.finish().map(|()| records)
}

#[test]
fn version_1_encodings_are_stable() {
    let line = |name: &str, bytes: &[u8]| format!("{name} {}\n", hex_dump(bytes).replace('\n', ""));
    let mut bytes = Vec::new();
    Frame::encode_head(&SENDER, Some(NodeId(2)), &mut bytes);
    let mut lines = line("head", &bytes);
    for message in sample_messages() {
        bytes.clear();
        message.encode(GROUP, &mut bytes);
        lines += &line("note", &bytes);
    }
    lines.extend(sample_payloads().iter().map(|payload| line("entry", payload)));
    lines += &line("header", &sample_header().encode());
    lines += &line("records", &pack_records(&[b"xy".to_vec(), Vec::new()])[0]);
    expect_file!["../../../schema/raft-frames.hex"].assert_eq(&lines);
    let long = pack_records(&[vec![7; CHUNK_BYTES_MAX - 3]]);
    expect![[r#"
        fcff0f8007
        0100000007
    "#]]
    .assert_eq(&(hex_dump(&long[0][..5]) + &hex_dump(&long[1])));
}

#[test]
fn later_encodings_are_stable() {
    let health =
        HostHealth { is_disk_full: true, is_disk_slow: false, unreachable_peers: vec![NodeId(3)] };
    let members = sample_roster().members;
    let denied = |denial| GroupMsg::ChangeDenied { proposal_id: PROPOSAL_ID, denial };
    let words = [
        GroupMsg::ChunkPending { transfer_id: 7 },
        denied(MembershipDenial::Veto("no".to_owned())),
        denied(MembershipDenial::MembersDiffer(members.clone())),
        GroupMsg::FetchProgress { transfer_id: 7, chunk_count: 8 },
        GroupMsg::FetchChunk { transfer_id: 7, sequence: 8, further_count: 9 },
        GroupMsg::TransferEnded { transfer_id: 7, has_failed: true },
        GroupMsg::CommonIndex { lane: 1, index: Index(7) },
    ];
    let plain = [
        HostMsg::Ping(PingInfo { sequence: 7, wall_time: WallTime(8), health }),
        HostMsg::Fragment(Fragment { message_id: 7, message_length: 9, offset: 4, bytes: b"xy" }),
        HostMsg::JoinVetoed("no".to_owned()),
    ];
    let mut lines = String::new();
    let for_group = words.map(|body| HostMsg::Group { unique_id: 0xEF, body });
    for message in plain.into_iter().chain(for_group) {
        let mut bytes = Vec::new();
        message.encode(GROUP, &mut bytes);
        assert_eq!(Frame::decode_messages(&bytes), Ok(vec![(GROUP, message)]));
        lines += &hex_dump(&bytes);
    }
    for body_kind in [
        SnapshotBodyKind::Records { commands_beyond_header: 7, disk_session_rows: None },
        SnapshotBodyKind::Records { commands_beyond_header: 0, disk_session_rows: Some(5) },
        SnapshotBodyKind::LoadingToDisk,
        SnapshotBodyKind::KeptByOnDiskMachine,
        SnapshotBodyKind::Tombstone,
    ] {
        let bytes = SnapshotHeader { body_kind, ..sample_header() }.encode();
        assert_eq!((bytes[0], SnapshotHeader::decode(&bytes).unwrap().body_kind), (2, body_kind));
        lines += &hex_dump(&bytes[sample_header().encode().len()..]);
    }
    let change = MembershipChange::Remove(NodeId(2));
    let conditional = PayloadBuf::from_change(&change, Some(&members));
    assert_eq!(Payload::decode_expecting(conditional.bytes()), Some((change, Some(members))));
    expect![[r#"
        01050000001e000000070000000000000008000000000000000100010000000300000000000000
        0c0500000012000000070000000000000009000000040000007879
        120500000006000000020000006e6f
        0d0500000010000000ef000000000000000700000000000000
        0e050000001f000000ef00000000000000cd00000000000000030000000000000001020000006e6f
        0e050000002e000000ef00000000000000cd000000000000000300000000000000000100000001000000000000000100
        00006100000000
        0f0500000018000000ef0000000000000007000000000000000800000000000000
        0a0500000020000000ef00000000000000070000000000000008000000000000000900000000000000
        100500000011000000ef00000000000000070000000000000001
        110500000012000000ef0000000000000001000700000000000000
        000700000000000000
        0000000000000000000500000000000000
        030000000000000000
        010000000000000000
        020000000000000000
        0200000000000000000000000000000000050200000000000000010000000100000000000000010000006100000000
    "#]].assert_eq(&(lines + &hex_dump(conditional.bytes())));
}

#[test]
fn encodings_round_trip() {
    let messages = sample_messages().into_iter().map(|message| (GROUP, message)).collect();
    let expected = Frame { sender: SENDER, to: Some(NodeId(2)), messages };
    assert_eq!(Frame::decode(&sample_frame()), Ok(expected));
    assert_eq!(SnapshotHeader::decode(&sample_header().encode()).unwrap(), sample_header());
    let mut changes = sample_changes().into_iter();
    for payload in sample_payloads() {
        assert_eq!(ProposalId::from_payload(&payload), Some(PROPOSAL_ID));
        match Payload::decode(&payload).unwrap() {
            Payload::MembershipChange(change) => assert_eq!(Some(change), changes.next()),
            Payload::Commands(commands) => assert!(commands.eq([&b"xy"[..], b""])),
        }
    }
    assert_eq!(changes.next(), None);
}

#[test]
fn records_of_any_length_are_cut_into_chunks_and_joined_again() {
    for length in (CHUNK_BYTES_MAX - 13..CHUNK_BYTES_MAX - 2).chain([0, 2 * CHUNK_BYTES_MAX]) {
        let records = [vec![1; length], Vec::new(), vec![2; 3], Vec::new()];
        let chunks = pack_records(&records);
        assert!(chunks.iter().all(|chunk| (1..=CHUNK_BYTES_MAX).contains(&chunk.len())));
        assert!(unpack_records(&chunks).unwrap() == records, "{length}");
    }
    assert_eq!(pack_records(&[]).len(), 0);
    assert!(unpack_records(&pack_records(&[vec![1; CHUNK_BYTES_MAX]])[..1]).is_err());
}

#[test]
fn truncated_input_gives_an_error_or_whole_messages() {
    let (frame, header, messages) = (sample_frame(), sample_header().encode(), sample_messages());
    let mut counts = Vec::new();
    for cut in (0..frame.len()).filter_map(|end| Frame::decode(&frame[..end]).ok()) {
        assert!(cut.messages.iter().zip(&messages).all(|(read, written)| read.1 == *written));
        counts.push(cut.messages.len());
    }
    assert!(counts.into_iter().eq(0..messages.len()));
    assert!((0..header.len()).all(|end| SnapshotHeader::decode(&header[..end]).is_err()));
    for change in &sample_payloads()[..sample_changes().len()] {
        assert!((0..change.len()).all(|end| Payload::decode(&change[..end]).is_err()));
    }
    let commands = sample_payloads().pop().unwrap();
    assert!(Payload::decode(&commands[..commands.len() - 1]).is_err());
}

#[test]
fn corrupt_bytes_cause_no_panic() {
    let chunk = pack_records(&[b"xy".to_vec(), Vec::new()]).remove(0);
    let mut refused = 0;
    let other_samples = [sample_frame(), sample_header().encode(), chunk];
    for intact in sample_payloads().into_iter().chain(other_samples) {
        let changes = (0..intact.len()).flat_map(|at| [0, 1, 9, 0x80, 0xFF].map(|byte| (at, byte)));
        for (at, byte) in changes {
            let mut bytes = intact.clone();
            bytes[at] = byte;
            _ = (ProposalId::from_payload(&bytes), Payload::decode_change(&bytes));
            let reads = [
                Frame::decode(&bytes).is_ok(),
                SnapshotHeader::decode(&bytes).is_ok(),
                Payload::decode(&bytes).is_ok(),
            ];
            refused += u32::from(unpack_records(&[bytes]).is_err() && reads == [false; 3]);
        }
    }
    assert!(refused > 1000, "{refused}");
}

#[test]
fn unknown_versions_fail_and_unknown_message_kinds_are_skipped() {
    let (mut frame, mut header) = (sample_frame(), sample_header().encode());
    frame.push(200);
    frame.put_u32(GROUP.0);
    frame.put_bytes(b"later");
    assert_eq!(Frame::decode(&frame).unwrap().messages.len(), sample_messages().len());
    (frame[0], header[0]) = (2, 3);
    assert_eq!(Frame::decode(&frame), Err(Malformed::UnknownVersion(2)));
    assert!(SnapshotHeader::decode(&header).unwrap_err().to_string().contains("version 3"));
}

#[test]
fn a_part_of_a_trailing_log_is_stable_and_verified() {
    let part = |name| TrailPart::from_name(name).unwrap();
    let (own, kind, payload) = (part("5-239-7-7-50"), EntryKind::Command, Bytes::copy_of(b"xy"));
    let entries = [Entry { term: Term(3), index: Index(7), timestamp: WallTime(8), kind, payload }];
    let bytes = trail_part::encode(own, &entries);
    expect![[r#"
        01ef00000000000000050000000700000000000000030000000000000008000000000000000002000000787966c55bb3
    "#]].assert_eq(&hex_dump(&bytes));
    assert_eq!(trail_part::decode(own, &bytes).unwrap(), entries);
    for other in ["6-239-7-7-50", "5-1-7-7-50", "5-239-8-8-50", "5-239-7-8-50"] {
        assert!(trail_part::decode(part(other), &bytes).is_err(), "{other}");
    }
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(trail_part::decode(own, &damaged).is_err());
        assert!(trail_part::decode(own, &bytes[..at]).is_err());
    }
}
