//! Tests `--skip-commands`.

use sunstar::client::{Multi, MultiAnswer};
use sunstar_testbed::resp::Connection;

use crate::support::skipping::{entries_from, id_of, skip};
use crate::support::{ONE, connect, testbed};

#[test]
fn an_atomic_batch_is_skipped_whole_and_the_id_of_another_log_skips_nothing() {
    let (mut cluster, _) = testbed().start_resp(ONE, &[]);
    let mut client = connect(&cluster);
    let batch = Multi::default().put(b"{k}1", b"v").put(b"{k}2", b"v");
    let Ok(MultiAnswer::Done(answers)) = client.multi(&batch) else { panic!("not done") };
    let [single, kept] = [b"{k}3", b"{k}4"].map(|key| client.put(key, b"v").expect("done").place);
    cluster.kill_all();
    let ids = [(answers[0].place, 0), (single, 0), (kept, 1)].map(|(place, later)| {
        let (index, timestamp) = entries_from(&cluster, place)[0];
        id_of(index, place.position, timestamp + later, None)
    });
    skip(&mut cluster, &ids.join(","));
    cluster.node(0).await_ready();
    let mut redis = Connection::connect(cluster.node(0).config().resp.expect("it has a port"));
    assert_eq!(redis.ask("MGET {k}1 {k}2 {k}3 {k}4"), "nil nil nil v");
}
