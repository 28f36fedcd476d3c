//! Tests which forms of OpenSSL-generated certificates are accepted by clients and by nodes.

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use sunstar_test_authority::{SERVED_FORMS, form};

use super::*;
use crate::client::server_name;
use crate::verifier::{Verifier, VerifyMode};

pub(super) const LOOPBACK: &str = "127.0.0.1:1";

fn fixture_files(name: &str) -> NodeFiles {
    let (file, ca) = form(name);
    NodeFiles { certificate: file.clone(), key: file, peer_identity: None, ca, client_ca: None }
}

pub(super) fn localhost() -> CertRequirements {
    let (node_addresses, client_facing_addresses) =
        (vec![LOOPBACK.to_owned()], vec![LOOPBACK.to_owned()]);
    CertRequirements { node_addresses, client_facing_addresses, ..CertRequirements::default() }
}

fn single_node_requirements() -> CertRequirements {
    CertRequirements { is_single_node: true, ..localhost() }
}

/// Builds a client that trusts the CA of the fixture `trusted`, and optionally presents the fixture `own`.
fn client_trusting(trusted: &str, own: Option<&str>) -> ClientTls {
    let own = own.map(|name| form(name).0);
    ClientTls::from_files(&form(trusted).1, own.as_deref().map(|it| (it, it))).unwrap()
}

pub(super) fn handshake(
    client: &ClientTls,
    address: &str,
    mut server: Tunnel,
) -> Result<Tunnel, String> {
    let received = send_fragmented(client.connect(address).unwrap(), &mut server, b"x");
    assert_eq!(received.map_err(|error| error.to_string())?, b"x");
    Ok(server)
}

fn load_fixture(name: &str) -> Result<NodeTls, TlsError> {
    NodeTls::load(&fixture_files(name), &localhost())
}

fn connect_client(trusted: &str, address: &str, node: &NodeTls) -> Result<Tunnel, String> {
    handshake(&client_trusting(trusted, None), address, node.accept_client())
}

fn connect_peer(from: &NodeTls, to: &NodeTls) -> Result<Tunnel, String> {
    handshake(&from.connector, LOOPBACK, to.accept_node())
}

#[track_caller]
pub(super) fn assert_refused<T: std::fmt::Debug>(result: Result<T, impl ToString>, words: &[&str]) {
    let message = result.unwrap_err().to_string();
    assert!(words.iter().all(|it| message.contains(it)), "{message}");
}

#[test]
fn every_certificate_form_works_for_clients_and_nodes() {
    for name in SERVED_FORMS {
        let node = load_fixture(name).expect(name);
        assert!(node.warning.is_none() && node.expires_at / 31_556_952 == 2099 - 1970, "{name}");
        connect_client(name, LOOPBACK, &node).expect(name);
        handshake(&node.connector, LOOPBACK, node.accept_client()).expect(name);
        let tunnel = connect_peer(&node, &node).expect(name);
        assert!(tunnel.check_name(LOOPBACK).is_ok() && tunnel.check_name("127.0.0.2:1").is_err());
        for caller in [&client_trusting(name, None), &node.connector] {
            let result = handshake(caller, "127.0.0.2:1", node.accept_client());
            assert_refused(result, &["=IP:127.0.0.2"]);
        }
        assert_refused(connect_client("self-signed-nameless", LOOPBACK, &node), &["no authority"]);
    }
}

#[test]
fn every_certificate_form_works_with_tls_12_and_p521() {
    for name in SERVED_FORMS {
        let mut provider = (*crypto_provider()).clone();
        provider.kx_groups.rotate_right(usize::from(name.starts_with("p521")));
        let (file, ca) = form(name);
        let trust = Verifier::new(pem::load_ca_file(&ca).unwrap(), VerifyMode::Standard);
        let own = SingleCertAndKey::from(pem::load_certified_key(&file, &file).unwrap());
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&[&version::TLS12])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(trust)
            .with_client_cert_resolver(Arc::new(own));
        let mut server = load_fixture(name).unwrap().accept_node();
        let mut client = ClientTls::from(config).connect(LOOPBACK).unwrap();
        for content in [&b""[..], b"", b"x"] {
            assert_eq!(send(&mut client, &mut server, content).expect(name), content);
            assert_eq!(send(&mut server, &mut client, content).expect(name), content);
        }
    }
}

