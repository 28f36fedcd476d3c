//! What a Redis client sends before it is known, and the rules that users are made of.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use sunstar::acl::{Digest, Edit, Guard, Policy, Users};
use sunstar::base::{ClusterId, ConnectionId, Freshness, Micros, NodeId, Time};
use sunstar::placement::ShardMap;
use sunstar::resp::{Gateway, Output, Settings, View, catalogue};

/// Without the password, nothing is answered but errors, `QUIT` and `RESET`, and nothing is done.
pub(super) fn stranger(input: &[u8]) {
    let Some((&piece, input)) = input.split_first() else { return };
    let (mut gateway, connection) = (locked_gateway(), ConnectionId(1));
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    gateway.connected(connection, (address, address), 0, Time(0));
    while gateway.poll().is_some() {}
    let mut replies = Vec::new();
    for bytes in input.chunks(usize::from(piece) + 1) {
        gateway.received(connection, bytes, Time(0));
        while let Some(output) = gateway.poll() {
            match output {
                Output::Send { bytes, .. } => replies.extend(bytes),
                Output::Core(_) | Output::Tell { .. } | Output::EditUsers { .. } => {
                    panic!("{output:?}")
                }
                _ => {}
            }
        }
    }
    let replies = String::from_utf8_lossy(&replies);
    let mut before_quit = replies.strip_suffix("+OK\r\n").unwrap_or(&replies).lines();
    assert!(before_quit.all(|line| line.starts_with('-') || line == "+RESET"), "{replies}");
}

fn locked_gateway() -> Gateway {
    let settings = Settings {
        core: 0,
        smp: 1,
        client_address: "n1:1".to_owned(),
        doors: vec![([127, 0, 0, 1], 1).into()],
        forward: true,
        patience: Micros(1_000_000),
        seed: 1,
        started: Time(0),
        wall_offset: 0,
        memory: 1 << 30,
        process: 1,
        run: String::new(),
        directory: String::new(),
        keepalive_seconds: 0,
        unguessable: |bytes| bytes.fill(0),
    };
    let (leaders, nodes, figures) = Default::default();
    let map = Rc::new(ShardMap::initial(vec![super::maps::node(1)], 1).expect("valid"));
    let mut gateway = Gateway::new(
        settings,
        View { cluster: ClusterId::default(), node: NodeId(1), map, leaders, nodes, figures },
    );
    let policy = Policy { first_password: Some(Digest::of(&[7; 40])), ..Policy::default() };
    gateway.follow_guard(&Rc::new(RefCell::new(Guard::new(policy, Freshness::Current))));
    gateway
}

pub(super) fn stranger_seeds() -> Vec<Vec<u8>> {
    [
        "\x03*3\r\n$4\r\nAUTH\r\n$7\r\ndefault\r\n$2\r\npw\r\nGET k\r\nQUIT\r\n",
        "\x7fHELLO 3 AUTH default pw SETNAME a\r\nHELLO 2\r\nRESET\r\nPING\r\n",
        "\x10MULTI\r\nSET k v\r\nEXEC\r\nACL SETUSER default nopass\r\nAUTH \"\" \"\"\r\nINFO\r\n",
        "\x40*4\r\n$7\r\nRESTORE\r\n$1\r\nk\r\n$1\r\n0\r\n$100000\r\n",
    ]
    .map(Vec::from)
    .to_vec()
}

/// Whatever rules are accepted give a table that reads back the same. One that does not would lock everybody out.
pub(super) fn users(input: &[u8]) {
    _ = Users::decode(1, input);
    let mut words = input.split(|&byte| byte == b';').map(Vec::from);
    let name = words.next().unwrap_or_default();
    let edit = Edit::Set(name.clone(), words.collect());
    let Ok((table, _)) = Users::first(None).edited(&edit, catalogue, [1; 32]) else { return };
    let users = Users::decode(1, &table).expect("what is stored can be read");
    assert_eq!(users.edited(&Edit::Set(name, Vec::new()), catalogue, [2; 32]), Ok((table, 0)));
}

pub(super) fn users_seeds() -> Vec<Vec<u8>> {
    let rules = [
        "app;on;>pw;~app:*;%R~a[bc]?;&news;+@read;-get;+config|get;+select|0",
        "default;reset;nopass;(+set;%W~k);(~* +@all)",
    ];
    let table = Users::first(None).edited(&Edit::Set(b"u".into(), Vec::new()), catalogue, [1; 32]);
    rules.map(Vec::from).into_iter().chain([table.expect("valid").0]).collect()
}
