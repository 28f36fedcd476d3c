//! Tests that a CA's constraints are enforced at every position in a chain.

use std::time::Duration;

use rustls::CertificateError::NotValidForNameContext;
use rustls::Error;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use sunstar_test_authority::{VERDICTS, chain};

use super::forms::{LOOPBACK, assert_refused, handshake, localhost};
use super::*;
use crate::authorities::{Authorities, TrustedCert};
use crate::client::server_name;
use crate::verifier::Verifier;
use crate::verifier::VerifyMode::{self, LenientNode, PeerNode, Pinned, Standard, SystemRoots};

/// The time, in Unix seconds, for which OpenSSL's verification results were recorded.
const VERIFY_TIME: u64 = 1_900_000_000;
/// The expiry, in Unix seconds (2079), of the test certificates named `brief`.
const EARLY_EXPIRY: u64 = 1_577_836_800 + 21_900 * 86_400;

fn load_certificates(names: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(chain(names).as_bytes()).map(Result::unwrap).collect()
}

fn verifier_trusting(listed: &str, mode: VerifyMode) -> Arc<Verifier> {
    let listed = load_certificates(listed).into_iter().map(|it| TrustedCert::new(it).unwrap());
    Verifier::new(Authorities::new(listed.collect()).into(), mode)
}

/// Verifies the chain `sent` first as a server's, then as a client's.
fn verify(trust: &Verifier, sent: &str, seconds: u64) -> [Result<(), Error>; 2] {
    let (sent, now) =
        (load_certificates(sent), UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    let server =
        trust.verify_server_cert(&sent[0], &sent[1..], &server_name(LOOPBACK).unwrap(), &[], now);
    [server.map(drop), trust.verify_client_cert(&sent[0], &sent[1..], now).map(drop)]
}

fn load_node_tls(own: &str, ca: &str, client_ca: Option<&str>) -> Result<NodeTls, TlsError> {
    let directory = tempfile::tempdir().unwrap();
    let write = |name, names: &str| {
        let file = directory.path().join(name);
        fs::write(&file, chain(names)).unwrap();
        file
    };
    let files = NodeFiles {
        certificate: write("node.crt", own),
        key: write("node.key", "key"),
        peer_identity: None,
        ca: write("ca.crt", ca),
        client_ca: client_ca.map(|it| write("clients.crt", it)),
    };
    NodeTls::load(&files, &localhost())
}

#[test]
fn chains_are_judged_as_openssl_judges_them() {
    let differs = |line: &&str| {
        let [listed, sent, expected] = line.split('|').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        // Ignore a host name mismatch, which is checked last, because OpenSSL's results were recorded without a host.
        let results = verify(&verifier_trusting(listed, Standard), sent, VERIFY_TIME);
        let accepted = results.map(|it| match it {
            Err(Error::InvalidCertificate(NotValidForNameContext { .. })) => true,
            verified => verified.is_ok(),
        });
        let is_expected = |role: &str| expected.contains(role) && !expected.contains("stricter");
        accepted != ["server", "client"].map(is_expected)
    };
    let different: Vec<_> = VERDICTS.lines().filter(differs).collect();
    assert!(different.is_empty() && VERDICTS.lines().count() > 200, "{different:#?}");
}

#[test]
fn an_authority_expires_after_it_was_loaded() {
    for mode in [Standard, Pinned, SystemRoots, PeerNode, LenientNode] {
        for listed in ["root-brief", "root-brief middle", "middle-brief"] {
            let trust = verifier_trusting(listed, mode);
            assert_eq!(verify(&trust, "leaf middle", EARLY_EXPIRY), [Ok(()), Ok(())]);
            for late in verify(&trust, "leaf middle", EARLY_EXPIRY + 1) {
                let late = late.map_err(|it| error::handshake_error(&it));
                assert_refused(late, &["expired at 2079-12-17"]);
            }
        }
    }
}

#[test]
fn node_expiry_is_that_of_its_longest_lived_chain() {
    let until = |ca| load_node_tls("leaf", ca, None).unwrap().expires_at;
    assert_eq!(["root-brief middle", "root middle-brief"].map(until), [EARLY_EXPIRY; 2]);
    for renewed in ["root-brief root middle", "root middle-brief middle"] {
        assert!(until(renewed) == until("root middle") && until(renewed) > EARLY_EXPIRY);
    }
}

#[test]
fn load_error_names_the_invalid_authority() {
    let other = load_node_tls("leaf", "root middle", None).unwrap();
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
        assert_refused(load_node_tls("leaf", ca, None), &[cause]);
        // With a valid certificate of its own, the node starts, but reports the bad CA and rejects what that CA signed.
        let node = load_node_tls("self", &format!("self {ca}"), None).unwrap();
        let CertDiagnostics { warnings, notes } = node.diagnostics();
        assert!(warnings.iter().chain(notes).any(|it| it.cause.contains(cause)), "{ca}");
        assert_refused(handshake(&node.connector, LOOPBACK, other.accept_node()), &[cause]);
    }
}

#[test]
fn nodes_with_server_only_certificates_accept_each_other() {
    for (own, ca) in [
        ("leaf", "root-expired root middle-servers"),
        ("leaf", "root-servers root-expired middle"),
        ("leaf-netscape-server", "root middle"),
    ] {
        let both = load_node_tls(own, ca, None).unwrap();
        assert!(both.is_nonstandard);
        assert!(both.diagnostics().notes[0].cause.contains("lenient_peers"));
        handshake(&both.connector, LOOPBACK, both.accept_node()).unwrap();
        assert_refused(load_node_tls(own, ca, Some("self")), &["tls.peer_cert_file"]);
    }
}

#[test]
fn warns_only_about_cas_that_reject_every_client() {
    for (client_ca, count) in [
        ("root middle", 0),
        ("root-expired root middle-expired middle", 0),
        ("root-hosts middle-length-0", 0),
        ("root middle-clients", 0),
        ("root middle-servers", 1),
        ("root stranger-expired", 1),
        ("root-expired middle", 2),
    ] {
        let node = load_node_tls("self", "self", Some(client_ca)).unwrap();
        let warnings = &node.diagnostics().warnings;
        assert_eq!(warnings.len(), count, "{client_ca}: {warnings:?}");
        assert!(warnings.iter().all(|it| it.path.ends_with("clients.crt")));
    }
}

#[test]
fn no_host_is_accepted_beyond_the_constraints_of_a_root() {
    let cases =
        [("root-hosts middle", "middle"), ("root-other-addresses middle", "leaf-cn-address")];
    for (listed, sent) in cases {
        assert!(verify(&verifier_trusting("root middle", Standard), sent, VERIFY_TIME)[0].is_ok());
        let constrained = verifier_trusting(listed, Standard);
        assert!(verify(&constrained, sent, VERIFY_TIME)[0].is_err(), "{sent}");
    }
}

#[test]
fn corrupt_root_neither_panics_nor_bypasses_intermediate_limits() {
    let middle = TrustedCert::new(load_certificates("middle-servers").remove(0)).unwrap();
    for intact in load_certificates("root-hosts root-directory") {
        for position in 0..intact.len() {
            let mut changed = intact.to_vec();
            changed[position] ^= 1 << (position % 8);
            let Ok(root) = TrustedCert::new(changed.into()) else { continue };
            let all = Authorities::new(vec![root, middle.clone()]);
            CertDiagnostics::default().add(Path::new("ca.crt"), &all, 2, &[]);
            let verifier = Verifier::new(all.into(), Standard);
            assert!(verify(&verifier, "leaf", VERIFY_TIME)[1].is_err());
        }
    }
}
