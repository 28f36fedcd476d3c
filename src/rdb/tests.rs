//! The fixtures were written by real servers, through `tests/system/migration/fixtures.py`.

use sunstar_base::limits::VALUE_MAX;

use super::*;

const FIXTURES: [&[u8]; 6] = [
    include_bytes!("fixtures/redis-6.2.rdb"),
    include_bytes!("fixtures/redis-7.0.rdb"),
    include_bytes!("fixtures/redis-7.4.rdb"),
    include_bytes!("fixtures/valkey-9.rdb"),
    include_bytes!("fixtures/redis-8.6.rdb"),
    include_bytes!("fixtures/redis-8.8.rdb"),
];

fn read_items(mut bytes: &[u8]) -> Result<Vec<Item>, Error> {
    let mut reader = Reader::new(&mut bytes)?;
    let items = std::iter::from_fn(|| reader.next_item().transpose()).collect::<Result<_, _>>()?;
    assert!(bytes.is_empty(), "{} bytes are left", bytes.len());
    Ok(items)
}

#[test]
fn a_file_reads_alike_through_a_buffer_of_any_size_and_nothing_behind_it_is_consumed() {
    let file = &include_bytes!("fixtures/valkey-9.rdb")[..];
    let (expected, longer) = (read_items(file).unwrap(), [file, b"rest"].concat());
    for capacity in 1..100 {
        let mut source = std::io::BufReader::with_capacity(capacity, &longer[..]);
        let mut reader = Reader::new(&mut source).unwrap();
        let items: Vec<_> = std::iter::from_fn(|| reader.next_item().unwrap()).collect();
        assert!(items == expected, "{capacity}");
        assert_eq!(std::io::read_to_string(source).unwrap(), "rest");
    }
}

fn key_item(name: &str, value: Value, expiry_ms: Option<i64>) -> Item {
    Item::Key(Record { database: 0, key: Some(name.into()), value, expiry_ms })
}

fn string_item(name: &str, value: &str, expiry_ms: Option<i64>) -> Item {
    key_item(name, Value::String(value.into()), expiry_ms)
}

fn unsupported_type_item(name: &str, kind: &str) -> Item {
    key_item(name, Value::Unsupported(TypeName(kind.into())), None)
}

/// Returns a hash whose field `a` expires.
fn expiring_hash(a: &str) -> Collection {
    let mut hash = Collection::new(Type::Hash);
    hash.push_field_with_expiry(b"a", a.as_bytes(), 4_102_444_800_123);
    hash.push(b"b", b"2");
    hash
}

#[test]
fn a_packed_collection_that_is_not_decoded_restores_to_the_same_value() {
    let mut empty = b"REDIS0011\x10\x01k\x07\x07\0\0\0\0\0\xff\xff".to_vec();
    empty.extend([0; 8]);
    let mut type_codes = std::collections::BTreeSet::new();
    for file in FIXTURES.into_iter().chain([&empty[..]]) {
        let mut reader = Reader::new(file).unwrap().with_decoding(Decoding::KeepPacked);
        for expected in read_items(file).unwrap() {
            let mut item = reader.next_item().unwrap().unwrap();
            if let Item::Key(Record { value, .. }) = &mut item
                && let Value::Dump(dump) = value
            {
                assert_ne!(file, empty, "`RESTORE` refuses an empty collection");
                type_codes.insert(dump[0]);
                *value = payload::read_dump(dump).unwrap();
            }
            assert_eq!(item, expected);
        }
        assert_eq!(reader.next_item().unwrap(), None, "the checksum is right");
    }
    assert!(type_codes.is_superset(&[11, 13, 14, 16, 17, 18].into()), "{type_codes:?}");
}

#[test]
fn deadlines_are_written_for_redis_or_for_valkey() {
    for (is_for_valkey, header) in [(false, b"REDIS0012"), (true, b"VALKEY080")] {
        let mut writer = Writer::new(std::io::Cursor::new(Vec::new())).for_valkey(is_for_valkey);
        writer.write_collection(b"k", &expiring_hash("1"), None).unwrap();
        let file = writer.finish_file().unwrap().into_inner();
        let expected = [key_item("k", Value::Collection(expiring_hash("1")), None)];
        assert_eq!((&file[..9], &read_items(&file).unwrap()[..]), (&header[..], &expected[..]));
    }
    let dumped = payload::dump_collection(&expiring_hash("1"));
    assert_eq!(payload::read_dump(&dumped).unwrap(), Value::Collection(expiring_hash("1")));
    assert_eq!(payload::read_with_limits(&dumped, 3, u16::MAX).unwrap(), Value::TooLarge);
}

