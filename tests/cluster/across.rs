//! Transactions across groups, on real nodes that are killed in the middle of them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use sunstar_testbed::resp::{Connection, Reply};
use sunstar_testbed::{Shape, wait_until};

use crate::support::testbed;

/// Keys of three groups.
const READ: [&str; 4] = ["MGET", "a", "b", "c"];

/// Writes all three keys and reads them, until the connection breaks. Counts what has succeeded.
fn write_and_read(
    address: SocketAddr,
    (count, is_over): (&AtomicU32, &AtomicBool),
) -> std::io::Result<()> {
    let mut client = Connection::try_connect(address)?;
    while !is_over.load(Ordering::Relaxed) {
        client.ask_all(&["MULTI", "INCR a", "INCR b", "INCR c", "EXEC"])?;
        if let Reply::Array(values) = client.call(&READ)? {
            assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(())
}

#[test]
fn nobody_sees_half_a_transaction_and_nothing_stays_held() {
    let mut cluster = testbed().prepare(Shape { nodes: 3, smp: 1 });
    let resp = cluster.serve_resp();
    cluster.pass(&["--resp-forward"]);
    cluster.set("groups", 3);
    cluster.start_all();
    for victims in [0..1, 0..3, 2..3] {
        let (count, is_over) = (AtomicU32::new(0), AtomicBool::new(false));
        std::thread::scope(|scope| {
            for &address in &resp {
                let shared = (&count, &is_over);
                scope.spawn(move || {
                    wait_until("the round is over", || {
                        write_and_read(address, shared).is_ok() || shared.1.load(Ordering::Relaxed)
                    });
                });
            }
            let go_on = || {
                let wanted = count.load(Ordering::Relaxed) + 10;
                wait_until("transactions go on", || count.load(Ordering::Relaxed) >= wanted);
            };
            let _ending = Ending(&is_over);
            go_on();
            victims.clone().for_each(|at| cluster.node(at).kill());
            victims.clone().for_each(|at| cluster.node(at).start());
            go_on();
        });
    }
    cluster.ctl().await_health();
    cluster.assert_replicas_agree();
}

/// Ends the clients, also if the test fails.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
