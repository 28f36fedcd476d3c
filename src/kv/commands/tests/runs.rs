//! Tests what is answered from sums and remembered results, against a look at every key.

use super::*;

#[test]
fn the_counts_of_pages_follow_every_change_and_its_undoing() {
    let (mut host, mut random) = (TestHost::new(), fastrand::Rng::with_seed(1));
    // For each database, its keys and whether they expire.
    let mut model: [BTreeMap<usize, bool>; 3] = Default::default();
    for step in 0..600 {
        let (database, key, before) = (random.u8(..3), random.usize(..40), model.clone());
        let keys = &mut model[usize::from(database)];
        let (change, ()) = match random.u8(..40) {
            0 => ("'flushdb'".to_owned(), keys.clear()),
            1 => ("'flushall'".to_owned(), model = Default::default()),
            2..5 if step > 200 => {
                (format!("'swapdb', {database}, {}", key % 3), model.swap(database.into(), key % 3))
            }
            5..14 => (format!("'del', 'k{key}'"), _ = keys.remove(&key)),
            14..24 => (format!("'set', 'k{key}', 1, 'ex', 9999"), _ = keys.insert(key, true)),
            _ => (format!("'set', 'k{key}', 1"), _ = keys.insert(key, false)),
        };
        // A string beyond the limit undoes the whole script.
        let end = if random.u8(..4) == 0 { "redis.call('setrange', 'k', 2^30, 'x')" } else { "" };
        if !end.is_empty() {
            model = before;
        }
        let script = format!("redis.call('select', {database}) redis.call({change}) {end}");
        host.apply(call_op(&call_of(["ACROSS", "RUN", "", "", "", &script, "0"])));
        let first = random.choice([0, 64, random.clone().u16(..SLOT_COUNT)]).unwrap();
        let (tables, run) =
            (host.machine.tables(), first..random.u16(first..=SLOT_COUNT).max(9_984));
        let slots = || run.clone().filter_map(Slot::new);
        let counts: Vec<_> =
            slots().map(|slot| (slot, tables.key_count_in(slot, database))).collect();
        assert_eq!(
            tables.key_count_in_run(run.clone(), database),
            counts.iter().map(|it| it.1).sum()
        );
        let count = model[usize::from(database)].len() as u64;
        assert_eq!(tables.key_count_in_run(0..SLOT_COUNT, database), count, "step {step}");
        let mut sizes = Default::default();
        tables.add_database_sizes(&mut sizes);
        for (keys, size) in model.iter().zip(sizes).skip(1) {
            let expiring = keys.values().filter(|&&it| it).count();
            assert_eq!(size, (keys.len() as u64, expiring as u64), "step {step}");
        }
        let nonempty = counts.iter().filter(|it| it.1 > 0).map(|it| it.0);
        assert!(tables.slots_with_keys(run.clone(), database).eq(nonempty), "step {step}");
        let versions = slots().map(|slot| tables.last_key_removal_version(slot));
        assert_eq!(tables.removal_version_sum(run.clone()), versions.fold(0, u64::wrapping_add));
    }
    assert!(host.machine.key_count() > 0);
}

#[test]
fn count_bounds_the_keys_that_a_scan_examines() {
    let mut host = TestHost::new();
    for key in 0..200 {
        host.send(&format!("ACROSS SET k{key} 1"));
    }
    let page =
        |words| reply_text(&host.machine.run_read(Slot::default(), &encode(words)).unwrap().1);
    let next_slot = |words| page(words).split(' ').nth(1).unwrap().to_owned();
    assert_eq!(next_slot("SCANSLOTS 0 COUNT 50 MATCH none"), next_slot("SCANSLOTS 0 COUNT 50"));
    assert_eq!(next_slot("SCANSLOTS 0 COUNT 201"), ":16384");
    assert_eq!(
        (page("RANDOMSLOT 1").contains('k'), page("RANDOMSLOT 1 ONWARD").contains('k')),
        (false, true)
    );
}

#[test]
fn a_remembered_estimate_ends_with_any_change_of_its_key() {
    let mut host = TestHost::new();
    for change in [
        "PFADD {t}h a b",
        "PFADD {t}h c",
        "IN 1 PFADD {t}h x",
        "PFADD {t}other d e f g",
        "RENAME {t}other {t}h",
        "ACROSS KEYSPACE SWAPDB 0 1",
        "SET {t}h text",
        "DEL {t}h",
    ] {
        host.send(change);
        for count in ["PFCOUNT {t}h", "PFCOUNT {t}h", "IN 1 PFCOUNT {t}h"] {
            assert_eq!(host.read(count).1, host.send(count), "after {change}");
        }
    }
}

/// The figures are those of a walk through every slot, as older programs make it.
#[test]
fn skipping_empty_slots_changes_no_reply_and_no_charge() {
    let mut lines = Vec::new();
    for version in [ClusterVersion::FOURTH, ClusterVersion::NINTH] {
        let mut host = TestHost::at_version(version);
        for keys in [0, 1, 7] {
            for key in 0..keys {
                host.send(&format!("ACROSS IN {} SET k{key} 1", key % 3 / 2));
            }
            for command in [
                "RANDOMKEY",
                "KEYS k1",
                "SCAN 0 COUNT 2",
                "SCAN 9000",
                "SCAN 99999",
                "FLUSHDB",
                "FLUSHALL",
            ] {
                let reply = host.send(&format!("ACROSS KEYSPACE {command}"));
                lines.push(format!("{command}: {} for {reply}\n", sunstar_meter::used()));
            }
        }
    }
    expect_test::expect_file!["walk_charges.txt"].assert_eq(&lines.concat());
}

#[test]
fn a_glance_picks_each_key_about_equally_often() {
    let mut host = TestHost::new();
    for key in 0..10 {
        host.send(&format!("ACROSS MSET k{key} 1 {{t}}{key} 1"));
    }
    host.send("ACROSS IN 1 SET other 1");
    let mut counts = BTreeMap::<_, u32>::new();
    for _ in 0..4_000 {
        *counts.entry(host.read("ACROSS GLANCE RANDOMKEY").1).or_default() += 1;
    }
    assert!(counts.len() == 20 && counts.values().all(|it| (140..260).contains(it)), "{counts:?}");
}
