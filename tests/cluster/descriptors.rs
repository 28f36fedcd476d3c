//! A node whose ports get more connections than it has descriptors.

use std::net::TcpStream;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Shape, wait_until};

use crate::resp::start;

const LIMIT: u64 = 160;

fn write_to_all_groups(client: &mut Connection) {
    for key in 0..30 {
        assert_eq!(client.ask(&format!("SET {key} x")), "+OK");
    }
}

#[test]
fn a_node_that_refuses_clients_still_forwards_and_keeps_descriptors_for_its_files() {
    let (cluster, doors) = start(Shape { nodes: 3, smp: 2 }, true);
    let node = &cluster.all()[0];
    node.process().limit_descriptors(LIMIT);
    let connect = || {
        let mut client = Connection::connect(doors[0]);
        client.ask_all(&["PING"]).is_ok_and(|told| told == ["+PONG"]).then_some(client)
    };
    let mut clients: Vec<_> = std::iter::from_fn(connect).collect();
    clients[..2].iter_mut().for_each(write_to_all_groups);
    write_to_all_groups(&mut Connection::connect(doors[1]));
    assert_eq!(clients[2].ask("REPLCONF rdb-only 1"), "+OK");
    assert!(clients[2].ask("SYNC").contains("descriptors run out"));

    let config = node.config();
    let flood = |port| (0..LIMIT).map(move |_| TcpStream::connect(port).unwrap());
    let silent: Vec<_> =
        [config.peer, config.client, config.admin].into_iter().flat_map(flood).collect();
    write_to_all_groups(&mut clients[0]);
    let open = std::fs::read_dir(format!("/proc/{}/fd", node.process().pid())).unwrap().count();
    assert!(open as u64 <= LIMIT - 16, "{open} descriptors are open");

    drop((silent, clients));
    wait_until("there is room again", || connect().is_some() && node.is_ready());
}
