//! Clients of Redis: on one node, and on three while a leader is killed.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::support::{Cluster, Shape, done, free_port, wait_for, wait_until};

/// A connection that speaks RESP2, or RESP3 if it says so.
pub(crate) struct Redis {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Redis {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the node listens")
    }

    /// The same of a node that may have ended.
    ///
    /// # Errors
    /// If it has.
    pub(crate) fn try_connect(address: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, received: Vec::new() })
    }

    /// Sends commands, one a line of words, at once; their replies, one a line each, values after
    /// their lengths.
    pub(crate) fn say(&mut self, commands: &[String]) -> std::io::Result<Vec<String>> {
        let mut bytes = Vec::new();
        for command in commands {
            let words: Vec<&str> = command.split(' ').collect();
            write!(bytes, "*{}\r\n", words.len())?;
            for word in words {
                write!(bytes, "${}\r\n{word}\r\n", word.len())?;
            }
        }
        self.stream.write_all(&bytes)?;
        commands.iter().map(|_| self.reply()).collect()
    }

    pub(crate) fn one(&mut self, command: &str) -> String {
        self.say(&[command.to_owned()]).expect("a reply").remove(0)
    }

    /// Makes a read fail that would wait for ever.
    pub(crate) fn limit_patience(&self) {
        let patience = std::time::Duration::from_secs(20);
        self.stream.set_read_timeout(Some(patience)).expect("a socket");
    }

    /// The value of a key, whatever is told before it.
    fn read(&mut self, key: &str) -> String {
        let mut value = self.one(&format!("GET {key}"));
        while value.starts_with("invalidate ") {
            value = self.reply().expect("a reply");
        }
        value
    }

    /// Waits until it is told to forget a key, or all.
    fn await_change(&mut self, key: &str) {
        let told = [format!("invalidate {key}"), "invalidate nil".to_owned()];
        while !told.contains(&self.reply().expect("it is told in time")) {}
    }

    /// A reply: the value of a bulk string, the elements of an array with spaces between them.
    pub(crate) fn reply(&mut self) -> std::io::Result<String> {
        let line = self.line()?;
        let count = |text: &str| text.parse::<usize>().ok();
        let elements = match line.split_at(1) {
            ("*" | ">", text) => count(text),
            ("%", text) => count(text).map(|entries| entries * 2),
            ("_", _) => return Ok("nil".to_owned()),
            _ => None,
        };
        if let Some(elements) = elements {
            let elements = (0..elements).map(|_| self.reply());
            return Ok(elements.collect::<Result<Vec<_>, _>>()?.join(" "));
        }
        match line.strip_prefix('$') {
            Some("-1") => Ok("nil".to_owned()),
            Some(length) => {
                let length: usize = length.parse().expect("a length");
                while self.received.len() < length + 2 {
                    self.fill()?;
                }
                let rest = self.received.split_off(length + 2);
                let value = std::mem::replace(&mut self.received, rest);
                Ok(String::from_utf8(value[..length].to_vec()).expect("text"))
            }
            None => Ok(line),
        }
    }

    fn line(&mut self) -> std::io::Result<String> {
        loop {
            if let Some(end) = self.received.windows(2).position(|pair| pair == b"\r\n") {
                let rest = self.received.split_off(end + 2);
                let line = std::mem::replace(&mut self.received, rest);
                return Ok(String::from_utf8(line[..end].to_vec()).expect("text"));
            }
            self.fill()?;
        }
    }

    fn fill(&mut self) -> std::io::Result<()> {
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer)? {
            0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
            count => {
                self.received.extend_from_slice(&buffer[..count]);
                Ok(())
            }
        }
    }
}

/// A cluster whose nodes listen for clients of Redis, and where.
pub(crate) fn start(shape: Shape, forward: bool) -> (Cluster, Vec<SocketAddr>) {
    let mut cluster = Cluster::prepare(shape);
    let doors: Vec<SocketAddr> = (0..shape.nodes).map(|_| free_port()).collect();
    for (position, door) in doors.iter().enumerate() {
        let node = cluster.node(position);
        node.pass(&[&format!("--resp-addr={door}")]);
        if forward {
            node.pass(&["--resp-forward"]);
        }
    }
    cluster.start_all();
    (cluster, doors)
}