#[test]
fn rejection_suggests_an_openssl_command() {
    for (name, cause) in [
        ("sha1", "SHA-1"),
        ("rsa-1024", "2048"),
        ("secp256k1", "P-256, P-384 or P-521"),
        ("clients-only", "serverAuth"),
        ("common-name-overruled", "subjectAltName=IP:127.0.0.1"),
        ("self-signed-nameless", "subjectAltName=IP:127.0.0.1"),
        ("beyond-constraints", "NameConstraintViolation"),
        ("rsa-2560", "2048, 3072 or 4096"),
        ("compressed", "uncompressed"),
        ("critical-unknown", "unknown extension"),
        ("for-documents", "keyUsage"),
        ("constrained-authority", "nameConstraints"),
        ("signed-against-usage", "keyCertSign"),
    ] {
        assert_refused(load_fixture(name), &[cause, "`openssl req -x509"]);
    }
}

#[test]
fn trusted_non_ca_cannot_sign_certificates() {
    for name in ["signed-by-leaf", "signed-by-unmarked", "signed-by-version-1"] {
        assert_eq!(accepted_roles(&form(name).1, name), [false; 2], "{name}");
        assert_refused(load_fixture(name), &["no authority", "CA:TRUE"]);
    }
    for name in ["self-signed-leaf", "version-1-authority"] {
        assert_eq!(accepted_roles(&form(name).1, name), [true; 2], "{name}");
    }
}

#[test]
fn constrained_ca_cannot_present_its_own_certificate() {
    let (own, issuer) = form("constrained-authority");
    for ca in [own, issuer] {
        assert_eq!(accepted_roles(&ca, "constrained-authority"), [false; 2]);
    }
}

/// Returns whether the fixture `name` is accepted as a server certificate, and as a client certificate.
fn accepted_roles(ca: &Path, name: &str) -> [bool; 2] {
    let (file, trust) =
        (form(name).0, Verifier::new(pem::load_ca_file(ca).unwrap(), VerifyMode::Standard));
    let (chain, now) = (&pem::load_certified_key(&file, &file).unwrap().cert, UnixTime::now());
    let server =
        trust.verify_server_cert(&chain[0], &chain[1..], &server_name(LOOPBACK).unwrap(), &[], now);
    [server.is_ok(), trust.verify_client_cert(&chain[0], &chain[1..], now).is_ok()]
}

#[test]
fn missing_host_name_is_only_a_warning_on_a_single_node() {
    for name in ["common-name-overruled", "common-name-wildcard"] {
        let node = NodeTls::load(&fixture_files(name), &single_node_requirements()).expect(name);
        let warning = node.warning.expect(name);
        assert!(warning.cause.contains("subjectAltName=IP:127.0.0.1"), "{warning}");
    }
    let own = form("common-name-overruled").0;
    let for_nodes = NodeFiles { peer_identity: Some((own.clone(), own)), ..fixture_files("usual") };
    assert_refused(NodeTls::load(&for_nodes, &single_node_requirements()), &["not valid for"]);
}

#[test]
fn a_common_name_in_utf_16_is_not_read_as_ascii() {
    let name = "common-name-utf-16";
    let node = NodeTls::load(&fixture_files(name), &CertRequirements::default()).unwrap();
    assert_refused(connect_client(name, "db.example.com:1", &node), &["not valid for"]);
}

#[test]
fn no_byte_of_a_rewritten_certificate_can_be_changed() {
    for name in ["version-1", "common-name", "marked-as-authority"] {
        let (file, ca) = form(name);
        let trust = Verifier::new(pem::load_ca_file(&ca).unwrap(), VerifyMode::Standard);
        let host = server_name(LOOPBACK).unwrap();
        let verify = |der: Vec<u8>| {
            trust.verify_server_cert(&der.into(), &[], &host, &[], UnixTime::now()).is_ok()
        };
        let intact = pem::load_certified_key(&file, &file).unwrap().cert[0].to_vec();
        assert!(verify(intact.clone()));
        for position in 0..intact.len() {
            let mut changed = intact.clone();
            changed[position] ^= 1 << (position % 8);
            assert!(!verify(changed) && !verify(intact[..position].to_vec()), "{name} {position}");
        }
    }
}

#[test]
fn p521_and_sha512_verifiers_reject_a_bad_signature() {
    for name in ["p521", "p521-sha384", "p521-sha512", "p256-sha512", "public-p384-sha512"] {
        let (file, ca) = form(name);
        let trust = Verifier::new(pem::load_ca_file(&ca).unwrap(), VerifyMode::Standard);
        let chain = &pem::load_certified_key(&file, &file).unwrap().cert;
        let (mut changed, host) = (chain[0].to_vec(), server_name(LOOPBACK).unwrap());
        *changed.last_mut().unwrap() ^= 1;
        let verified =
            trust.verify_server_cert(&changed.into(), &chain[1..], &host, &[], UnixTime::now());
        assert_refused(verified, &["BadSignature"]);
    }
}

