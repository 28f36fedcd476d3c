//! Tests that keys stay in their databases wherever their slots go after `SWAPDB`.

use sunstar_store::transfer::SlotContent;

use super::*;

/// The value of each key, by its database and name.
type Model = BTreeMap<(u8, String), String>;

fn send_to(host: &mut TestHost, slot: Slot, words: &str) -> String {
    reply_text(&host.apply(Operation::Call { slot, args: &encode(words) }).reply.unwrap())
}

fn add_strings(content: &SlotContent, found: &mut Model) {
    for database in content.databases() {
        for (key, value, _) in content.strings(database) {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            found.insert((database, text(key)), text(&value));
        }
    }
}

/// Returns a key of each slot.
fn key_of_each_slot() -> Vec<String> {
    let keys: BTreeMap<_, _> = (0..300_000)
        .map(|n| format!("k{n}"))
        .map(|key| (Slot::of_key(key.as_bytes()), key))
        .collect();
    assert_eq!(keys.len(), SLOT_COUNT.into());
    keys.into_values().collect()
}

/// Swaps two databases in all of a group's slots, one run after another.
fn swap(host: &mut TestHost, one: u8, other: u8) {
    let served = host.machine.served_slots().clone();
    let follows = |slot: Slot| slot.number().checked_sub(1).and_then(Slot::new);
    for first in served.iter().filter(|&it| !follows(it).is_some_and(|it| served.contains(it))) {
        assert!(send_to(host, first, &format!("SWAPSLOTS {one} {other}")).starts_with(':'));
    }
}

fn copy_round(to: &mut TestHost, mut pieces: crate::SlotPieceProducer) -> u64 {
    while let Some(piece) = pieces.next_piece(64) {
        to.machine.import_piece(&piece).unwrap();
    }
    pieces.next_sequence()
}

/// Moves a slot in two rounds. If the source `is_lost` after the first, the destination serves what it has.
fn move_slot(from: &mut TestHost, to: &mut TestHost, slot: Slot, is_lost: bool) {
    let import = to.machine.begin_import(slot).unwrap();
    let first = from.machine.export_slot(slot).unwrap();
    let next = copy_round(to, first.all_pieces(import));
    if is_lost {
        from.machine.discard_slot(slot);
        return to.machine.force_serve_slot(slot);
    }
    let freeze = from.machine.freeze_slot(slot).unwrap();
    let last = from.machine.export_slot(slot).unwrap();
    assert_eq!(last.content_hash(), first.content_hash());
    copy_round(to, last.changes_since(&first, import, next));
    to.machine.serve_imported_slot(slot, import).unwrap();
    from.machine.drop_slot(slot, freeze).unwrap();
}

/// Returns what a backup of the group holds, which must have the hash that the group announces.
fn add_backup(host: &TestHost, slots: &[Slot], found: &mut Model) {
    let view = host.machine.backup_view();
    let hashes = Slot::all().map(|slot| view.content_hash(slot));
    assert_eq!(hashes.fold(0, u64::wrapping_add), host.machine.content_hash());
    for &slot in slots {
        let (mut content, mut pieces) = (SlotContent::new(slot), view.slot_pieces(slot, None));
        while let Some(piece) = pieces.next_piece(64) {
            content.apply(&piece).unwrap();
        }
        assert_eq!(content.content_hash(), view.content_hash(slot));
        add_strings(&content, found);
    }
}