#[test]
fn fragments_keep_their_databases_and_raise_the_version_of_their_file() {
    let mut file = Writer::new(std::io::Cursor::new(Vec::new()));
    for database in [3, 0] {
        let mut bytes = Vec::new();
        let mut fragment = Writer::fragment(&mut bytes);
        fragment.select_database(database);
        fragment.write_collection(b"k", &expiring_hash("1"), None).unwrap();
        let end = fragment.finish_fragment().unwrap();
        file.append_raw_bytes(&bytes).unwrap();
        file.end_fragment(end);
    }
    let file = file.finish_file().unwrap().into_inner();
    let (key, value) = (Some(b"k".to_vec()), Value::Collection(expiring_hash("1")));
    let record = Record { database: 0, key, value, expiry_ms: None };
    let expected = [3, 0].map(|database| Item::Key(Record { database, ..record.clone() }));
    assert_eq!((&file[..9], &read_items(&file).unwrap()[..]), (&b"REDIS0012"[..], &expected[..]));
}

/// Returns a key that holds a collection. `elements` is a space-separated list of `name=value`.
fn collection_item(name: &str, kind: Type, elements: &str) -> Item {
    let mut collection = Collection::new(kind);
    for (name, value) in elements.split(' ').filter_map(|element| element.split_once('=')) {
        match kind {
            Type::SortedSet => {
                collection.push(name.as_bytes(), &value.parse::<f64>().unwrap().to_le_bytes());
            }
            _ => collection.push(name.as_bytes(), value.as_bytes()),
        }
    }
    key_item(name, Value::Collection(collection), None)
}

/// Sorts a collection's elements by name, because servers write hash tables in arbitrary order.
fn sorted_by_name(mut item: Item) -> Item {
    if let Item::Key(Record { value: Value::Collection(collection), .. }) = &mut item {
        let unsorted = std::mem::replace(collection, Collection::new(collection.kind()));
        let mut elements: Vec<_> = unsorted.elements().zip(unsorted.field_expiries()).collect();
        elements.sort_by_key(|([name, _], _)| *name);
        for ([name, value], deadline) in elements {
            collection.push_field_with_expiry(name, value, deadline);
        }
    }
    item
}

/// Wraps `body` in an RDB file of version 12 without a checksum.
fn rdb_file(body: &[u8]) -> Vec<u8> {
    [b"REDIS0012", body, b"\xff\0\0\0\0\0\0\0\0"].concat()
}

#[test]
fn real_snapshots_yield_values_and_report_unsupported_types() {
    let mut expected = vec![
        string_item("string:plain", "hello", None),
        string_item("string:8", "-7", None),
        string_item("string:16", "3000", None),
        string_item("string:32", "-70000", None),
        string_item("string:lzf", &"abc".repeat(100), None),
        string_item("string:expires", "soon", Some(4_102_444_800_123)),
    ];
    let long = "x".repeat(100);
    expected.extend([
        collection_item("list:a", Type::List, "=1 =b"),
        collection_item("set:numbers", Type::Set, "1= 2="),
        collection_item("set:small", Type::Set, "a= b="),
        collection_item("set:large", Type::Set, &format!("a= {long}=")),
        collection_item("zset:small", Type::SortedSet, "a=1"),
        collection_item("zset:large", Type::SortedSet, &format!("a=1.5 {long}=inf")),
        collection_item("hash:small", Type::Hash, "a=1"),
        collection_item("hash:large", Type::Hash, &format!("a={long}")),
        sorted_by_name(key_item("stream:a", Value::Collection(find_stream(FIXTURES[0])), None)),
    ]);
    let traits =
        [(0, 3, false), (1, 3, false), (1, 0, true), (1, 3, true), (1, 3, true), (1, 3, true)];
    for (fixture, (libraries, database, fields_expire)) in FIXTURES.iter().zip(traits) {
        let mut expected = expected.clone();
        for (name, a) in [("hash:small-expiring", "1"), ("hash:large-expiring", &long)] {
            expected.push(if fields_expire {
                key_item(name, Value::Collection(expiring_hash(a)), None)
            } else {
                collection_item(name, Type::Hash, &format!("a={a} b=2"))
            });
        }
        let mut found: Vec<_> =
            read_items(fixture).unwrap().into_iter().map(sorted_by_name).collect();
        assert!(expected.iter().all(|item| found.contains(item)), "{found:?}");
        found.retain(|item| !expected.contains(item));
        assert!(matches!(found.pop(), Some(Item::Key(last)) if last.database == database));
        let code = b"#!lua name=library\nredis.register_function('one', function() return 1 end)";
        assert_eq!(found, vec![Item::Library(code.into()); libraries]);
    }
}

