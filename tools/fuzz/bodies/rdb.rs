//! Snapshots of Redis, and payloads of `RESTORE`.

use sunstar::rdb::{Item, Reader, Record, Value, payload};

/// Reading comes to an end within the input, and every string that was read survives a payload.
pub(super) fn read(input: &[u8]) {
    let _ = payload::read(input);
    let Ok(mut reader) = Reader::new(input) else { return };
    while let Ok(Some(item)) = reader.next_item() {
        if let Item::Key(Record { value: Value::String(text), .. }) = item {
            assert_eq!(payload::read(&payload::of_string(&text)).ok(), Some(Value::String(text)));
        }
    }
    assert!(reader.position() <= input.len() as u64);
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../src/rdb/fixtures/redis-6.2.rdb").to_vec(),
        include_bytes!("../../../src/rdb/fixtures/redis-7.4.rdb").to_vec(),
        include_bytes!("../../../src/rdb/fixtures/valkey-9.rdb").to_vec(),
        payload::of_string(b"value"),
    ]
}