#[test]
fn a_single_node_serves_every_slot() {
    let (_cluster, doors) = start(Shape { nodes: 1, smp: 2 }, false);
    let mut redis = Redis::connect(doors[0]);
    let keys: Vec<String> = (0..200).map(|number| format!("key-{number}")).collect();
    let sets: Vec<String> = keys.iter().map(|key| format!("SET {key} v-{key}")).collect();
    assert!(redis.say(&sets).expect("replies").iter().all(|reply| reply == "+OK"));
    let gets: Vec<String> = keys.iter().map(|key| format!("GET {key}")).collect();
    let values = redis.say(&gets).expect("replies");
    assert!(keys.iter().zip(&values).all(|(key, value)| *value == format!("v-{key}")));
    let mixed: Vec<String> = (0..300)
        .map(|number| match number % 3 {
            0 => "INCR n".to_owned(),
            1 => "APPEND a x".to_owned(),
            _ => "GET n".to_owned(),
        })
        .collect();
    let replies = redis.say(&mixed).expect("replies");
    for (number, replies) in (1..).zip(replies.chunks(3)) {
        assert_eq!(replies, [format!(":{number}"), format!(":{number}"), number.to_string()]);
    }
    assert_eq!(
        redis.one("NOSUCH a"),
        "-ERR unknown command 'NOSUCH', with args beginning with: 'a' "
    );
}

/// The cores of the node that it is connected to, and those of the nodes that lead, have it told.
#[test]
fn who_keeps_copies_is_told_when_they_change() {
    let (_cluster, doors) = start(Shape { nodes: 3, smp: 2 }, true);
    let mut writer = Redis::connect(doors[1]);
    let mut readers: Vec<Redis> = (0..4).map(|_| Redis::connect(doors[0])).collect();
    for reader in &mut readers {
        reader.limit_patience();
        assert!(reader.one("HELLO 3").starts_with("server redis "));
        assert_eq!(reader.one("CLIENT TRACKING ON"), "+OK");
    }
    assert!(writer.one("INFO clients").contains("tracking_clients:0"), "at another node");
    for round in 0..3 {
        for key in (0..20).map(|number| format!("key-{number}")) {
            assert_eq!(writer.one(&format!("SET {key} {round}")), "+OK");
            for reader in &mut readers {
                assert_eq!(reader.read(&key), round.to_string(), "{key}");
            }
            assert_eq!(writer.one(&format!("APPEND {key} x")), ":2");
            for reader in &mut readers {
                reader.await_change(&key);
            }
        }
    }
}

/// Asks node after node until one carries the command out, as clients of a cluster do: one that names
/// another did not.
pub(crate) fn ask_all(doors: &[SocketAddr], command: &str) -> String {
    wait_for(&format!("{command} is carried out"), || {
        doors.iter().find_map(|door| {
            let mut stream = Redis { stream: TcpStream::connect(door).ok()?, received: Vec::new() };
            let reply = stream.say(&[command.to_owned()]).ok()?.remove(0);
            (!reply.starts_with("-MOVED") && !reply.starts_with("-CLUSTERDOWN")).then_some(reply)
        })
    })
}

#[test]
fn a_node_names_who_leads_and_the_others_take_over() {
    let (mut cluster, doors) = start(Shape { nodes: 3, smp: 1 }, false);
    wait_until("every node knows where the others are", || {
        doors.iter().all(|door| {
            Redis::connect(*door).one("CLUSTER NODES").matches("127.0.0.1:").count() == 3
        })
    });
    let keys: Vec<String> = (0..30).map(|number| format!("key-{number}")).collect();
    // One that does not know who leads sees to a command itself.
    wait_until("all but one name another for each key", || {
        let names = |door: &&SocketAddr, key: &str| {
            Redis::connect(**door).one(&format!("GET {key}")).starts_with("-MOVED")
        };
        keys.iter().all(|key| doors.iter().filter(|door| names(door, key)).count() == 2)
    });
    let mut moved = 0;
    for key in &keys {
        for door in &doors {
            let reply = Redis::connect(*door).one(&format!("INCR {key}"));
            if let Some(named) = reply.strip_prefix("-MOVED ") {
                let address = named.split(' ').nth(1).expect("slot and address");
                assert!(doors.iter().any(|door| door.to_string() == address), "{reply}");
                moved += 1;
            }
        }
        assert_eq!(
            ask_all(&doors, &format!("GET {key}")),
            "1",
            "carried out where it is led, once"
        );
    }
    assert_eq!(moved, keys.len() * 2);
    cluster.node(0).kill();
    for key in &keys {
        assert_eq!(ask_all(&doors[1..], &format!("INCR {key}")), ":2");
    }
}

/// Clients stay with the node that they came to: it names nobody else.
#[test]
fn each_leader_of_a_group_with_several_takes_commands() {
    let (cluster, doors) = start(Shape { nodes: 3, smp: 1 }, false);
    done(&cluster, &["join", "--lanes", "3", "--wait"]);
    done(&cluster, &["leave", "g1,g2,g3", "--wait"]);
    wait_until("each node leads a lane", || {
        let mut replies = doors.iter().map(|door| Redis::connect(*door).one("SET n 0"));
        replies.all(|reply| reply == "+OK")
    });
    for count in (0..30).step_by(3) {
        for (door, count) in doors.iter().zip(count + 1..) {
            assert_eq!(Redis::connect(*door).one("INCR n"), format!(":{count}"));
        }
    }
}

