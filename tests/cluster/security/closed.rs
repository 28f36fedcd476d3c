//! Tests that whoever has no password gets nothing, on any port or from any file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use sunstar::client::{Access, Reply};
use sunstar_testbed::{Node, wait_until};

use crate::support::site::{LOCKED, PASSWORD, Site, exchange};
use crate::support::{ONE, THREE};

/// Whether a node serves the key `card` to whoever has `password`, and to nobody else.
fn serves_only(site: &Site, node: usize, password: &str) -> bool {
    site.redis(node, "GET card").starts_with("-NOAUTH")
        && site.redis(node, &format!("AUTH {password};GET card")).contains("private")
}

fn give_password(site: &mut Site, node: usize, file: &str) {
    let path = site.file(file);
    site.cluster.node(node).config_mut().set("password-file", path.display());
}

#[test]
fn a_new_directory_gets_in_only_with_the_present_password() {
    let mut site = Site::start(THREE, LOCKED);
    site.redis(0, &format!("AUTH {PASSWORD};SET card private"));
    fs::rename(site.file("password"), site.file("revoked")).unwrap();
    fs::write(site.file("password"), "second-secret").unwrap();
    site.redis(0, &format!("AUTH {PASSWORD};CONFIG SET requirepass second-secret"));
    site.configure("");
    site.cluster.node(2).wipe();
    for file in [None, Some("revoked")] {
        if let Some(file) = file {
            give_password(&mut site, 2, file);
        }
        let node = site.cluster.node(2);
        node.start();
        let refusal = "waiting to be let in: NOAUTH n3 has not proved a password";
        wait_until("it is refused", || node.log_since_start().contains(refusal));
        assert!(!node.config().data_dir.join("superblock").exists());
        node.kill();
    }
    // The other two still have the revoked password in their settings.
    give_password(&mut site, 2, "password");
    site.cluster.node(2).start();
    wait_until("it is let in", || site.try_ctl("member replace", "n3").0);
    site.await_ready();
    assert!(serves_only(&site, 2, "second-secret"));
}

#[test]
fn one_nodes_password_closes_a_cluster_with_other_users_and_an_absent_member() {
    let mut site = Site::start(THREE, "");
    site.redis(0, "SET card private;ACL SETUSER metrics on >m +info");
    wait_until("the key is stored", || site.redis(2, "ACL USERS").contains("metrics"));
    site.cluster.node(2).terminate();
    site.configure(LOCKED);
    site.cluster.node(0).hang_up();
    wait_until("the other node is closed", || serves_only(&site, 1, PASSWORD));
    site.configure("");
    site.cluster.node(2).start();
    site.await_ready();
    wait_until("the absent node is closed", || serves_only(&site, 2, PASSWORD));
    assert!(site.ctl("user list", "").contains("metrics"));
}

#[test]
fn a_peer_port_for_other_hosts_needs_a_password_or_tls() {
    let site = Site::start(ONE, "");
    let data_dir = site.cluster.all()[0].config().data_dir.display().to_string();
    let check = |more: &str| {
        let exposed = format!(
            "[node]\ndata_dir = '{data_dir}'\n[network]\npeer_addr = '0.0.0.0:7401'\n\
             [cluster]\ninitial_nodes = 'n1=127.0.0.1:7401/127.0.0.1:7400'\n{more}"
        );
        fs::write(site.file("exposed.toml"), site.expand(&exposed)).unwrap();
        site.run("config check $/exposed.toml")
    };
    let tls = crate::support::site::TLS;
    for more in ["", &format!("{tls}mode = 'prefer'")] {
        let (is_valid, said) = check(more);
        assert!(!is_valid && said.contains("--password-file"), "{said}");
    }
    for more in [LOCKED, tls, "[security]\nprotected_mode = false"] {
        assert!(check(more).0, "{more}");
    }
    site.redis(0, "CONFIG SET requirepass stored");
    assert!(check("").0, "a stored password counts");
}

