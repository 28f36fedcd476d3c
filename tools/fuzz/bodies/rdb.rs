//! Fuzzes RDB files and `RESTORE` payloads.

use sunstar::base::call::call_of;
use sunstar::client::Reply;
use sunstar::rdb::{Item, Reader, Record, Value, payload};

use super::calls::Replica;

/// Checks that parsing stays within the input, and that each string round-trips through a `DUMP` payload.
pub(super) fn read(input: &[u8]) {
    let _ = payload::read_dump(input);
    let Ok(mut reader) = Reader::new(input) else { return };
    while let Ok(Some(item)) = reader.next_item() {
        if let Item::Key(Record { value: Value::String(text), .. }) = item {
            let dump = payload::dump_string(&text);
            assert_eq!(payload::read_dump(&dump).ok(), Some(Value::String(text)));
        }
    }
    assert!(reader.position() <= input.len() as u64);
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../src/rdb/fixtures/redis-6.2.rdb").to_vec(),
        include_bytes!("../../../src/rdb/fixtures/redis-7.4.rdb").to_vec(),
        include_bytes!("../../../src/rdb/fixtures/valkey-9.rdb").to_vec(),
        payload::dump_string(b"value"),
    ]
}

/// Commands that read and change a key of any type.
pub(super) const USES: &str = "DUMP KEY
HINCRBY KEY f 1
LINSERT KEY AFTER 1 x
SPOP KEY
ZINCRBY KEY 1 a
XADD KEY MAXLEN 2 * f v";

/// Appends a checksum, and checks that a payload which `RESTORE` accepts can be used, dumped and restored.
pub(super) fn restore(input: &[u8]) {
    let sealed = [input, &crc64(input).to_le_bytes()].concat();
    let _ = payload::read_functions(&sealed);
    let mut replica = Replica::new();
    if replica.call(&call_of([&b"RESTORE"[..], b"{t}k", b"0", &sealed])) != b"+OK\r\n" {
        return;
    }
    let dump = replica.say(b"DUMP {t}k");
    if let Some(Reply::Bulk(dump)) = Reply::read(&dump) {
        assert_eq!(replica.call(&call_of([&b"RESTORE"[..], b"{t}copy", b"0", &dump])), b"+OK\r\n");
    }
    for line in USES.lines() {
        replica.say(line.replace("KEY", "{t}k").as_bytes());
    }
    replica.check();
}

/// Redis' checksum: Jones' polynomial, reflected.
fn crc64(bytes: &[u8]) -> u64 {
    let bit = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    bytes.iter().fold(0, |crc, &byte| (0..8).fold(crc ^ u64::from(byte), bit))
}

/// Our own payloads, and the short values of the snapshots in Redis' packed encodings.
pub(super) fn payload_seeds() -> Vec<Vec<u8>> {
    let mut replica = Replica::filled();
    let dump = |key| match Reply::read(&replica.say(format!("DUMP {{t}}{key}").as_bytes())) {
        Some(Reply::Bulk(payload)) => payload,
        other => panic!("{other:?}"),
    };
    let mut payloads = ["a", "h", "l", "s", "z", "x"].map(dump).to_vec();
    payloads.push(payload::dump_functions([&b"#!lua name=a"[..], b"second"].into_iter()));
    let mut bodies: Vec<_> = payloads.iter().map(|it| it[..it.len() - 8].to_vec()).collect();
    assert!(
        bodies.iter().zip(&payloads).all(|(body, it)| it.ends_with(&crc64(body).to_le_bytes()))
    );
    for file in seeds() {
        bodies.extend(values_in(&file).into_iter().filter(|value| value.len() < 400));
    }
    bodies
}

/// In a snapshot, a collection's type and its key precede its value.
fn values_in(file: &[u8]) -> Vec<Vec<u8>> {
    let (Ok(mut reader), mut values, mut start) = (Reader::new(file), Vec::new(), 0) else {
        return Vec::new();
    };
    while let Ok(Some(item)) = reader.next_item() {
        let end = usize::try_from(reader.position()).expect("within the file");
        let record = &file[std::mem::replace(&mut start, end)..end];
        if let Item::Key(Record { key: Some(key), value: Value::Collection(_), .. }) = item
            && let Some(at) = record.windows(key.len()).position(|it| it == key)
        {
            values.push([&record[at - 2..at - 1], &record[at + key.len()..], &[11, 0]].concat());
        }
    }
    values
}