fn find_stream(file: &[u8]) -> Collection {
    let stream = |item| match item {
        Item::Key(Record { value: Value::Collection(it), .. }) if it.kind() == Type::Stream => {
            Some(it)
        }
        _ => None,
    };
    read_items(file).unwrap().into_iter().find_map(stream).unwrap()
}

#[test]
fn consumer_groups_round_trip_unless_inconsistent() {
    for mut stream in FIXTURES.map(find_stream) {
        let mut state = stream.stream_state().clone();
        let [group] = &mut state.groups[..] else { panic!("{stream:?}") };
        let (entry, id) = (group.pending[0], StreamId::new(1, 1));
        assert_eq!((group.last_id, entry.id, entry.owner, entry.deliveries), (id, id, Some(0), 1));
        assert_eq!([&group.name[..], &group.consumers[0].name], [&b"group"[..], b"reader"]);
        let mut writer = Writer::new(std::io::Cursor::new(Vec::new()));
        writer.write_collection(b"k", &stream, None).unwrap();
        let file = writer.finish_file().unwrap().into_inner();
        assert_eq!((&file[..9], &find_stream(&file)), (&b"REDIS0011"[..], &stream));
        group.pending.push(entry);
        stream.set_stream_state(state);
        let dumped = payload::dump_collection(&stream);
        assert!(matches!(payload::read_dump(&dumped), Err(Error::Invalid(_))));
    }
}

#[test]
fn encodings_that_the_fixtures_lack_are_read_or_skipped() {
    const MODULE_VALUE: &[u8] =
        b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x02\x02\x01\x05\x03four\x04eight...\x05\x01s\0";
    let hash = || collection_item("k", Type::Hash, "f=v");
    let sorted_set = collection_item("k", Type::SortedSet, "a=1.5 b=inf");
    let cases: [(&[u8], Item); 10] = [
        (b"\x01\x01k\x02\x01a\xc0\x01", collection_item("k", Type::List, "=a =1")),
        (b"\x03\x01k\x02\x01a\x031.5\x01b\xfe", sorted_set),
        (b"\x09\x01k\x08\x01\x01f\x01\x01v.\xff", hash()),
        (
            b"\x0a\x01k\x14\x14\0\0\0\x0f\0\0\0\x02\0\0\xf0\xfe\xff\xff\x05\x40\x01x\xff",
            collection_item("k", Type::List, "=-2 =x"),
        ),
        (b"\x16\x01k\x01\0\x01f\x01v", hash()),
        (b"\x17\x01k\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\0\x01\xff", hash()),
        (&[b"\x07\x01k", MODULE_VALUE].concat(), unsupported_type_item("k", "ReJSON-RL")),
        (&[b"\xf7", MODULE_VALUE].concat(), Item::ModuleData(TypeName("ReJSON-RL".into()))),
        (b"\xf6\x01n\x03LUA\x01\x01d\x01c", Item::SkippedLibrary(b"n".into())),
        (b"\xfd\x02\0\0\0\0\x01k\0", string_item("k", "", Some(2_000))),
    ];
    for (body, item) in cases {
        assert_eq!(read_items(&rdb_file(body)).unwrap(), [item]);
    }
    let importing = [b"VALKEY080", &rdb_file(b"\xf3\x01j\x01\0\x09")[9..]].concat();
    assert_eq!(read_items(&importing).unwrap(), [Item::SlotImport]);
    assert_eq!(read_items(b"REDIS0004\xff").unwrap(), []);
}

