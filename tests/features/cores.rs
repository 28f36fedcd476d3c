//! Tests changing the number of cores.

use sunstar_test_appends::{append_during, assert_all_found};

use crate::support::{THREE_SMP2, set_each, testbed};

#[test]
fn cores_are_changed_of_all_nodes_at_once_after_a_kill() {
    let mut cluster = testbed().start(THREE_SMP2);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 8, |progress| progress.await_more("at first", 20));
    cluster.kill_all();
    set_each(&mut cluster, "smp", [1, 3, 4]);
    cluster.start_all();
    assert_all_found(&targets, &ledgers);
    cluster.assert_replicas_agree();
}
