//! Tests imports by `SCAN` and keyspace events. The source is another Sunstar, which has no `PSYNC`.

use sunstar_testbed::{Signal, wait_until};

use super::{LIBRARY, follow, start_for_redis};

#[test]
fn a_source_without_psync_is_followed_and_no_change_is_missed_at_the_switch() {
    let (source_cluster, mut source) = start_for_redis();
    let (cluster, mut target) = start_for_redis();
    let mut write = |lines: &str| {
        for line in lines.split("; ") {
            let reply = source.call(&line.split('|').collect::<Vec<_>>()).unwrap();
            assert!(!format!("{reply:?}").starts_with("Error"), "{line}: {reply:?}");
        }
    };
    write("CONFIG|SET|notify-keyspace-events|EA");
    write("SELECT|2; SET|flushed|1; SELECT|0; MSET|a|1|b|1|c|1");
    target.ask("SET earlier 1");
    let address = source_cluster.all()[0].config().resp.unwrap();
    let (mut import, said) = follow(&cluster, address, "--flush");
    assert_eq!(target.ask_all(&["DBSIZE", "GET a"]).unwrap(), [":3", "1"]);

    write(&format!("INCR|a; DEL|b; RPUSH|list|x|y; FUNCTION|LOAD|{LIBRARY}"));
    wait_until("the changes arrive", || {
        let replies = target.ask_all(&["GET a", "GET b", "LLEN list", "FCALL one 0"]).unwrap();
        replies == ["2", "nil", ":2", ":1"]
    });
    assert_eq!(said().matches("copying all keys").count(), 1, "events told of them: {}", said());

    write("SELECT|2; FLUSHDB; SELECT|0");
    let lines = ["SELECT 2", "DBSIZE", "SELECT 0", "DBSIZE"];
    let expected = ["+OK", ":0", "+OK", ":3"];
    wait_until("the flush arrives", || target.ask_all(&lines).unwrap() == expected);

    // The new copy removes this key. One written to the source after the setting could come too late for that copy.
    assert_eq!(target.ask("SET stray 1"), "+OK");
    write("CONFIG|SET|notify-keyspace-events|");
    wait_until("it notices, and copies again", || {
        said().contains("does not publish")
            && target.ask_all(&["EXISTS stray", "DBSIZE"]).unwrap() == [":0", ":3"]
    });
    write("INCR|a; DEL|c; FUNCTION|FLUSH");
    import.signal(Signal::USR1);
    assert!(import.await_exit().success(), "{}", said());
    assert_eq!(target.ask_all(&["GET a", "GET c", "DBSIZE"]).unwrap(), ["3", "nil", ":2"]);
    assert!(target.ask("FCALL one 0").contains("not found"));
}
