//! Tests which certificates are rejected, and certificate rotation under load.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::{fs, thread};

use sunstar::base::{ClusterId, Micros, NodeId};
use sunstar::client::ClientTls;
use sunstar::load;
use sunstar::load::{LoadOptions, Protocol, Workload};
use sunstar::wire::frame::PROTOCOL_VERSION;
use sunstar::wire::handshake::PeerHello;
use sunstar_test_authority::Authority;
use sunstar_testbed::{Node, Shape, wait_until};

use crate::operators::{await_quiet_end, check_and_reset};
use crate::support::site::{LOCKED, PASSWORD, Site, TLS, exchange};
use crate::support::{ONE, THREE_SMP2, encoded};

#[test]
fn probes_need_no_tls_and_checks_log_no_warning() {
    let mut site = Site::start(ONE, TLS);
    let config = site.cluster.all()[0].config().clone();
    for port in [config.client, config.peer, config.admin, site.resp[0]] {
        check_and_reset(port, b"", false);
        // The beginning of a handshake.
        check_and_reset(port, &[22, 3, 1], false);
    }
    site.uses_tls = false;
    let codes = ["/livez", "/readyz", "/status"]
        .map(|path| site.http(config.admin, "", &format!("GET {path}"), ""));
    assert_eq!(codes, [200, 200, 400].map(Some));
    await_quiet_end(site.cluster);
}

#[test]
fn a_backup_takes_its_rights_and_is_restored_over_tls() {
    let site = Site::start(ONE, &format!("{LOCKED}{TLS}"));
    site.ctl("user set", &format!("keeper on >{PASSWORD} +@admin +get %R~sunstar:*"));
    assert_eq!(site.redis(0, &format!("AUTH {PASSWORD};SET k v")), "+OK +OK");
    let (is_done, said) = site.try_ctl("backup", "--user keeper $/backup");
    assert!(!is_done && said.contains("%R~*") && !said.contains("no progress"), "{said}");
    site.ctl("user set", "keeper %R~*");
    site.ctl("backup", "--user keeper $/backup");
    assert_eq!(site.redis(0, &format!("AUTH {PASSWORD};DEL k")), "+OK :1");
    assert!(!site.try_ctl("restore", "--user keeper $/backup").0);
    site.ctl("restore", "$/backup");
    assert_eq!(site.redis(0, &format!("AUTH {PASSWORD};GET k")), "+OK $1 v");
}

#[test]
fn only_a_node_with_the_right_certificate_gets_in() {
    let site = Site::start(Shape { nodes: 2, smp: 1 }, &format!("{LOCKED}{TLS}"));
    let (node, other) = (&site.cluster.all()[0], Authority::new(site.cluster.directory(), "other"));
    let (protocol, cluster) = (PROTOCOL_VERSION, ClusterId(1));
    let hello = PeerHello { protocol, cluster, node: NodeId(2), smp: 1, ..Default::default() };
    let hello = encoded(|out| hello.encode(out));
    let greet = |file: Option<&std::path::Path>| {
        let tls = ClientTls::from_files(&site.authority.file, file.map(|it| (it, it))).unwrap();
        exchange(node.config().peer, Some(tls), &hello)
    };
    assert!(!greet(Some(&site.file("node.pem"))).is_empty(), "the right one is answered");
    for (file, cause) in [
        (None, "certificate is required"),
        (Some(other.issue("foreign", &["127.0.0.1"])), "UnknownIssuer"),
        (Some(site.authority.issue_until("old", &["127.0.0.1"], 2001)), "expired"),
        (Some(site.authority.issue("app", &["app.example"])), "not valid for name"),
    ] {
        assert_eq!(greet(file.as_deref()), b"", "{cause}");
        wait_until(cause, || node.log().contains(cause));
    }
    let without_tls = exchange(node.config().peer, None, &hello);
    assert!(String::from_utf8_lossy(&without_tls).contains("requires TLS"));

    let join = |settings: &str| {
        site.configure(settings);
        let mut node = Node::new(site.cluster.config_to_join(3));
        node.start();
        node
    };
    for (settings, cause) in
        [(LOCKED, "requires TLS"), (TLS, "NOAUTH"), (&TLS.replace("node", "app"), "subjectAltName")]
    {
        let mut node = join(settings);
        assert!(!node.await_exit().success() && node.log_since_start().contains(cause), "{cause}");
    }
    site.configure(&format!("{}[cluster]\njoin = [\"127.0.0.1:1\"]\n", TLS.replace("node", "app")));
    let (is_valid, said) = site.run("config check $/node.toml");
    assert!(!is_valid && said.contains("subjectAltName"), "{said}");
    assert!(!site.ctl("nodes", "").contains("n3"));
    site.ctl("user set", "viewer on >pw +info");
    let joined = join(&format!("{LOCKED}{TLS}"));
    wait_until("it knows the users", || {
        site.http(joined.config().admin, "viewer:pw", "GET /health", "") == Some(200)
    });
}

