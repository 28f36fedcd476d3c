//! Fuzzes the snapshot file format and the state encoded in it.

use sunstar::base::{Bytes, GroupId, Index, NodeId, Sequence, SlotSet, Term, WallTime};
use sunstar::kv::{Command, LogPosition, Machine, Operation, Restorer};
use sunstar::reactor::LoadedSnapshot;
use sunstar::wal::{SnapshotError, SnapshotHeader, SnapshotReader, SnapshotWriter, read_snapshot};

use super::calls::Replica;
use super::cursor::Cursor;

const GROUP: GroupId = GroupId(1);

/// Checks that the whole-file reader and the streaming reader agree.
pub(super) fn file(input: &[u8]) {
    let whole = read_snapshot(input);
    let mut reader = SnapshotReader::default();
    let mut chunks = Vec::new();
    let result = input.chunks(97).try_for_each(|piece| {
        reader.feed(piece);
        drain(&mut reader, &mut chunks)
    });
    let in_pieces = result.and_then(|()| reader.finish());
    match (whole, in_pieces) {
        (Ok((header, whole)), Ok(other)) => {
            assert_eq!(header, other);
            assert_eq!(whole, chunks);
        }
        (Err(_), Err(_)) => {}
        (whole, in_pieces) => panic!("whole {whole:?}, in pieces {in_pieces:?}"),
    }
}

fn drain(reader: &mut SnapshotReader, chunks: &mut Vec<Vec<u8>>) -> Result<(), SnapshotError> {
    if reader.header()?.is_none() {
        return Ok(());
    }
    while let Some(chunk) = reader.next_chunk()? {
        chunks.push(chunk.to_vec());
    }
    Ok(())
}

/// The state in the chunks; the first byte says how long a chunk is.
pub(super) fn state(input: &[u8]) {
    let mut cursor = Cursor(input);
    let length = 1 + usize::from(cursor.byte());
    let mut restore = Restorer::new(GROUP);
    // The writer never splits a record across chunks. The input may, which must be an error.
    let chunks: Vec<&[u8]> =
        if length == 256 { vec![cursor.0] } else { cursor.0.chunks(length * 16).collect() };
    if chunks.iter().all(|chunk| restore.read_chunk(chunk).is_ok())
        && let Ok(machine) = restore.finish()
    {
        assert_eq!(machine.state_hash(), machine.recomputed_state_hash());
        let mut again = Restorer::new(GROUP);
        for chunk in written(&machine) {
            again.read_chunk(&chunk).expect("of our own writing");
        }
        let again = again.finish().expect("of our own writing");
        assert_eq!(again.state_hash(), machine.state_hash());
    }
}

/// Loads the input as the reactor's metadata in a snapshot: the epoch, moving slots and a halt.
pub(super) fn annex(input: &[u8]) {
    let _ = load_with_annex(input);
}

fn load_with_annex(annex: &[u8]) -> Result<LoadedSnapshot, sunstar::reactor::RecoverError> {
    let mut machine = Replica::new().machine;
    machine.set_host_metadata(Bytes::copy_of(annex));
    LoadedSnapshot::load(&file_of(&machine))
}

/// Returns one seed for each of the three metadata formats.
pub(super) fn annex_seeds() -> Vec<Vec<u8>> {
    let words =
        |words: &[u32]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>();
    let run = |first: u32, last: u32| last << 16 | first;
    let first = words(&[1, 3, 0, 3, 0, 1, 1, run(0, 9), 2, run(20, 29), 3]);
    let second = words(&[2, 3, 0, 3, 0, 1, 0, 1, 2, 0, run(0, 9), 2, 3, 0, run(20, 29), 3, 2, 0]);
    let halted = [words(&[3, 1, 0, 1, 0]), vec![1], words(&[1, 4]), second.clone()].concat();
    let seeds = vec![first, second, halted];
    for seed in &seeds {
        load_with_annex(seed).map(drop).expect("the layout is right");
    }
    seeds
}

fn written(machine: &Machine) -> Vec<Vec<u8>> {
    let mut snapshot = machine.snapshot();
    std::iter::from_fn(|| snapshot.next_chunk(300)).collect()
}

fn machine() -> Machine {
    let mut machine = Machine::new(GROUP, &SlotSet::full());
    machine.begin_entry(Index(1), Term(1), WallTime(5));
    let session = machine.open_session(0).expect("room for one");
    machine.begin_entry(Index(2), Term(1), WallTime(6));
    let mut batch = machine.begin_batch(session, Sequence(1)).expect("it is open");
    for number in 0..20_u8 {
        let key = [b'k', number];
        let operation = Operation::Put { key: &key, value: &[number; 30] };
        let sequence = Sequence(u64::from(number) + 1);
        let place = LogPosition { index: Index(2), within_entry: number.into() };
        batch.apply(place, Some(Command { sequence, operation }));
    }
    machine
}

pub(super) fn file_seeds() -> Vec<Vec<u8>> {
    vec![file_of(&machine())]
}

fn file_of(machine: &Machine) -> Vec<u8> {
    let voters = vec![NodeId(1), NodeId(2), NodeId(3)];
    let header = SnapshotHeader { group: GROUP, index: Index(2), voters, ..Default::default() };
    let mut writer = SnapshotWriter::new(&header);
    let mut file = writer.encoded_header();
    for chunk in written(machine) {
        file.extend(writer.encode_chunk(&chunk));
    }
    file.extend(writer.encode_footer());
    file
}

pub(super) fn state_seeds() -> Vec<Vec<u8>> {
    let machines = [machine(), Replica::filled().machine];
    machines.map(|machine| [vec![255], written(&machine).concat()].concat()).to_vec()
}
