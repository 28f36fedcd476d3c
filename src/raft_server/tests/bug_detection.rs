//! Tests that `testing` catches bugs in users' state machines, and accepts correct ones.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::testing::Simulation;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    None,
    Nondeterministic,
    SnapshotOmitsField,
    SnapshotSharesState,
    CannotRestore,
}

/// Keeps a set of numbers, and their sum.
#[derive(Debug)]
struct SumMachine {
    bug: Bug,
    /// A value that differs between all machines, like a clock or the seed of a `HashMap`.
    nonce: usize,
    numbers: Rc<RefCell<Vec<u64>>>,
    sum: u64,
}

impl PartialEq for SumMachine {
    fn eq(&self, other: &Self) -> bool {
        (&self.numbers, self.sum) == (&other.numbers, other.sum)
    }
}

impl StateMachine for SumMachine {
    type Output = ();

    fn apply(&mut self, _: &[u8], position: Position) {
        let noise = if self.bug == Bug::Nondeterministic { self.nonce as u64 } else { 0 };
        let number = position.index + noise * u64::from(position.index == 40);
        self.numbers.borrow_mut().push(number);
        self.numbers.borrow_mut().sort_unstable();
        self.sum += number;
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        let mut numbers = self.numbers.borrow().clone();
        let turn = self.nonce % numbers.len().max(1);
        numbers.rotate_left(turn);
        let shared = (self.bug == Bug::SnapshotSharesState).then(|| self.numbers.clone());
        let read = move |at| {
            shared.as_ref().map_or(numbers.get(at).copied(), |it| it.borrow().get(at).copied())
        };
        (0..).map_while(read).map(|number| number.to_le_bytes().to_vec())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        let skipped = usize::from(self.bug == Bug::CannotRestore);
        let number = u64::from_le_bytes(record[skipped..].try_into()?);
        let at = self.numbers.borrow().partition_point(|&it| it < number);
        self.numbers.borrow_mut().insert(at, number);
        self.sum += if self.bug == Bug::SnapshotOmitsField { 0 } else { number };
        Ok(())
    }
}

fn run_with_bug(seed: u64, bug: Bug, faults: &Faults) {
    let world = Cell::new(0);
    let cluster = Cluster::new(seed, 3, move || {
        world.update(|world| world + 1);
        SumMachine { bug, nonce: world.get(), numbers: Rc::default(), sum: 0 }
    });
    cluster.start_faults(faults.clone());
    cluster.block_on(async {
        let mut answered = 0;
        while answered < 80 {
            answered += u32::from(cluster.any_server().await.submit([]).await.is_ok());
            cluster.sleep(100 * MILLISECOND).await;
        }
    });
    cluster.check();
}

fn panic_message(test: impl FnOnce()) -> String {
    *catch_unwind(AssertUnwindSafe(test)).expect_err("it is caught").downcast().expect("a text")
}

#[test]
fn state_machine_with_unordered_snapshot_records_passes_the_checks() {
    seed_range(0..extent(1, 4)).for_each(|seed| run_with_bug(seed, Bug::None, &Faults::all()));
}

#[test]
fn each_machine_bug_is_reported_with_its_seed() {
    for (bug, name) in [
        (Bug::Nondeterministic, "`apply` is not deterministic"),
        (Bug::SnapshotOmitsField, "restores to another state"),
        (Bug::SnapshotSharesState, "restores to another state"),
        (Bug::CannotRestore, "could not convert slice"),
    ] {
        for (seed, faults) in [(1, Faults::default()), (2, Faults::all())] {
            let text = panic_message(|| run_with_bug(seed, bug, &faults));
            assert!(text.starts_with(&format!("seed {seed}: ")) && text.contains(name), "{text}");
        }
    }
}

#[test]
fn a_member_whose_state_was_changed_outside_apply_is_caught() {
    let make = || SumMachine { bug: Bug::None, nonce: 0, numbers: Rc::default(), sum: 0 };
    let cluster = Cluster::new(5, 3, make);
    let tamper =
        async { cluster.server(N2).await.read(|it| it.numbers.borrow_mut().push(1)).await };
    cluster.block_on(tamper).unwrap();
    let text = panic_message(|| drop(cluster.check()));
    assert!(text.starts_with("seed 5: n2 has another state"), "{text}");
    cluster.check_by(|it| it.sum);
}

#[test]
fn a_hang_fails_with_its_seed() {
    let text = panic_message(|| Simulation::new(6).block_on(std::future::pending()));
    assert_eq!(text, "seed 6: the test hangs: nothing can wake it");
    let cluster = Cluster::new(7, 3, Store::default);
    cluster.simulation().set_time_limit(60 * SECOND);
    cluster.crash(N3);
    let text =
        panic_message(|| drop(cluster.block_on(async { cluster.server(N1).await.ready().await })));
    assert_eq!(text, "seed 7: the test hangs: it has not ended after 60s");
}

#[test]
fn a_group_that_cannot_recover_fails_the_check() {
    let cluster = Cluster::new(8, 3, Store::default);
    cluster.block_on(cluster.settle());
    cluster.retire(N2);
    cluster.retire(N3);
    let text = panic_message(|| drop(cluster.check()));
    assert!(text.starts_with("seed 8: the group has not recovered"), "{text}");
}

#[test]
fn a_cluster_that_is_dropped_frees_its_machines() {
    let token = Rc::new(RefCell::default());
    let numbers = token.clone();
    let make = move || SumMachine { bug: Bug::None, nonce: 0, numbers: numbers.clone(), sum: 0 };
    let cluster = Cluster::new(9, 3, make);
    cluster.start_faults(Faults::all());
    cluster.block_on(cluster.sleep(10 * SECOND));
    drop(cluster);
    assert_eq!(Rc::strong_count(&token), 1);
}