#[test]
fn common_name_follows_the_usual_host_matching_rules() {
    for (name, good, bad) in [
        ("common-name-wildcard", "a.example.com:1", "a.b.example.com:1"),
        ("within-constraints", "DB.example.com:1", "example.com:1"),
    ] {
        let node = NodeTls::load(&fixture_files(name), &CertRequirements::default()).unwrap();
        connect_client(name, good, &node).unwrap();
        assert_refused(connect_client(name, bad, &node), &["not valid for"]);
    }
}

#[test]
fn nonstandard_peers_are_accepted_only_if_lenient() {
    let strict = load_fixture("usual").unwrap();
    let requirements = CertRequirements { allows_nonstandard_peers: true, ..localhost() };
    let lenient = NodeTls::load(&fixture_files("usual"), &requirements).unwrap();
    for name in ["servers-only", "public-p384-sha512", "version-1", "common-name"] {
        let other = load_fixture(name).unwrap();
        assert!(other.is_nonstandard && !strict.is_nonstandard && !lenient.is_nonstandard);
        assert_refused(connect_peer(&other, &strict), &["tls.lenient_peers"]);
        connect_peer(&other, &lenient).unwrap();
        connect_peer(&lenient, &other).unwrap();
    }
    let nameless = load_fixture("common-name").unwrap();
    assert_refused(connect_peer(&strict, &nameless), &["subjectAltName"]);
    let foreign = client_trusting("usual", Some("self-signed"));
    assert_refused(handshake(&foreign, LOOPBACK, lenient.accept_node()), &["no authority"]);
}

#[test]
fn client_certificates_are_accepted_unless_server_only() {
    let client_ca = Some(form("beyond-constraints").1);
    let files = NodeFiles { client_ca, ..fixture_files("servers-only") };
    assert_refused(NodeTls::load(&files, &localhost()), &["tls.peer_cert_file", "openssl"]);
    let node = NodeTls::load(&files, &single_node_requirements()).unwrap();
    let show =
        |name| handshake(&client_trusting("usual", Some(name)), LOOPBACK, node.accept_client());
    for name in ["version-1", "clients-only", "marked-as-authority", "within-constraints"] {
        show(name).expect(name);
    }
    assert_refused(show("beyond-constraints"), &["name constraints", "db.example.org"]);
    assert_refused(show("servers-only"), &["clientAuth", "openssl"]);
    assert_refused(show("p521"), &["no authority"]);
}

#[test]
fn clients_and_nodes_are_shown_different_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let own = ca.issue_until("node", &["127.0.0.1"], 2098);
    let with_public = |certificate: PathBuf| NodeFiles {
        key: certificate.clone(),
        certificate,
        peer_identity: Some((own.clone(), own.clone())),
        ca: ca.file.clone(),
        client_ca: None,
    };
    let node = NodeTls::load(&with_public(form("servers-only").0), &localhost()).unwrap();
    assert!(!node.is_nonstandard && node.expires_at == 4_039_372_800);
    connect_client("servers-only", LOOPBACK, &node).unwrap();
    handshake(&node.connector, LOOPBACK, node.accept_client()).unwrap();
    connect_peer(&node, &node).unwrap();
    let public = form("servers-only").0;
    let impostor = ClientTls::from_files(&ca.file, Some((&public, &public))).unwrap();
    assert_refused(handshake(&impostor, LOOPBACK, node.accept_node()), &["no authority"]);

    let other_host = with_public(ca.issue("elsewhere", &["redis.example"]));
    assert!(NodeTls::load(&other_host, &localhost()).unwrap().warning.is_some());
    let old = with_public(ca.issue_until("old", &["127.0.0.1"], 2001));
    assert_refused(NodeTls::load(&old, &localhost()), &["old.pem", "expired"]);
}

#[test]
fn server_certificate_in_the_ca_file_is_pinned() {
    let nameless =
        NodeTls::load(&fixture_files("self-signed-nameless"), &single_node_requirements()).unwrap();
    assert!(nameless.warning.is_some());
    connect_client("self-signed-nameless", LOOPBACK, &nameless).unwrap();

    let node = load_fixture("usual").unwrap();
    let pinning = |file: PathBuf| ClientTls::pinning(&file, None).unwrap();
    let visit = |file| handshake(&pinning(file), "tunnel.example:1", node.accept_client());
    visit(form("usual").0).unwrap();
    assert_refused(visit(form("usual").1), &["not valid for"]);
    assert_refused(visit(form("servers-only").0), &["no authority"]);

    let directory = tempfile::tempdir().unwrap();
    let old = Authority::new(directory.path(), "ca").issue_until("old", &[], 2001);
    let listed = pem::load_ca_file(&old).unwrap();
    let (trust, host) =
        (Verifier::new(listed.clone(), VerifyMode::Pinned), "a".try_into().unwrap());
    let verified =
        trust.verify_server_cert(&listed.trusted[0].der, &[], &host, &[], UnixTime::now());
    assert_refused(verified, &["expired"]);
}
