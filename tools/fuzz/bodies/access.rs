//! Fuzzes the input of Redis clients before and after authentication, and ACL rules.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use sunstar::acl::{Acl, Digest, Edit, LoginPolicy, Users};
use sunstar::base::{ClusterId, ConnectionId, Freshness, Micros, NodeId, Time};
use sunstar::placement::ShardMap;
use sunstar::resp::{Gateway, Output, Settings, TopologyView, has_subcommands};
use sunstar::wire::resp::{Reader, Token};

/// Checks that an unauthenticated client has no effect, and gets only errors except for `QUIT` and `RESET`.
pub(super) fn stranger(input: &[u8]) {
    let Some((&piece, input)) = input.split_first() else { return };
    let (mut gateway, connection) = (gateway(Some(Digest::new(&[7; 40]))), ConnectionId(1));
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    gateway.on_connect(connection, (address, address), 0, Time(0));
    while gateway.poll().is_some() {}
    let mut replies = Vec::new();
    for bytes in input.chunks(usize::from(piece) + 1) {
        gateway.on_input(connection, bytes, Time(0));
        while let Some(output) = gateway.poll() {
            match output {
                Output::Send { bytes, .. } => replies.extend(bytes),
                Output::EmbeddedClientIo(_) | Output::ToCore { .. } | Output::EditUsers { .. } => {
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

fn gateway(initial_password_hash: Option<Digest>) -> Gateway {
    let settings = Settings {
        core: 0,
        core_count: 1,
        admin_port: 0,
        native_address: "n1:1".to_owned(),
        listeners: vec![([127, 0, 0, 1], 1).into()],
        proxies_commands: true,
        command_timeout: Micros(1_000_000),
        seed: 1,
        started_at: Time(0),
        wall_clock_offset_us: 0,
        memory_max: 1 << 30,
        process_id: 1,
        run_id: String::new(),
        directory: String::new(),
        keepalive_seconds: 0,
        secure_random: |bytes| bytes.fill(0),
    };
    let (leaders, nodes, stats) = Default::default();
    let map = Rc::new(ShardMap::initial(vec![super::maps::node(1)], 1).expect("valid"));
    let view = TopologyView {
        cluster: ClusterId::default(),
        node: NodeId(1),
        port_core: sunstar::base::CoreId(0),
        map,
        leaders,
        nodes,
        stats,
    };
    let mut gateway = Gateway::new(settings, view);
    let policy = LoginPolicy { initial_password_hash, ..LoginPolicy::default() };
    gateway.set_acl(&Rc::new(RefCell::new(Acl::new(policy, Freshness::Current))));
    gateway
}

pub(super) fn stranger_seeds() -> Vec<Vec<u8>> {
    super::texts(&[
        "\x03*3\r\n$4\r\nAUTH\r\n$7\r\ndefault\r\n$2\r\npw\r\nGET k\r\nQUIT\r\n",
        "\x7fHELLO 3 AUTH default pw SETNAME a\r\nHELLO 2\r\nRESET\r\nPING\r\n",
        "\x10MULTI\r\nSET k v\r\nEXEC\r\nACL SETUSER default nopass\r\nAUTH \"\" \"\"\r\nINFO\r\n",
        "\x40*4\r\n$7\r\nRESTORE\r\n$1\r\nk\r\n$1\r\n0\r\n$100000\r\n",
    ])
}

/// Checks that a gateway's own replies are well-formed, whatever input they quote.
pub(super) fn client(input: &[u8]) {
    let (mut gateway, address) = (gateway(None), SocketAddr::from(([127, 0, 0, 1], 1)));
    // No group answers here, so each line gets a connection that no earlier command holds up.
    for (number, line) in (1..16).zip(input.split_inclusive(|&byte| byte == b'\n')) {
        gateway.on_connect(ConnectionId(number), (address, address), 0, Time(0));
        gateway.on_input(ConnectionId(number), line, Time(0));
        gateway.tick(Time(0));
        while let Some(output) = gateway.poll() {
            let Output::Send { bytes, .. } = output else { continue };
            let (mut reader, mut missing) = (Reader::new(&bytes), 0_usize);
            // Without `HELLO` the replies are whole, and RESP2.
            let is_resp2 = !line.to_ascii_uppercase().windows(5).any(|it| it == b"HELLO");
            while is_resp2 && reader.position() < bytes.len() {
                let kind = bytes[reader.position()];
                let nested = match reader.token() {
                    Ok(Token::Array(count)) => count,
                    Ok(Token::NullArray) => 0,
                    Ok(_) if b"+-:$".contains(&kind) => 0,
                    _ => panic!("{}", bytes.escape_ascii()),
                };
                missing = missing.saturating_sub(1) + nested;
            }
            assert_eq!(missing, 0, "{}", bytes.escape_ascii());
        }
    }
}

pub(super) fn client_seeds() -> Vec<Vec<u8>> {
    super::texts(&[
        "CONFIG SET client-output-buffer-limit \"pubsub 1mb 2kb 60\" timeout 5 maxclients 9\nCONFIG GET *-l?mit\nCONFIG SET notify-keyspace-events KEA\n",
        "CLIENT SETNAME \"a\\x41\"\nCLIENT KILL ID 1 TYPE normal LADDR 127.0.0.1:1 SKIPME no\nCLIENT LIST ID 1 2\nCLIENT UNBLOCK 1 ERROR\nCLIENT PAUSE 10 WRITE\n",
        "CLIENT TRACKING ON BCAST PREFIX a PREFIX b NOLOOP REDIRECT 1\nHELLO 3 AUTH default x SETNAME n\nCLIENT SETINFO LIB-VER 1\nSELECT 15\nWAIT 1 5\n",
        "COMMAND GETKEYSANDFLAGS ZUNIONSTORE d 01 a\nCOMMAND GETKEYS SORT a LIMIT 0 1 STORE b\nCOMMAND GETKEYS XREAD STREAMS a 0\nCOMMAND DOCS client|kill\n",
        "ACL DRYRUN default EVAL x 1 k\nACL LOG 3\nACL GENPASS 9\nACL CAT read\nACL SETUSER u (+get ~a) %R~b\nSLOWLOG GET -1\nLATENCY HISTOGRAM get\n",
        "CLUSTER KEYSLOT {a}b\nCLUSTER GETKEYSINSLOT 5 10\nCLUSTER REPLICAS 00\nSCAN 16385 COUNT 5\nSWAPDB 0 1\nLOLWUT VERSION 5 3\nINFO server\n",
        "BLPOP a b 0.5\nXREAD BLOCK 5 STREAMS a $\nONCE k 9-1-65536 1 INCR k\nEVALSHA 00 1 k\nPSUBSCRIBE a[b]*\nSCRIPT LOAD \"#!lua flags=no-writes\\nreturn\"\n",
        "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function() end)\"\nFUNCTION LIST LIBRARYNAME l* WITHCODE\nFUNCTION RESTORE x FLUSH\n",
    ])
}

/// Checks that accepted rules give a user table that round-trips. Otherwise all users would be locked out.
pub(super) fn users(input: &[u8]) {
    _ = Users::decode(1, input);
    let mut words = input.split(|&byte| byte == b';').map(Vec::from);
    let name = words.next().unwrap_or_default();
    let edit = Edit::Set(name.clone(), words.collect());
    let Ok((table, _)) = Users::initial(None).apply(&edit, has_subcommands, [1; 32]) else {
        return;
    };
    let users = Users::decode(1, &table).expect("what is stored can be read");
    assert_eq!(users.apply(&Edit::Set(name, Vec::new()), has_subcommands, [2; 32]), Ok((table, 0)));
}

pub(super) fn users_seeds() -> Vec<Vec<u8>> {
    let rules = [
        "app;on;>pw;~app:*;%R~a[bc]?;&news;+@read;-get;+config|get;+select|0",
        "default;reset;nopass;(+set;%W~k);(~* +@all)",
    ];
    let table =
        Users::initial(None).apply(&Edit::Set(b"u".into(), Vec::new()), has_subcommands, [1; 32]);
    rules.map(Vec::from).into_iter().chain([table.expect("valid").0]).collect()
}
