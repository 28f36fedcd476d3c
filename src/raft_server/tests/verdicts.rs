//! `testing` must catch the mistakes of users' state machines, and blame no sound one.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use super::store::Store;
use super::{MILLISECOND, N1, N2, N3, SECOND, seeds};
use crate::testing::{Cluster, Faults, Simulation};
use crate::{BoxError, Position, StateMachine};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    None,
    ReadsTheWorld,
    ForgetsAField,
    SharesItsState,
    CannotRestore,
}

/// Keeps a set of numbers, and their sum.
#[derive(Debug)]
struct Sums {
    mistake: Mistake,
    /// Differs between all machines, as a clock or the seed of a `HashMap` does.
    world: usize,
    numbers: Rc<RefCell<Vec<u64>>>,
    sum: u64,
}

impl PartialEq for Sums {
    fn eq(&self, other: &Self) -> bool {
        (&self.numbers, self.sum) == (&other.numbers, other.sum)
    }
}

impl StateMachine for Sums {
    type Output = ();

    fn apply(&mut self, _: &[u8], position: Position) {
        let noise = if self.mistake == Mistake::ReadsTheWorld { self.world as u64 } else { 0 };
        let number = position.index + noise * u64::from(position.index == 40);
        self.numbers.borrow_mut().push(number);
        self.numbers.borrow_mut().sort_unstable();
        self.sum += number;
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        let mut numbers = self.numbers.borrow().clone();
        let turn = self.world % numbers.len().max(1);
        numbers.rotate_left(turn);
        let shared = (self.mistake == Mistake::SharesItsState).then(|| self.numbers.clone());
        let read = move |at| {
            shared.as_ref().map_or(numbers.get(at).copied(), |it| it.borrow().get(at).copied())
        };
        (0..).map_while(read).map(|number| number.to_le_bytes().to_vec())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        let skipped = usize::from(self.mistake == Mistake::CannotRestore);
        let number = u64::from_le_bytes(record[skipped..].try_into()?);
        let at = self.numbers.borrow().partition_point(|&it| it < number);
        self.numbers.borrow_mut().insert(at, number);
        self.sum += if self.mistake == Mistake::ForgetsAField { 0 } else { number };
        Ok(())
    }
}

fn run(seed: u64, mistake: Mistake, faults: &Faults) {
    let world = Cell::new(0);
    let cluster = Cluster::new(seed, 3, move || {
        world.update(|world| world + 1);
        Sums { mistake, world: world.get(), numbers: Rc::default(), sum: 0 }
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

fn panic_of(test: impl FnOnce()) -> String {
    *catch_unwind(AssertUnwindSafe(test)).expect_err("it is caught").downcast().expect("a text")
}

#[test]
fn a_machine_whose_records_come_in_any_order_passes() {
    seeds(0..4).for_each(|seed| run(seed, Mistake::None, &Faults::all()));
}

#[test]
fn each_mistake_is_caught_and_named_with_its_seed() {
    for (mistake, name) in [
        (Mistake::ReadsTheWorld, "`apply` is not deterministic"),
        (Mistake::ForgetsAField, "restores to another state"),
        (Mistake::SharesItsState, "restores to another state"),
        (Mistake::CannotRestore, "could not convert slice"),
    ] {
        for (seed, faults) in [(1, Faults::default()), (2, Faults::all())] {
            let text = panic_of(|| run(seed, mistake, &faults));
            assert!(text.starts_with(&format!("seed {seed}: ")) && text.contains(name), "{text}");
        }
    }
}

#[test]
fn a_member_whose_state_was_changed_outside_apply_is_caught() {
    let make = || Sums { mistake: Mistake::None, world: 0, numbers: Rc::default(), sum: 0 };
    let cluster = Cluster::new(5, 3, make);
    cluster
        .block_on(async {
            cluster.server(N2).await.read(|it| it.numbers.borrow_mut().push(1)).await
        })
        .unwrap();
    let text = panic_of(|| drop(cluster.check()));
    assert!(text.starts_with("seed 5: n2 has another state"), "{text}");
    cluster.check_by(|it| it.sum);
}

#[test]
fn a_hang_fails_with_its_seed() {
    let text = panic_of(|| Simulation::new(6).block_on(std::future::pending()));
    assert_eq!(text, "seed 6: the test hangs: nothing can wake it");
    let cluster = Cluster::new(7, 3, Store::default);
    cluster.simulation().set_time_limit(60 * SECOND);
    cluster.crash(N3);
    let text =
        panic_of(|| drop(cluster.block_on(async { cluster.server(N1).await.ready().await })));
    assert_eq!(text, "seed 7: the test hangs: it has not ended after 60s");
}

#[test]
fn a_group_that_cannot_recover_fails_the_check() {
    let cluster = Cluster::new(8, 3, Store::default);
    cluster.block_on(cluster.settle());
    cluster.retire(N2);
    cluster.retire(N3);
    let text = panic_of(|| drop(cluster.check()));
    assert!(text.starts_with("seed 8: the group has not recovered"), "{text}");
}

#[test]
fn a_cluster_that_is_dropped_frees_its_machines() {
    let token = Rc::new(RefCell::default());
    let numbers = token.clone();
    let make = move || Sums { mistake: Mistake::None, world: 0, numbers: numbers.clone(), sum: 0 };
    let cluster = Cluster::new(9, 3, make);
    cluster.start_faults(Faults::all());
    cluster.block_on(cluster.sleep(10 * SECOND));
    drop(cluster);
    assert_eq!(Rc::strong_count(&token), 1);
}