#[test]
fn a_node_that_forwards_serves_every_slot() {
    let (_cluster, doors) = start(Shape { nodes: 3, smp: 1 }, true);
    let mut redis = Redis::connect(doors[1]);
    let commands: Vec<String> = (0..100).map(|number| format!("INCR key-{}", number / 2)).collect();
    let replies = redis.say(&commands).expect("replies");
    for pair in replies.chunks(2) {
        assert_eq!(pair, [":1", ":2"]);
    }
    assert_eq!(redis.one("CLUSTER INFO"), "-ERR This instance has cluster support disabled");
}

/// Of two clients that read the same and write what follows from it, one is told that it came too late.
#[test]
fn a_transaction_is_carried_out_only_if_nothing_watched_has_changed() {
    let (_cluster, doors) = start(Shape { nodes: 3, smp: 1 }, true);
    let mut clients = [Redis::connect(doors[0]), Redis::connect(doors[1])];
    let mut carried_out = 0;
    for round in 0..40 {
        let read = clients.each_mut().map(|client| {
            assert_eq!(client.one("WATCH {n}count"), "+OK");
            client.one("GET {n}count").parse().unwrap_or(0)
        });
        assert_eq!(read, [carried_out; 2]);
        // Each of them is first now and then.
        let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        let replies = order.map(|client| {
            let set = format!("SET {{n}}count {}", read[client] + 1);
            let commands = ["MULTI".to_owned(), set, "INCR {n}total".to_owned(), "EXEC".to_owned()];
            clients[client].say(&commands).expect("replies").remove(3)
        });
        carried_out += 1;
        assert_eq!(replies, [format!("+OK :{carried_out}"), "*-1".to_owned()]);
    }
    assert_eq!(clients[0].one("MGET {n}count {n}total"), "40 40");
}

/// What a library sends again behind its user's back, here to every node, and after the one is killed that
/// carried it out.
#[test]
fn what_is_sent_again_with_once_happens_once() {
    let (mut cluster, doors) = start(Shape { nodes: 3, smp: 1 }, true);
    let session = Redis::connect(doors[0]).one("SESSION OPEN");
    for sequence in 1..=20 {
        for door in &doors {
            let again = Redis::connect(*door).one(&format!("ONCE n {session} {sequence} INCR n"));
            assert_eq!(again, format!(":{sequence}"));
        }
    }
    cluster.node(0).kill();
    for door in &doors[1..] {
        let mut client = Redis::connect(*door);
        assert_eq!(client.one(&format!("ONCE n {session} 20 INCR n")), ":20");
        assert_eq!(client.one("GET n"), "20");
    }
}

/// Whichever core a client has come to.
#[test]
fn a_node_answers_for_the_clients_of_all_its_cores() {
    let (_cluster, doors) = start(Shape { nodes: 1, smp: 2 }, false);
    let mut clients: Vec<Redis> = (0..50).map(|_| Redis::connect(doors[0])).collect();
    let ids: Vec<String> = clients.iter_mut().map(|client| client.one("CLIENT ID")).collect();
    let list = clients[0].one("CLIENT LIST");
    for id in &ids {
        assert!(list.contains(&format!("id={} ", id.trim_start_matches(':'))), "{id}: {list}");
    }
    assert_eq!(clients[1].one("CONFIG SET maxclients 50"), "+OK");
    let one_more = Redis::connect(doors[0]).say(&["PING".to_owned()]).expect("it is told why");
    assert!(one_more[0].starts_with("-ERR max number of clients"), "{one_more:?}");
    assert_eq!(clients[2].one("CLIENT KILL TYPE normal"), ":49");
}

/// Descriptors run out for clients before they do for the node itself.
#[test]
fn clients_too_many_for_the_descriptors_are_told_so() {
    let (cluster, doors) = start(Shape { nodes: 1, smp: 1 }, false);
    cluster.all()[0].allow_descriptors(256);
    let ping = ["PING".to_owned()];
    let mut clients: Vec<Redis> = Vec::new();
    let mut told = 0;
    while told < 20 {
        let mut client = Redis::connect(doors[0]);
        match client.say(&ping).expect("an answer").remove(0).as_str() {
            "+PONG" => clients.push(client),
            refusal => {
                assert_eq!(refusal, "-ERR max number of clients reached");
                told += 1;
            }
        }
        assert!(clients.len() < 256, "so many cannot be");
    }
    assert!(cluster.all()[0].is_ready(), "administrators are served");
    clients.truncate(10);
    wait_until("there is room again", || Redis::connect(doors[0]).one("PING") == "+PONG");
}
