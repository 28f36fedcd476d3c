//! The limits of authorities, wherever they stand in a chain.

use std::time::Duration;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};
use sunstar_test_authority::{VERDICTS, chain};

use super::forms::{HERE, assert_refused, call, here};
use super::*;
use crate::authorities::{Authorities, Listed};
use crate::client::name_of;
use crate::trust::{Party, Trust};

/// When the verdicts were given.
const IN_2030: u64 = 1_900_000_000;
/// The last second of the certificates called `brief`, in 2079.
const BRIEF_UNTIL: u64 = 1_577_836_800 + 21_900 * 86_400;

fn certificates(names: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(chain(names).as_bytes()).map(Result::unwrap).collect()
}

fn trust(listed: &str, party: Party) -> Arc<Trust> {
    let listed = certificates(listed).into_iter().map(|it| Listed::new(it).unwrap());
    Trust::new(Authorities::new(listed.collect()).into(), party)
}

/// As a server, and as a client.
fn verify(trust: &Trust, sent: &str, seconds: u64) -> [Result<(), Error>; 2] {
    let (sent, now) =
        (certificates(sent), UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    let server = trust.verify_server_cert(&sent[0], &sent[1..], &name_of(HERE).unwrap(), &[], now);
    [server.map(drop), trust.verify_client_cert(&sent[0], &sent[1..], now).map(drop)]
}

fn node(own: &str, ca: &str, client_ca: Option<&str>) -> Result<NodeTls, TlsError> {
    let directory = tempfile::tempdir().unwrap();
    let write = |name, names: &str| {
        let file = directory.path().join(name);
        fs::write(&file, chain(names)).unwrap();
        file
    };
    let files = NodeFiles {
        certificate: write("node.crt", own),
        key: write("node.key", "key"),
        for_nodes: None,
        ca: write("ca.crt", ca),
        client_ca: client_ca.map(|it| write("clients.crt", it)),
    };
    NodeTls::load(&files, &here())
}

#[test]
fn chains_are_judged_as_openssl_judges_them() {
    let differs = |line: &&str| {
        let [listed, sent, verdict] = line.split('|').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        // OpenSSL was given no host, and the host is checked last.
        let accepted = verify(&trust(listed, Party::Any), sent, IN_2030).map(|it| {
            matches!(
                it,
                Ok(())
                    | Err(Error::InvalidCertificate(
                        CertificateError::NotValidForNameContext { .. }
                    ))
            )
        });
        accepted
            != ["server", "client"].map(|it| verdict.contains(it) && !verdict.contains("stricter"))
    };
    let different: Vec<_> = VERDICTS.lines().filter(differs).collect();
    assert!(different.is_empty() && VERDICTS.lines().count() > 200, "{different:#?}");
}

#[test]
fn an_authority_expires_after_it_was_loaded() {
    for party in [Party::Any, Party::Pinned, Party::Public, Party::Node, Party::LenientNode] {
        for listed in ["root-brief", "root-brief middle", "middle-brief"] {
            let trust = trust(listed, party);
            assert_eq!(verify(&trust, "leaf middle", BRIEF_UNTIL), [Ok(()), Ok(())]);
            for late in verify(&trust, "leaf middle", BRIEF_UNTIL + 1) {
                assert_refused(late.map_err(|it| error::refused(&it)), &["expired at 2079-12-17"]);
            }
        }
    }
}

#[test]
fn a_node_expires_with_its_last_path() {
    let until = |ca| node("leaf", ca, None).unwrap().expires_at;
    assert_eq!(["root-brief middle", "root middle-brief"].map(until), [BRIEF_UNTIL; 2]);
    for renewed in ["root-brief root middle", "root middle-brief middle"] {
        assert!(until(renewed) == until("root middle") && until(renewed) > BRIEF_UNTIL);
    }
}

#[test]
fn a_node_is_told_which_authority_refuses_it() {
    let other = node("leaf", "root middle", None).unwrap();
    for (ca, cause) in [
        ("root-expired middle", "\"root\" expired at 2020-01-31"),
        ("root middle-future", "\"middle\" is not valid before 2098"),
        ("root-length-0 middle", "pathlen:0"),
        ("root-other-hosts middle", "name constraints"),
        ("root-no-authority middle", "CA:TRUE"),
        ("root middle-critical", "unknown extension"),
        ("root middle-sha1", "SHA-1"),
        ("rsa-1024 middle-by-rsa-1024", "weak key"),
    ] {
        assert_refused(node("leaf", ca, None), &[cause]);
        // A node that has another path for itself runs, warns or notes, and refuses.
        let node = node("self", &format!("self {ca}"), None).unwrap();
        let Review { warnings, notes } = node.review();
        assert!(warnings.iter().chain(notes).any(|it| it.cause.contains(cause)), "{ca}");
        assert_refused(call(&node.outgoing, HERE, other.accept_node()), &[cause]);
    }
}

#[test]
fn nodes_that_are_for_servers_only_in_any_way_accept_each_other() {
    for (own, ca) in [
        ("leaf", "root-expired root middle-servers"),
        ("leaf", "root-servers root-expired middle"),
        ("leaf-netscape-server", "root middle"),
    ] {
        let both = node(own, ca, None).unwrap();
        assert!(both.is_unusual && both.review().notes[0].cause.contains("lenient_peers"));
        call(&both.outgoing, HERE, both.accept_node()).unwrap();
        assert_refused(node(own, ca, Some("self")), &["tls.peer_cert_file"]);
    }
}

#[test]
fn only_authorities_that_refuse_all_clients_are_warned_of() {
    for (client_ca, count) in [
        ("root middle", 0),
        ("root-expired root middle-expired middle", 0),
        ("root-hosts middle-length-0", 0),
        ("root middle-clients", 0),
        ("root middle-servers", 1),
        ("root stranger-expired", 1),
        ("root-expired middle", 2),
    ] {
        let node = node("self", "self", Some(client_ca)).unwrap();
        let warnings = &node.review().warnings;
        assert_eq!(warnings.len(), count, "{client_ca}: {warnings:?}");
        assert!(warnings.iter().all(|it| it.path.ends_with("clients.crt")));
    }
}

#[test]
fn no_host_is_accepted_beyond_the_constraints_of_a_root() {
    for (listed, sent) in
        [("root-hosts middle", "middle"), ("root-other-addresses middle", "leaf-cn-address")]
    {
        assert!(verify(&trust("root middle", Party::Any), sent, IN_2030)[0].is_ok());
        assert!(verify(&trust(listed, Party::Any), sent, IN_2030)[0].is_err(), "{sent}");
    }
}

#[test]
fn a_damaged_root_causes_no_panic_and_lifts_no_other_limit() {
    let middle = Listed::new(certificates("middle-servers").remove(0)).unwrap();
    for sound in certificates("root-hosts root-directory") {
        for position in 0..sound.len() {
            let mut changed = sound.to_vec();
            changed[position] ^= 1 << (position % 8);
            let Ok(root) = Listed::new(changed.into()) else { continue };
            let all = Authorities::new(vec![root, middle.clone()]);
            Review::default().add(Path::new("ca.crt"), &all, 2, &[]);
            assert!(verify(&Trust::new(all.into(), Party::Any), "leaf", IN_2030)[1].is_err());
        }
    }
}
