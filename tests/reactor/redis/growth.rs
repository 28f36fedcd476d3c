//! What keeps a gateway's costs from growing with restarts, cores and groups.

use crate::front_door::Door;

#[test]
fn a_gateway_that_dies_again_and_again_keeps_one_session() {
    let mut door = Door::atomic(1);
    for run in 1..=4 {
        let client = door.connect(run);
        assert_eq!(door.say(client, "INCR n"), format!(":{run}"));
        assert_eq!(door.cluster.groups().iter().map(|(_, it)| it.sessions).max(), Some(1));
        door.restart(false);
    }
}