/// The layouts come from `DUMP` in Redis 8.6 and 8.8. Another key follows each value, to detect reading too far.
#[test]
fn redis_8_types_are_read_or_reported_as_unsupported() {
    const ENCODED_STREAM_BODY: &[u8] = b"\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x1d\x1d\0\0\0\x0a\0\x01\x01\0\x01\x01\x01\x81f\x02\0\x01\
        \x02\x01\0\x01\0\x01\x81v\x02\x04\x01\xff\x01\x01\x01\x01\x01\0\0\x01";
    const ENTRY_ID: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01";
    const EMPTY_IDMP_PRODUCER_LIST: &[u8] = b"\x40\x64\x40\x64\0\0\0";
    let mut stream = Collection::new(Type::Stream);
    stream.push(&[0; 16], ENTRY_ID);
    stream.push(ENTRY_ID, &sunstar_base::call::call_of(["f", "v"]));
    let (mut grouped, id) = (stream.clone(), StreamId::new(1, 1));
    let pending = vec![PendingEntry { id, owner: None, delivered_ms: 0, deliveries: 1 }];
    let (name, entries_read, consumers) = ("g".into(), Some(1), Vec::new());
    let (last_id, unowned_pending) = (id, vec![id]);
    let group = ConsumerGroup { name, last_id, entries_read, consumers, pending, unowned_pending };
    grouped.set_stream_state(StreamState { groups: vec![group], ..StreamState::default() });
    let [stream, grouped] = [stream, grouped].map(|it| key_item("k", Value::Collection(it), None));
    let released =
        [b"\x01\x01g\x01\x01\x01\x01", ENTRY_ID, &[0; 8], b"\x01\0\x01", ENTRY_ID].concat();
    let one_producer = b"\0\x40\x64\x40\x64\x01\x04prod\x01\x04iid1\x01\x01\x01\0";
    let array = b"\x1c\x01k\x03\x01\0\0\x03\x01x\x01\x01eight...\x03\0\x04long";
    // This payload is handwritten, because only Redis modules attach metadata to keys.
    let with_metadata = b"\xf3\x01name\x02\x05\0\0\x01k\x01v";
    let cases: [(&[&[u8]], Item); 5] = [
        (&[b"\x1b\x01k", ENCODED_STREAM_BODY, b"\0", EMPTY_IDMP_PRODUCER_LIST], stream.clone()),
        (&[b"\x1a\x01k", ENCODED_STREAM_BODY, one_producer], stream),
        (&[b"\x1b\x01k", ENCODED_STREAM_BODY, &released, EMPTY_IDMP_PRODUCER_LIST], grouped),
        (&[array], unsupported_type_item("k", "array")),
        (&[with_metadata], unsupported_type_item("k", "key with a module's metadata")),
    ];
    for (parts, item) in cases {
        let file =
            [b"REDIS0014", &rdb_file(&[&parts.concat()[..], b"\0\x01n\0"].concat())[9..]].concat();
        assert_eq!(read_items(&file).unwrap(), [item, string_item("n", "", None)]);
    }
}

/// Encodes a listpack list of `a`, `length` bytes of `x`, and `b`. `repeated` is the second element's trailing size.
fn packed_list(length: u32, repeated: &[u8]) -> Vec<u8> {
    let long = [&[0xF0][..], &length.to_le_bytes(), &vec![b'x'; length as usize]].concat();
    let entries = [b"\x03\0\x81a\x02", &long[..], repeated, b"\x81b\x02\xff"].concat();
    let size = u32::try_from(4 + entries.len()).unwrap();
    [&b"\x01\x02\x80"[..], &size.to_be_bytes(), &size.to_le_bytes(), &entries].concat()
}

#[test]
fn only_the_two_known_backlen_encodings_are_accepted() {
    for (length, wide) in [(16_378, &b"\0\xff\xff"[..]), (2_097_146, b"\0\xff\xff\xff")] {
        let read =
            |size| read_items(&rdb_file(&[b"\x12\x01k", &packed_list(length, size)[..]].concat()));
        let list =
            [collection_item("k", Type::List, &format!("=a ={} =b", "x".repeat(length as usize)))];
        let (narrow, wrong) = ([b"\x7f", &wide[2..]].concat(), [b"\x01", &wide[1..]].concat());
        assert!(read(wide).unwrap() == list && read(&narrow).unwrap() == list, "{length}");
        assert!(matches!(read(&wrong), Err(Error::Invalid(_))));
    }
}

