//! Tests common kinds of certificates, certificate files that change, and the output of a reload.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::Value;
use sunstar::client::ClientTls;
use sunstar_test_authority::{Authority, form};
use sunstar_testbed::{Node, Shape, wait_until};

use crate::support::site::{LOCKED, PASSWORD, Site, TLS, exchange};
use crate::support::{ONE, ONE_SMP2};

/// Replaces the cluster's certificate and authority with the fixture called `name`.
fn install(site: &Site, name: &str) {
    let (certificate, ca) = form(name);
    fs::copy(certificate, site.file("node.pem")).unwrap();
    fs::copy(ca, site.file("ca.pem")).unwrap();
}

/// Uses all four ports. The keys belong to different leaders, so that nodes forward.
fn use_every_port(site: &Site) {
    let commands = format!("AUTH {PASSWORD};SET a 1;SET b 2;SET c 3;SET d 4");
    for node in 0..site.resp.len() {
        assert_eq!(site.redis(node, &commands), "+OK +OK +OK +OK +OK");
    }
    let mut client = site.client(&site.access("default", PASSWORD)).unwrap();
    assert_eq!(client.get(b"b").unwrap().value.unwrap(), b"2");
    site.ctl("nodes", "");
}

#[test]
fn clusters_run_on_the_forms_that_openssl_makes() {
    for name in ["public-p384-sha512", "self-signed", "version-1"] {
        let settings = format!("{LOCKED}{TLS}");
        let site = Site::start_with(Shape { nodes: 2, smp: 1 }, &settings, |it| install(it, name));
        use_every_port(&site);
    }
}

#[test]
fn clients_get_a_public_certificate_and_nodes_their_own() {
    let settings = format!(
        "{LOCKED}[tls]\ncert_file = '$/node.pem'\npeer_cert_file = '$/peer.pem'\nca_file = '$/inner.pem'"
    );
    let site = Site::start_with(Shape { nodes: 2, smp: 1 }, &settings, |site| {
        install(site, "servers-only");
        Authority::new(site.cluster.directory(), "inner").issue("peer", &["127.0.0.1"]);
    });
    use_every_port(&site);
    let mut joined = Node::new(site.cluster.config_to_join(3));
    joined.start();
    wait_until("it has joined", || site.ctl("nodes", "").contains("n3"));
}

#[test]
fn a_renewed_secret_is_served_and_half_of_one_is_not() {
    let settings = "[tls]\ncert_file = '$/tls.crt'\nkey_file = '$/tls.key'\nca_file = '$/ca.pem'";
    let site = Site::start_with(ONE_SMP2, settings, |site| {
        for version in ["first", "second"] {
            let file = site.authority.issue(version, &["127.0.0.1"]);
            fs::create_dir(site.file(version)).unwrap();
            for name in ["tls.crt", "tls.key"] {
                fs::copy(&file, site.file(version).join(name)).unwrap();
            }
        }
        symlink("first", site.file("..data")).unwrap();
        for name in ["tls.crt", "tls.key"] {
            symlink(format!("..data/{name}"), site.file(name)).unwrap();
        }
    });
    let node = &site.cluster.all()[0];
    let shows = |version: &str| {
        let pinned = ClientTls::from_files(&site.file(&format!("{version}.pem")), None).ok();
        exchange(site.resp[0], pinned.clone(), b"QUIT\r\n") == b"+OK\r\n"
            && !exchange(node.config().admin, pinned, b"GET /livez HTTP/1.0\r\n\r\n").is_empty()
    };
    assert!(shows("first") && !shows("second"));
    // Renewing a certificate must not reload the configuration file.
    site.configure("nonsense");
    symlink("second", site.file("..next")).unwrap();
    fs::rename(site.file("..next"), site.file("..data")).unwrap();
    wait_until("the second is shown", || shows("second"));

    fs::copy(site.file("first.pem"), site.file("tls.crt")).unwrap();
    wait_until("the pair is refused", || node.log().contains("does not match"));
    assert!(shows("second"));
    fs::copy(site.file("first.pem"), site.file("tls.key")).unwrap();
    wait_until("the first is shown", || shows("first"));
}

#[test]
fn nodes_change_the_form_of_their_certificates_only_together() {
    let site = Site::start_with(Shape { nodes: 2, smp: 1 }, TLS, |it| install(it, "usual"));
    install(&site, "servers-only");
    assert!(matches!(site.try_ctl("reload", ""), (false, said) if said.contains("lenient_peers")));
    site.configure(&format!("{TLS}lenient_peers = true"));
    site.ctl("reload", "");
    site.configure(TLS);
    site.ctl("reload", "");
}

#[test]
fn a_first_node_does_not_reload_to_a_certificate_that_those_who_joined_would_refuse() {
    let site = Site::start_with(ONE, TLS, |it| install(it, "usual"));
    install(&site, "common-name-overruled");
    assert!(matches!(site.try_ctl("reload", ""), (false, said) if said.contains("127.0.0.1")));
}

#[test]
fn a_reload_says_what_it_did_not_change() {
    let site = Site::start(ONE, LOCKED);
    site.ctl("user set", "app on");
    assert!(!site.ctl("reload", "").contains("not changed"));
    fs::write(site.file("other"), "second-secret").unwrap();
    site.configure(
        "[security]\npassword_file = '$/other'\n[logging]\nformat = 'json'\n[node]\nid = 'n9'",
    );
    let said = site.ctl("reload", "");
    for line in [
        ": reloaded",
        "logging.format is not changed: it takes effect at the next start",
        "node.id is not changed: the flag --node-id overrides the file",
        "security.password_file is not changed: it gives only the first password",
    ] {
        assert!(said.contains(line), "{said}");
    }
    let json: Value = serde_json::from_str(&site.ctl("reload", "--output json")).unwrap();
    assert_eq!(json["nodes"][0]["unchanged"][0]["setting"], "logging.format");
    assert_eq!(site.redis(0, &format!("AUTH {PASSWORD}")), "+OK");
    site.configure("");
    assert!(site.ctl("reload", "").contains("security.password_file is not changed"));
}

#[test]
fn the_log_says_that_a_changed_password_file_changes_no_password() {
    const IGNORED: &str = "the configured password is ignored";
    let mut site = Site::start(ONE, LOCKED);
    site.ctl("user set", "app on");
    fs::write(site.file("password"), "second-secret").unwrap();
    let node = site.cluster.node(0);
    wait_until("the running node warns", || node.log().contains("the password file has changed"));
    assert!(!node.log().contains(IGNORED));
    node.restart();
    wait_until("the restarted node warns", || node.log().contains(IGNORED));
}
