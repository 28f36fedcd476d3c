//! Tests what is answered from sums and remembered results, against a look at every key.

use super::*;

#[test]
fn the_counts_of_pages_follow_every_change_and_its_undoing() {
    let (mut host, mut random) = (TestHost::new(), fastrand::Rng::with_seed(1));
    for step in 0..600 {
        let (database, key) = (random.u8(..3), random.u32(..40));
        let change = match random.u8(..40) {
            0 => "redis.call('flushdb')".to_owned(),
            1 => "redis.call('flushall')".to_owned(),
            2 if step > 400 => "redis.call('swapdb', 0, 1)".to_owned(),
            3..12 => format!("redis.call('del', 'k{key}')"),
            _ => format!("redis.call('set', 'k{key}', 1)"),
        };
        // A string beyond the limit undoes the whole script.
        let end = if random.u8(..4) == 0 { "redis.call('setrange', 'k', 2^30, 'x')" } else { "" };
        let script = format!("redis.call('select', {database}) {change} {end}");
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
