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
fn interleaved_calls_stop_where_they_would_alone() {
    begin_time_slice(50);
    let mut running =
        vec![Task::start(|| exhaust_work_limit(1_000)), Task::start(|| exhaust_work_limit(3_000))];
    let (mut results, mut pauses) = (Vec::new(), 0);
    while !running.is_empty() {
        match running.remove(0) {
            Progress::Done(used) => results.push(used),
            Progress::Suspended(task) => {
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
    assert!(matches!(&progress, Progress::Suspended(task) if task.call_work_used() > 0));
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
        let Progress::Suspended(task) = progress else { panic!("each charge suspends it") };
        progress = task.resume();
    }
    assert!(matches!(progress, Progress::Done(3)));
}