#[test]
fn restore_before_cluster_version_4_does_not_check_backlens() {
    let mut payload = [b"\x12", &packed_list(16_378, b"\x7f\xff")[..], b"\x0c\0"].concat();
    payload.extend(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Redis, &payload).to_le_bytes());
    let last = |version_max| match payload::read_legacy(&payload, usize::MAX, version_max) {
        Ok(Value::Collection(list)) => list.elements().last().unwrap()[1].to_vec(),
        other => panic!("{other:?}"),
    };
    assert_eq!((last(REDIS_7_4_VERSION), last(REDIS_8_8_VERSION)), (b"98".into(), b"b".into()));
}

#[test]
fn a_newer_version_is_read_up_to_the_first_unknown_type() {
    for header in [b"REDIS0015", b"VALKEY081"] {
        let file = |body| [header, &rdb_file(body)[9..]].concat();
        assert_eq!(read_items(&file(b"\0\x01k\0")).unwrap(), [string_item("k", "", None)]);
        assert!(matches!(read_items(&file(b"\0\x01k\0\xf2\x81")), Err(Error::UnknownType(242))));
    }
}

#[test]
fn corruption_is_rejected_at_every_offset() {
    let fixture = FIXTURES[2];
    for at in 0..fixture.len() {
        assert!(matches!(read_items(&fixture[..at]), Err(Error::Truncated)), "cut at {at}");
        let mut flipped = fixture.to_vec();
        flipped[at] ^= 0x10;
        assert!(read_items(&flipped).is_err(), "flipped at {at}");
    }
    assert!(matches!(read_items(b"REDIS0000"), Err(Error::UnknownVersion(0))));
    assert!(matches!(read_items(&rdb_file(b"\x06\x01k")), Err(Error::UnknownType(6))));
    assert!(matches!(read_items(&rdb_file(b"\0\x01k\x81exabytes")), Err(Error::Truncated)));
    let huge_compressed = rdb_file(b"\0\x01k\xc3\x81exabytes\x01");
    assert!(matches!(read_items(&huge_compressed), Err(Error::Invalid(_))));
}

#[test]
fn values_round_trip_at_every_encoding_boundary() {
    let numbers = "0 -0 01 127 128 -128 -129 32767 32768 -32769 2147483647 2147483648";
    let lengths = [0, 63, 64, 16_383, 16_384, VALUE_MAX, VALUE_MAX + 1, 2 * VALUE_MAX + 9];
    let (mut writer, mut expected) = (Writer::new(Vec::new()), Vec::new());
    let strings = lengths.map(|length| vec![7; length]);
    for text in strings.into_iter().chain(numbers.split(' ').map(Vec::from)) {
        let (value, dumped) = (Value::String(text.clone()), payload::dump_string(&text));
        assert!(
            payload::read_dump(&dumped).unwrap() == value,
            "they differ, and are too long to show"
        );
        let old = payload::read_legacy(&dumped, usize::MAX, REDIS_7_4_VERSION).unwrap();
        assert!(
            old == if text.len() > VALUE_MAX { Value::TooLarge } else { value.clone() },
            "they differ, and are too long to show"
        );
        let expiry_ms = (text.len() % 2 == 0).then_some(5);
        writer.write_string(b"k", &text, expiry_ms).unwrap();
        expected.push(key_item("k", value, expiry_ms));
    }
    assert!(
        read_items(&writer.finish().unwrap()).unwrap() == expected,
        "they differ, and are too long to show"
    );
}

#[test]
fn stream_encoding_is_paced_by_its_expanded_size() {
    let mut stream = Collection::new(Type::Stream);
    let id = |ms| StreamId::new(ms, 0).to_bytes();
    let fields = sunstar_base::call::call_of([&"n".repeat(800), "v"]);
    stream.push(&id(0), &id(100));
    (1..=100).for_each(|ms| stream.push(&id(ms), &fields));
    sunstar_meter::begin_call(u64::MAX);
    let before = sunstar_meter::thread_total_work();
    payload::dump_collection(&stream);
    assert!(sunstar_meter::thread_total_work() - before - sunstar_meter::used() >= 10_000);
}
