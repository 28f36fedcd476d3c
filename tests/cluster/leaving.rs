//! Tests clients that half-close or close their socket before they receive their replies.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use sunstar::base::GroupId;
use sunstar::client::ClientTls;
use sunstar_test_authority::Authority;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::wait_until;

use crate::support::resp::start;
use crate::support::{ONE, RawConnection, THREE, encoded, key_of, testbed};

fn send(gateway: SocketAddr, commands: &str) -> TcpStream {
    let mut stream = TcpStream::connect(gateway).expect("the node listens");
    stream.write_all(commands.as_bytes()).expect("the node reads");
    stream
}

/// Sends `commands`, half-closes like `nc -N`, and returns all replies.
fn pipe(gateway: SocketAddr, commands: &str) -> String {
    let (mut stream, mut replies) = (send(gateway, commands), String::new());
    stream.shutdown(Shutdown::Write).expect("a socket");
    stream.read_to_string(&mut replies).expect("an orderly end");
    replies
}

fn await_clients(redis: &mut Connection, figure: &str) {
    wait_until(figure, || redis.ask("INFO clients").contains(&format!("{figure}\r\n")));
}

#[test]
fn all_that_a_client_has_sent_is_executed() {
    let (_cluster, gateways) = start(ONE, true);
    let (mut redis, pushes) = (Connection::connect(gateways[0]), "RPUSH rows x\r\n".repeat(8_000));
    assert_eq!(pipe(gateways[0], &pushes).lines().count(), 8_000);
    // More replies than the sockets hold, so that commands wait behind the end of input.
    redis.ask(&format!("SET big {}", "v".repeat(500_000)));
    let replies =
        pipe(gateways[0], &format!("{}BLPOP rows 0\r\nLLEN rows\r\n", "GET big\r\n".repeat(40)));
    assert!(replies.len() > 20_000_000);
    assert!(replies.ends_with("*2\r\n$4\r\nrows\r\n$1\r\nx\r\n:7999\r\n"));
    drop(send(gateways[0], &"RPUSH unread x\r\n".repeat(1_000)));
    wait_until("a client that reads nothing is obeyed", || redis.ask("LLEN unread") == ":1000");
    await_clients(&mut redis, "connected_clients:1");
}

#[test]
fn close_notify_ends_only_the_input() {
    let mut cluster = testbed().prepare(ONE);
    let (authority, gateway) = (Authority::new(cluster.directory(), "ca"), cluster.serve_resp()[0]);
    authority.issue("node", &["127.0.0.1"]);
    let directory = cluster.directory().display().to_string();
    let settings = format!(
        "[tls]\ncert_file = '{directory}/node.pem'\nca_file = '{directory}/ca.pem'\nmode = 'allow'"
    );
    std::fs::write(format!("{directory}/node.toml"), settings).unwrap();
    cluster.set("config", format!("{directory}/node.toml"));
    cluster.start_all();
    let tls = ClientTls::from_files(&authority.file, None).unwrap();
    let (mut tunnel, mut stream) =
        (tls.connect(&gateway.to_string()).unwrap(), TcpStream::connect(gateway).unwrap());
    let (mut replies, mut buffer, mut is_sent) = (Vec::new(), [0; 4096], false);
    while !tunnel.is_ended() {
        if !tunnel.is_handshaking() && !std::mem::replace(&mut is_sent, true) {
            tunnel.encrypt("INCR n\r\n".repeat(2_000).as_bytes()).unwrap();
            tunnel.end();
        }
        stream.write_all(&encoded(|records| tunnel.flush(records))).unwrap();
        let count = stream.read(&mut buffer).unwrap();
        assert!(count > 0, "closed without a notice");
        tunnel.decrypt(&buffer[..count], |plain| replies.extend_from_slice(plain)).unwrap();
    }
    assert!(replies.ends_with(b":1999\r\n:2000\r\n"));
}

#[test]
fn a_native_client_is_answered_after_its_last_frame() {
    let mut cluster = testbed().start(THREE);
    let (mut connection, _) = RawConnection::greet(cluster.node(0).config().client, GroupId(1));
    let key = key_of(&connection.map(), GroupId(1));
    (1..=50).for_each(|request| connection.send_read(request, GroupId(1), &key));
    connection.finish_sending();
    let mut answered: Vec<u64> = (0..50).map(|_| connection.receive_reply().request).collect();
    answered.sort_unstable();
    assert!(answered.into_iter().eq(1..=50));
    connection.assert_closed();
}

#[test]
fn no_job_goes_to_a_worker_that_has_left() {
    let (_cluster, gateways) = start(THREE, true);
    let mut producer = Connection::connect(gateways[0]);
    for (job, &gateway) in gateways.iter().cycle().take(12).enumerate() {
        let mut observer = Connection::connect(gateway);
        let worker = send(gateway, "BRPOP jobs 0\r\n");
        await_clients(&mut observer, "blocked_clients:1");
        // Closing alone sends nothing while a child that another test is starting still holds a copy of the socket.
        worker.shutdown(Shutdown::Both).expect("a socket");
        drop(worker);
        assert_eq!(producer.ask(&format!("LPUSH jobs {job}")), ":1");
        assert_eq!(producer.ask("BRPOP jobs 20"), format!("jobs {job}"));
        await_clients(&mut observer, "blocked_clients:0");
        assert!(!observer.ask("INFO errorstats").contains("errorstat_"));
    }
}
