//! Tests a node that receives more connections than it has file descriptors.

use std::io::{Read, Write};
use std::net::TcpStream;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Node, wait_until};

use crate::support::resp::start;
use crate::support::{ONE, THREE_SMP2, testbed};

const LIMIT: u64 = 160;

fn write_to_all_groups(client: &mut Connection) {
    for key in 0..30 {
        assert_eq!(client.ask(&format!("SET {key} x")), "+OK");
    }
}

/// Returns the target of each open file descriptor of a node.
fn descriptors(node: &Node) -> Vec<String> {
    let entries = std::fs::read_dir(format!("/proc/{}/fd", node.process().pid())).expect("it runs");
    let targets =
        entries.map(|entry| entry.expect("it runs").path().read_link().unwrap_or_default());
    targets.map(|target| target.display().to_string()).collect()
}

#[test]
fn a_connection_to_the_admin_port_takes_no_descriptor_but_its_socket() {
    const CONNECTIONS: usize = 40;
    for backend in ["--io-backend=auto", "--io-backend=epoll"] {
        let cluster = testbed().start_with(ONE, &[backend]);
        let node = &cluster.all()[0];
        let _served = [(); CONNECTIONS].map(|()| {
            let mut stream = TcpStream::connect(node.config().admin).unwrap();
            stream.write_all(b"GET /livez HTTP/1.1\r\n\r\n").unwrap();
            stream.read_exact(&mut [0]).unwrap();
            stream
        });
        let mut others = descriptors(node);
        others.retain(|target| !target.starts_with("socket:"));
        assert!(others.len() < CONNECTIONS, "{backend}: {others:?}");
    }
}

#[test]
fn a_node_that_refuses_clients_still_forwards_and_keeps_descriptors_for_its_files() {
    let (cluster, gateways) = start(THREE_SMP2, true);
    let node = &cluster.all()[0];
    node.process().limit_descriptors(LIMIT);
    let connect = || {
        let mut client = Connection::connect(gateways[0]);
        client.ask_all(&["PING"]).is_ok_and(|told| told == ["+PONG"]).then_some(client)
    };
    let mut clients: Vec<_> = std::iter::from_fn(connect).collect();
    clients[..2].iter_mut().for_each(write_to_all_groups);
    write_to_all_groups(&mut Connection::connect(gateways[1]));
    assert_eq!(clients[2].ask("REPLCONF rdb-only 1"), "+OK");
    assert!(clients[2].ask("SYNC").contains("descriptors run out"));

    let config = node.config();
    let flood = |port| (0..LIMIT).map(move |_| TcpStream::connect(port).unwrap());
    let silent: Vec<_> =
        [config.peer, config.client, config.admin].into_iter().flat_map(flood).collect();
    write_to_all_groups(&mut clients[0]);
    let open = descriptors(node).len();
    assert!(open as u64 <= LIMIT - 16, "{open} descriptors are open");

    drop((silent, clients));
    wait_until("there is room again", || connect().is_some() && node.is_ready());
}
