use sunstar_base::{ConnectionId, Micros, Time};

use super::*;

const MIB: usize = 1 << 20;

/// Returns the pool of 128 MiB of a node that is full.
fn pool_of_full_node() -> Pool {
    let pool = Pool::new(512 << 20, 1);
    pool.set_spare_memory(0, None, false);
    pool
}

#[test]
fn parts_that_heed_their_limits_stay_within_the_pool_in_any_order() {
    use Part::{Long, Raft, Short};
    for order in [[Raft, Short, Long], [Short, Long, Raft], [Long, Raft, Short]] {
        let pool = pool_of_full_node();
        let charges = order.map(|part| pool.charge(part, pool.limit(part)));
        assert_eq!(charges.each_ref().map(MemoryCharge::bytes), [64 * MIB, 32 * MIB, 32 * MIB]);
        assert_eq!(pool.total_used(), pool.size());
        drop(charges);
        assert_eq!(pool.total_used(), 0);
    }
}

#[test]
fn a_crowd_leaves_room_for_smaller_requests() {
    let (pool, mut charges) = (pool_of_full_node(), Vec::new());
    for bytes in [MIB, 30_000] {
        assert!(pool.threshold(Part::Short) >= bytes);
        while pool.threshold(Part::Short) >= bytes {
            charges.push(pool.charge(Part::Short, bytes));
        }
        assert!(pool.used(Part::Short) < pool.limit(Part::Short));
    }
}

#[test]
fn long_things_borrow_only_ram_that_is_free() {
    let pool = pool_of_full_node();
    assert_eq!((pool.limit(Part::Long), pool.long_room()), (64 * MIB, 256 * MIB));
    pool.set_spare_memory(0, Some(100 << 20), false);
    assert!(pool.can_fit(100 * MIB) && !pool.can_fit(101 * MIB));
    let _first = pool.charge(Part::Long, 40 * MIB);
    assert_eq!(pool.long_room(), 24 * MIB, "the next ones get only what the pool has");
    pool.set_spare_memory(0, Some(0), true);
    assert_eq!(pool.size(), 64 * MIB);
}

#[test]
fn the_smallest_are_woken_first_and_the_oldest_overdraws() {
    let pool = pool_of_full_node();
    let mut full = pool.charge(Part::Short, 64 * MIB);
    let mut queue = AdmissionQueue::new(&pool, Part::Short);
    let ids = [1, 2, 3, 4].map(ConnectionId);
    let sizes = [MIB, MIB, MIB, 5_000];
    let admitted = [0, 1, 2, 3].map(|at| queue.admit(ids[at], sizes[at], Time(at as u64)));
    assert_eq!(admitted, [true, false, false, false]);
    assert!(queue.admit(ConnectionId(5), 100, Time(4)), "a small request never waits");
    assert_eq!(queue.wake(), []);
    assert!(!queue.is_stalled(Time(5)) && queue.is_stalled(Time(5) + Micros::from_secs(1)));

    full.set(63 * MIB);
    assert_eq!(queue.wake(), [ids[3]]);
    queue.leave(ids[0]);
    assert_eq!(queue.wake(), [ids[1]]);
    assert!(queue.admit(ids[1], MIB, Time(6)) && !queue.admit(ids[2], MIB, Time(6)));
    assert!(!queue.admit(ConnectionId(6), MIB, Time(7)));
    queue.leave(ids[1]);
    assert_eq!(queue.wake(), [ConnectionId(6)], "every other overdraft goes to the newest");
}

#[test]
fn requests_of_about_one_size_are_woken_oldest_first() {
    let pool = pool_of_full_node();
    let mut full = pool.charge(Part::Short, 64 * MIB);
    let mut queue = AdmissionQueue::new(&pool, Part::Short);
    for (id, less) in (0..).zip(0..4) {
        queue.admit(ConnectionId(id), 3 * MIB - less, Time(id));
    }
    full.set(35 * MIB);
    assert_eq!(queue.wake(), [1, 2].map(ConnectionId), "the first has the overdraft");
}

#[test]
fn only_the_cause_of_an_excess_is_closed() {
    let pool = pool_of_full_node();
    let close = |part, sizes: &[usize], subscribes: bool| {
        let untaken = sizes.iter().map(|&mib| (mib * MIB, ConnectionId(mib as u64))).collect();
        let chosen = pool.choose_to_close(part, untaken, |_| subscribes);
        chosen.iter().map(|(_, it)| it.0).collect::<Vec<_>>()
    };
    let _charges = [pool.charge(Part::Short, 90 * MIB), pool.charge(Part::Pushed, 65 * MIB)];
    assert_eq!(close(Part::Short, &[1, 30, 29], false), [30]);
    assert_eq!(close(Part::Short, &[1, 2], false), [] as [u64; 0]);
    assert_eq!(close(Part::Pushed, &[1, 65, 60], true), [65, 60]);
    assert_eq!(close(Part::Pushed, &[1, 65, 60], false), [65], "blocked clients share nothing");
}
