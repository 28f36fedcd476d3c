//! Tests that running nodes and commands enforce the constraints of the authorities in CA files.

use std::fs;

use sunstar::client::ClientTls;
use sunstar_test_authority::{Authority, chain};
use sunstar_testbed::wait_until;

use crate::support::ONE;
use crate::support::site::{LOCKED, PASSWORD, Site, TLS, exchange};

fn write(site: &Site, file: &str, names: &str) {
    fs::write(site.file(file), chain(names)).unwrap();
}

#[test]
fn clients_are_bound_by_every_listed_authority_and_the_check_tells_of_it() {
    let site = Site::start(ONE, &format!("{LOCKED}{TLS}"));
    let is_served = |names: &str| {
        write(&site, "client.pem", &format!("{names} key"));
        let own = site.file("client.pem");
        let tls = ClientTls::from_files(&site.authority.file, Some((&own, &own))).unwrap();
        exchange(site.resp[0], Some(tls), b"QUIT\r\n") == b"+OK\r\n"
    };
    site.configure(&format!("{LOCKED}{TLS}client_ca_file = '$/clients.pem'"));
    for (listed, refused, told) in [
        ("root middle-length-0", "deep lower", "pathlen:0"),
        ("root-hosts middle", "leaf-one-beyond", "the name constraints of \"root\""),
        ("root middle-servers", "leaf", "lacks clientAuth"),
        ("root-expired middle", "leaf", "\"root\" expired at 2020-01-31"),
    ] {
        write(&site, "clients.pem", listed);
        let (is_valid, said) = site.run("config check $/node.toml");
        assert!(is_valid && said.contains("clients.pem") && said.contains(told), "{said}");
        for (listed, is_allowed) in [("root middle", true), (listed, false)] {
            write(&site, "clients.pem", listed);
            site.ctl("reload", "--cert $/node.pem --key $/node.pem");
            assert_eq!(is_served(refused), is_allowed, "{listed}");
        }
    }
    site.cluster.all()[0].await_log("are refused, because the issuer");
}

#[test]
fn an_expired_root_fails_the_check_a_reload_and_ctl() {
    let settings = format!("{LOCKED}[tls]\ncert_file = '$/node.pem'\nca_file = '$/nodes.pem'");
    let site = Site::start_with(ONE, &settings, |site| {
        write(site, "node.pem", "leaf key");
        write(site, "nodes.pem", "root-expired root middle");
        write(site, "ca.pem", "middle");
    });
    let fails = |(is_done, said): (bool, String)| {
        assert!(!is_done && said.contains("expired at 2020-01-31"), "{said}");
    };
    write(&site, "nodes.pem", "root-expired middle");
    fails(site.run("config check $/node.toml"));
    fails(site.try_ctl("reload", ""));
    site.ctl("nodes", "");
    write(&site, "ca.pem", "root-expired middle");
    fails(site.try_ctl("nodes", ""));
}

#[test]
fn a_node_reads_its_own_cluster_under_the_authority_of_its_last_reload() {
    let mut site = Site::start(ONE, &format!("{LOCKED}{TLS}"));
    site.authority = Authority::new(site.cluster.directory(), "ca");
    site.authority.issue("node", &["127.0.0.1"]);
    site.cluster.node(0).hang_up();
    wait_until("the new certificate is served", || site.redis(0, "PING").starts_with("-NOAUTH"));
    let commands = format!("AUTH {PASSWORD}\r\nREPLCONF rdb-only 1\r\nSYNC\r\nQUIT\r\n");
    let tls = ClientTls::from_files(&site.authority.file, None).unwrap();
    let replies = exchange(site.resp[0], Some(tls), commands.as_bytes()).escape_ascii().to_string();
    assert!(replies.contains("REDIS0009"), "{replies}");
}