#[test]
fn swapped_keys_keep_their_databases_through_moves_backups_and_snapshots() {
    let names = key_of_each_slot();
    let slots = [0, 1, 63, 64, 100, 127, 130, 16_320, 16_383].map(|it| Slot::new(it).unwrap());
    for seed in 0..12 {
        let (mut random, mut model) = (fastrand::Rng::with_seed(seed), Model::new());
        let (machine, session) =
            Machine::new(GroupId(8), &SlotSet::new()).with_session(WallTime(1_000_000));
        let mut hosts = [TestHost::new(), TestHost { machine, session, ..TestHost::new() }];
        for step in 0..60 {
            let (slot, one, other) =
                (random.choice(slots).unwrap(), random.u8(..3), random.u8(..3));
            let key = format!("{{{}}}{}", names[slot.position()], random.u8(..3));
            let is_second = hosts[1].machine.served_slots().contains(slot);
            let [first, second] = &mut hosts;
            let (owner, rest) = if is_second { (second, first) } else { (first, second) };
            match random.u8(..16) {
                0..4 => {
                    swap(owner, one, other);
                    swap(rest, one, other);
                    let swapped = |it| {
                        [(one, other), (other, one)]
                            .iter()
                            .find(|pair| pair.0 == it)
                            .map_or(it, |pair| pair.1)
                    };
                    model = model
                        .into_iter()
                        .map(|((db, key), value)| ((swapped(db), key), value))
                        .collect();
                }
                4 if step > 20 => move_slot(owner, rest, slot, random.bool()),
                5 => *owner = owner.clone_via_snapshot(),
                6 => {
                    let piece =
                        owner.machine.backup_view().slot_pieces(slot, None).next_piece(1 << 20);
                    let args = call_of([&b"LOADSLOT"[..], b"0", &piece.unwrap()]);
                    assert_eq!(
                        owner.apply(Operation::Call { slot, args: &args }).reply.unwrap()[0],
                        b'*'
                    );
                }
                7..10 => {
                    send_to(owner, slot, &format!("IN {one} DEL {key}"));
                    model.remove(&(one, key));
                }
                _ => {
                    assert_eq!(send_to(owner, slot, &format!("IN {one} SET {key} {step}")), "+OK");
                    model.insert((one, key), step.to_string());
                }
            }
            let (mut backed_up, mut counts) = (Model::new(), [0; 3]);
            for host in &hosts {
                host.check_invariants();
                add_backup(host, &slots, &mut backed_up);
                for (count, database) in counts.iter_mut().zip(0..) {
                    *count += host.machine.tables().key_count_in_run(0..SLOT_COUNT, database);
                }
            }
            assert_eq!(backed_up, model, "seed {seed}, step {step}");
            for ((database, key), value) in &model {
                let get = encode(&format!("IN {database} GET {key}"));
                let read =
                    |it: &TestHost| it.machine.run_read(Slot::of_key(key.as_bytes()), &get).ok();
                let reply = reply_text(&hosts.iter().find_map(read).unwrap().1);
                assert_eq!(reply, format!("${} {value}", value.len()), "seed {seed}, step {step}");
                counts[usize::from(*database)] -= 1;
            }
            assert_eq!(counts, [0; 3], "seed {seed}, step {step}");
        }
    }
}

#[test]
fn a_swap_writes_a_record_for_each_page_where_it_wrote_one_for_each_slot() {
    let keys = key_of_each_slot();
    for (version, records) in [(ClusterVersion::NINTH, 16_384), (ClusterVersion::NEWEST, 256)] {
        let mut host = TestHost::at_version(version);
        for key in &keys {
            host.send(&format!("ACROSS SET {key} 1"));
        }
        let before = host.machine.content_hash();
        host.assert_replies(
            "ACROSS KEYSPACE SWAPDB 0 1 => +OK\nACROSS IN 1 KEYSPACE DBSIZE => :16384",
        );
        assert_eq!(host.machine.tables().internal_count(), records);
        // The newer rules take over what the older have written.
        host.machine.raise_cluster_version(ClusterVersion::NEWEST);
        host.assert_replies("ACROSS KEYSPACE SWAPDB 1 0 => +OK\nACROSS KEYSPACE DBSIZE => :16384");
        assert_eq!(host.machine.content_hash(), before);
    }
}

/// An incremental backup passes over a group whose hash is unchanged.
#[test]
fn the_hash_of_a_backup_changes_when_two_slots_trade_their_mappings() {
    for first_swap in ["0 0", "2 3"] {
        let mut host = TestHost::new();
        host.assert_replies(&format!(
            "ACROSS SET a 1 => +OK
             ACROSS KEYSPACE SWAPDB 0 1 => +OK
             ACROSS SET b 2 => +OK
             ACROSS IN 2 MSET a 3 b 4 => +OK
             ACROSS KEYSPACE SWAPDB {first_swap} => +OK"
        ));
        let before = host.machine.content_hash();
        host.send("ACROSS KEYSPACE SWAPDB 0 1");
        assert_ne!(host.machine.content_hash(), before, "{first_swap}");
    }
}
