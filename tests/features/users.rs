//! Tests that users and their permissions apply on every node.

use sunstar_testbed::{Shape, wait_until};

use crate::support::THREE_SMP2;
use crate::support::site::{LOCKED, PASSWORD, Site};

#[test]
fn a_change_is_in_force_everywhere_when_it_returns_and_after_restarts() {
    let mut site = Site::start(THREE_SMP2, LOCKED);
    for round in 1..12 {
        let change = format!("AUTH {PASSWORD};ACL SETUSER app reset on >pw{round} +incr ~k{round}");
        assert_eq!(site.redis(round % 3, &change), "+OK +OK");
        for node in 0..3 {
            let commands = format!("AUTH app pw{round};INCR k{round};INCR k{}", round - 1);
            let expected = format!("+OK :{} -NOPERM No permissions to access a key", node + 1);
            assert_eq!(site.redis(node, &commands), expected);
        }
    }
    site.cluster.node(2).kill();
    site.ctl("user delete", "app");
    site.cluster.node(2).start();
    wait_until("the node that missed it refuses the user", || {
        let replies = site.redis(2, "AUTH app pw11;INCR k11");
        assert!(!replies.contains(":4"), "{replies}");
        replies.starts_with("-WRONGPASS")
    });
    site.configure("");
    site.cluster.kill_all();
    site.cluster.node(1).start();
    wait_until("a node alone knows the password", || site.redis(1, "PING").starts_with("-NOAUTH"));
}

#[test]
fn a_lost_password_is_replaced_through_one_stopped_node() {
    let mut site = Site::start(Shape { nodes: 2, smp: 1 }, LOCKED);
    site.ctl("user set", "default reset");
    let node = site.cluster.node(1);
    assert!(!node.config().run("recover-password", &[]).0.success(), "it runs");
    node.kill();
    assert!(node.config().run("recover-password", &[]).0.success());
    node.start();
    let commands = format!("AUTH {PASSWORD};ACL SETUSER ann");
    wait_until("the other node follows", || site.redis(0, &commands) == "+OK +OK");
}