#[test]
fn damaged_and_unfinished_handshakes_keep_nobody_out() {
    let site = Site::start(ONE, &format!("{TLS}[security]\nhandshakes_max = 4"));
    let node = &site.cluster.all()[0];
    let ports = [site.resp[0], node.config().client, node.config().peer, node.config().admin];
    let (mut hello, mut random) = (Vec::new(), fastrand::Rng::with_seed(1));
    site.access("", "").tls.unwrap().connect("127.0.0.1:1").unwrap().flush(&mut hello);
    for port in ports.repeat(100) {
        let (mut damaged, mut socket) =
            (hello.repeat(random.usize(1..3)), TcpStream::connect(port).unwrap());
        damaged[random.usize(..hello.len())] = random.u8(..);
        socket.write_all(&damaged).unwrap();
        _ = socket.shutdown(Shutdown::Write).and_then(|()| socket.read_to_end(&mut damaged));
    }
    let idle: Vec<_> =
        ports.repeat(3).into_iter().map(|port| TcpStream::connect(port).unwrap()).collect();
    wait_until("the oldest are closed", || node.log().matches("--handshakes-max").count() >= 5);
    assert_eq!(site.redis(0, "PING"), "+PONG");
    for mut socket in idle {
        assert_eq!(socket.read(&mut [0]).unwrap(), 0, "the others are closed in time");
    }
}

/// Does `change` while native and Redis clients work as `app`, and asserts that none of them sees an error.
fn under_load(site: &Site, change: impl FnOnce()) {
    let resp = site.resp.iter().map(ToString::to_string).collect();
    thread::scope(|scope| {
        let start = |protocol, targets| {
            let options = LoadOptions {
                protocol,
                targets,
                auth_and_tls: site.access("app", "pw"),
                workload: Workload::Mixed,
                // A backlog must drain after a stall, also on a busy machine. On few keys its pipelines would
                // mostly wait for each other's locks.
                key_count: 1_000,
                rate: Some(100),
                duration: Micros::from_secs(600),
                ..LoadOptions::default()
            };
            let (progress, seconds) = std::sync::mpsc::channel();
            let run = move || load::run_while(&options, &mut |it| progress.send(it).is_ok());
            (scope.spawn(run), seconds)
        };
        let loads = [start(Protocol::Native, site.cluster.targets()), start(Protocol::Resp, resp)];
        // A stopped load waits only briefly for replies, so it must not be stopped amid a stall of the disk.
        let await_flow = || {
            for (_, seconds) in &loads {
                seconds.try_iter().for_each(drop);
            }
            for (_, seconds) in &loads {
                seconds.iter().find(|it| {
                    let flows = it.phase != load::Phase::Filling && it.ops_per_s > 0.0;
                    flows && it.in_flight < 30 || it.errors + it.unknown > 0
                });
            }
        };
        await_flow();
        change();
        await_flow();
        for report in loads.map(|(load, _)| load).map(|load| load.join().unwrap().unwrap()) {
            assert!(report.all_succeeded() && report.ops > 0, "{report}");
        }
    });
}

#[test]
fn passwords_tls_and_certificates_change_under_load() {
    let mut site = Site::start(THREE_SMP2, "");
    let reload = |site: &Site, settings: &str| {
        site.configure(settings);
        site.ctl("reload", "");
    };
    site.ctl("user set", "app on >pw ~* +get +set +ping");
    under_load(&site, || {
        site.ctl("user set", "--new-password-file $/password default");
        reload(&site, &format!("{TLS}mode = 'allow'"));
        reload(&site, &format!("{TLS}mode = 'prefer'"));
    });
    site.uses_tls = true;
    let next = Authority::new(site.cluster.directory(), "next");
    let [old, new] = [&site.authority, &next].map(|it| fs::read_to_string(&it.file).unwrap());
    fs::write(&site.authority.file, old + &new).unwrap();
    under_load(&site, || {
        reload(&site, TLS);
        site.ctl("user set", "app >pw2");
        next.issue_until("node", &["127.0.0.1"], 2001);
        assert!(matches!(site.try_ctl("reload", ""), (false, said) if said.contains("expired")));
        next.issue("node", &["127.0.0.1"]);
        site.cluster.all().iter().for_each(Node::hang_up);
        site.cluster.all().iter().for_each(|node| node.await_log("SIGHUP: reloaded"));
        site.ctl("status", "");
        fs::write(&site.authority.file, new).unwrap();
        reload(&site, TLS);
    });
    site.cluster.node(0).restart();
    site.await_ready();
    site.uses_tls = false;
    assert!(site.redis(0, "PING").starts_with("-DENIED this port requires TLS"));
    let error = site.client(&site.access("app", "pw")).unwrap_err();
    assert!(error.to_string().contains("requires TLS"));
    assert!(site.try_ctl("nodes", "").1.contains("requires TLS"));
}
