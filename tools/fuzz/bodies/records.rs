//! Fuzzes small formats that nodes store or exchange. The first input byte selects the format.

use sunstar::base::checksum::crc32c;
use sunstar::base::{Bytes, ClusterId, GroupId, Index, Micros, NodeId, Slot};
use sunstar::merge::Cut;
use sunstar::raft::Configuration;
use sunstar::wal::ShardMapFile;
use sunstar::wire::backup::{FetchReply, PinnedSnapshotInfo};
use sunstar::wire::pubsub::{
    Batch, BatchId, KeyspaceEventsConfig, Kind, Packet, PubSubReply, Request,
};

/// Checks that any decoded value round-trips.
pub(super) fn read(input: &[u8]) {
    let Some((&kind, bytes)) = input.split_first() else { return };
    match kind % 6 {
        0 => {
            let Ok(packet) = Packet::parse(bytes) else { return };
            if let Packet::Batch(_, batch) = &packet {
                assert_eq!(batch.requests().count(), batch.count());
            }
            assert_eq!(Packet::parse(&packet.encode()).ok(), Some(packet));
        }
        1 => {
            let Ok(pinned) = PinnedSnapshotInfo::parse(bytes) else { return };
            assert_eq!(PinnedSnapshotInfo::parse(&pinned.encode()).ok(), Some(pinned));
        }
        2 => {
            let Ok(FetchReply { slots_done, pieces }) = FetchReply::parse(bytes) else { return };
            let pieces = pieces.into_iter().map(Vec::from).collect();
            assert_eq!(FetchReply { slots_done, pieces }.encode(), bytes);
        }
        3 => {
            let Ok(cut) = Cut::decode(bytes) else { return };
            assert_eq!(cut.encode(), bytes);
        }
        4 => {
            let Ok(configuration) = Configuration::decode(bytes) else { return };
            assert_eq!(Configuration::decode(&configuration.encode()), Ok(configuration));
        }
        _ => {
            let mut file = bytes.to_vec();
            if let Some(checked) = bytes.get(12..) {
                file[8..12].copy_from_slice(&crc32c(checked).to_le_bytes());
            }
            let Ok(read) = ShardMapFile::decode(&file) else { return };
            assert_eq!(read.encode(), file);
        }
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let (id, mut batch) = (BatchId { run_id: 1, number: 2 }, Batch::default());
    batch.push(Request::Publish(Kind::Shard, b"news", b"message"));
    batch.push(Request::ListChannels(Kind::Pattern, b"*"));
    batch.push(Request::Configure(KeyspaceEventsConfig::default()));
    batch.push(Request::MessagesLost(Micros(5)));
    batch.push(Request::BeginLongMessage(
        BatchId { run_id: 3, number: 4 },
        Kind::Channel,
        b"news",
        2 << 20,
    ));
    batch.push(Request::Piece(BatchId { run_id: 3, number: 4 }, 0, b"bytes"));
    let answer =
        PubSubReply { subscribers: 2, names: [b"news".to_vec()].into(), is_partial: false };
    let served_slots = Slot::all().step_by(5_000).zip(-1..).collect();
    let pinned = PinnedSnapshotInfo { index: Index(9), served_slots, ..Default::default() };
    let mut configuration = Configuration::new((1..=3).map(NodeId));
    configuration.learners.push(NodeId(4));
    let mut cut = Cut::first([GroupId(1), GroupId(4)]);
    cut.lanes.entry(GroupId(4)).or_default().configuration = Bytes::copy_of(b"nodes");
    [
        (0, Packet::Batch(id, batch).encode()),
        (0, Packet::Ack(id, vec![answer]).encode()),
        (1, pinned.encode()),
        (2, FetchReply { slots_done: 1, pieces: vec![b"one".to_vec(), b"two".to_vec()] }.encode()),
        (3, cut.encode()),
        (4, configuration.encode().to_vec()),
        (5, ShardMapFile { cluster: ClusterId(7), epoch: 3, map: b"a map".to_vec() }.encode()),
    ]
    .map(|(kind, bytes)| [vec![kind], bytes].concat())
    .to_vec()
}