#[test]
fn no_user_gets_anothers_stored_reply() {
    let site = Site::start(ONE, "");
    for name in ["ann", "bob"] {
        site.ctl("user set", &format!("{name} on >pw ~* +@all -@dangerous"));
    }
    let mut native = ["ann", "bob"].map(|name| site.client(&site.access(name, "pw")).unwrap());
    let Reply::Bulk(token) = native[0].call(b"", &[b"SESSION", b"OPEN"]).unwrap().value else {
        panic!()
    };
    let token = String::from_utf8(token).unwrap();
    site.redis(0, "MSET card private other private;RPUSH jobs private");
    for (command, number) in
        ["GETDEL card", "BLPOP none jobs 1", r#"EVAL "return redis.call('getdel','other')" 0"#]
            .iter()
            .zip(1..)
    {
        let once =
            |login: &str| site.redis(0, &format!("{login}ONCE card {token} {number} {command}"));
        assert!(once("AUTH ann pw;").contains("private"), "{command}");
        for login in ["AUTH bob pw;", ""] {
            assert!(once(login).contains("another command has used"), "{command}");
        }
        assert!(once("AUTH ann pw;").contains("private"), "{command}");
    }
    let long = vec![7; 4 << 20];
    for (number, command) in
        [(&b"1"[..], &[&b"GETDEL"[..], b"card"][..]), (b"9", &[b"APPEND", b"card", &long])]
    {
        let call = [&[&b"ONCE"[..], b"card", token.as_bytes(), number], command].concat();
        let [own, other, again] = [0, 1, 0]
            .map(|user| format!("{:?}", native[user].call(b"card", &call).map(|it| it.value)));
        assert!(
            own == again && !own.contains("ERR") && other.contains("another command"),
            "{own} {other}"
        );
    }
}

#[test]
fn a_foreign_name_gets_users_and_keys_only_with_a_password() {
    let site = Site::start(ONE, "");
    site.ctl("user set", "ann on >pw +@all ~*");
    let is_served = |path: &str, headers: &str| {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: page.example\r\n{headers}Connection: close\r\n\r\n"
        );
        exchange(site.cluster.all()[0].config().admin, None, request.as_bytes())
            .starts_with(b"HTTP/1.1 200")
    };
    let [default, ann] =
        ["ZGVmYXVsdDp4", "YW5uOnB3"].map(|it| format!("Authorization: Basic {it}\r\n"));
    for path in ["/users", "/usage"] {
        assert!(!is_served(path, "") && !is_served(path, &default), "{path}");
        assert!(is_served(path, &ann) && is_served(path, "Sec-Sunstar-Program: 1\r\n"), "{path}");
    }
    assert!(is_served("/metrics", "") && is_served("/readyz", ""));
}

fn assert_closed(path: &Path) {
    let mode = path.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "{}", path.display());
    fs::read_dir(path).into_iter().flatten().for_each(|it| assert_closed(&it.unwrap().path()));
}

#[test]
fn files_are_closed_to_other_users_also_in_directories_that_were_there() {
    let mut site = Site::start(ONE, "");
    site.client(&Access::default()).unwrap().put(b"card", b"private").unwrap();
    let open =
        |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    let config = site.cluster.all()[0].config().clone();
    open(&config.data_dir.join("core-0"), 0o755);
    open(&config.data_dir.join("superblock"), 0o644);
    site.cluster.nodes().iter_mut().for_each(Node::restart);
    site.await_ready();
    fs::create_dir_all(site.file("out/backup")).unwrap();
    fs::write(site.file("out/history"), "").unwrap();
    site.ctl("backup", "$/out/backup");
    for line in [
        format!("export $/out/dump.rdb --admin-addr {}", config.admin),
        format!("bench --target {} --duration 100ms --history $/out/history", config.client),
    ] {
        let (is_done, said) = site.run(&line);
        assert!(is_done, "{said}");
    }
    open(&site.file("out/backup"), 0o700);
    for entry in [config.data_dir, site.file("out")].iter().flat_map(|it| it.read_dir().unwrap()) {
        assert_closed(&entry.unwrap().path());
    }
}

#[test]
fn what_a_library_tries_when_it_connects_is_no_failure() {
    let site = Site::start(ONE, "");
    site.ctl("user set", "app on >pw ~* +get");
    for _ in 0..30 {
        site.redis(
            0,
            "AUTH app pw;CLIENT MAINT_NOTIFICATIONS ON;CLIENT SETINFO LIB-NAME x;INFO;GET k",
        );
    }
    site.redis(0, "AUTH app pw;SET k 1;CLIENT KILL ID 1");
    let status = site.cluster.all()[0].json("/status");
    assert_eq!(status["security"]["denied_commands"], 2);
    assert!(site.redis(0, "INFO errorstats").contains("errorstat_NOPERM:count=62"));
}
