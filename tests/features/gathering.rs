//! Tests that slots stay in one group until spreading them is worthwhile.

use serde_json::json;
use sunstar_testbed::wait_until;

use crate::support::gathering::{count_until, status};
use crate::support::{ONE_SMP2, start_redis};

#[test]
fn an_operator_gathers_and_spreads_under_load() {
    let (cluster, mut redis) = start_redis(ONE_SMP2, &["--resp-forward", "--groups=2"]);
    assert_eq!(count_until(&cluster, &mut redis, "manual"), json!([1, 2]));
    cluster.ctl().done(&["gather"]);
    assert_eq!(count_until(&cluster, &mut redis, "pinned"), json!([1]));
    cluster.ctl().done(&["spread"]);
    assert_eq!(count_until(&cluster, &mut redis, "spread"), json!([1, 2]));
}

#[test]
fn a_cluster_that_was_founded_otherwise_stays_as_it_is() {
    for at_first in ["--resp-forward=false", "--auto-placement=false", "--cluster-version-max=4"] {
        let (mut cluster, _) = start_redis(ONE_SMP2, &["--resp-forward", at_first]);
        cluster.kill_all();
        cluster.set("resp-forward", true);
        cluster.node(0).config_mut().unset("auto-placement").unset("cluster-version-max");
        cluster.start_all();
        let version = || status(&cluster)["cores"][0]["groups"][0]["version"].as_u64();
        wait_until("the version allows it", || version() >= Some(5));
        assert_eq!(cluster.ctl().done(&["groups"])["epoch"], 1, "{at_first}");
    }
}
