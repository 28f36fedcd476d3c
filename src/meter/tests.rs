use std::cell::Cell;
use std::rc::Rc;

use super::*;

/// Charges 10 instructions at a time until the limit is exceeded, and returns the total.
fn exhaust_work_limit(work_max: u64) -> u64 {
    begin_call(work_max);
    while !is_over_limit() {
        charge(10);
        tick(7);
    }
    used()
}

#[test]
fn interleaving_does_not_change_where_a_call_hits_its_work_limit() {
    begin_time_slice(50);
    let mut running =
        vec![Task::start(|| exhaust_work_limit(1_000)), Task::start(|| exhaust_work_limit(3_000))];
    let (mut results, mut pauses) = (Vec::new(), 0);
    while !running.is_empty() {
        match running.remove(0) {
            TimeSliceResult::Done(used) => results.push(used),
            TimeSliceResult::Suspended(task) => {
                pauses += 1;
                assert_eq!(exhaust_work_limit(25), 30, "work outside a task is never suspended");
                begin_time_slice(50);
                running.push(task.resume());
            }
        }
    }
    assert_eq!(results, [1_010, 3_010]);
    assert!(pauses > 100, "{pauses} pauses");
}

#[test]
fn a_dropped_task_ends_and_frees_what_it_owns() {
    let owned = Rc::new(());
    let held = owned.clone();
    begin_time_slice(50);
    let progress = Task::start(move || (exhaust_work_limit(u64::MAX), held));
    assert!(matches!(&progress, TimeSliceResult::Suspended(task) if task.instructions_used() > 0));
    drop(progress);
    assert_eq!(Rc::strong_count(&owned), 1);
    assert_eq!(exhaust_work_limit(25), 30);
}

#[test]
fn pause_hook_applies_only_within_its_scope() {
    begin_time_slice(0);
    let mut progress = Task::start(|| {
        let wrapped = Cell::new(0);
        let keep = |pause: &dyn Fn()| {
            pause();
            wrapped.set(wrapped.get() + 1);
        };
        charge(1);
        with_pause_hook(&keep, || (0..3).for_each(charge));
        charge(1);
        wrapped.get()
    });
    for _ in 0..5 {
        let TimeSliceResult::Suspended(task) = progress else { panic!("each charge suspends it") };
        progress = task.resume();
    }
    assert!(matches!(progress, TimeSliceResult::Done(3)));
}
