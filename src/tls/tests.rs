//! Tests of certificate rejection, and of TLS sessions without sockets.

use std::io::ErrorKind::ConnectionAborted;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::sign::SingleCertAndKey;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, ServerConnection, SupportedCipherSuite,
    SupportedProtocolVersion, Tls12CipherSuite, Tls13CipherSuite, version,
};
use sunstar_test_authority::Authority;

use super::*;

mod chains;
mod forms;

fn load_node_tls(certificate: &Path, key: &Path, ca: &Authority) -> Result<NodeTls, TlsError> {
    let (certificate, key, ca) = (certificate.into(), key.into(), ca.file.clone());
    let files = NodeFiles { certificate, key, peer_identity: None, ca, client_ca: None };
    let node_addresses = vec!["a.example:1".to_owned(), "[::1]:2".to_owned()];
    NodeTls::load(&files, &CertRequirements { node_addresses, ..CertRequirements::default() })
}

const HOSTS: &[&str] = &["a.example", "::1"];

/// Creates a CA in a temporary directory, and a file with a key and a certificate for `HOSTS`.
fn issue_node_cert() -> (tempfile::TempDir, Authority, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let file = ca.issue("node", HOSTS);
    (directory, ca, file)
}

/// Sends `message` from client to server in small fragments, and returns what the server decrypts.
fn send_fragmented(mut client: Tunnel, server: &mut Tunnel, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut received = Vec::new();
    client.encrypt(message)?;
    let (mut from, mut to) = (&mut client, server);
    for _ in 0..4 {
        let mut records = Vec::new();
        from.flush(&mut records);
        for piece in records.chunks(777) {
            to.decrypt(piece, |plain| received.extend(plain))?;
        }
        (from, to) = (to, from);
    }
    Ok(received)
}

#[test]
fn invalid_node_certificates_fail_to_load() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, other] = ["ca", "other"].map(|name| Authority::new(directory.path(), name));
    let good = ca.issue("good", HOSTS);
    assert_eq!(load_node_tls(&good, &good, &ca).unwrap().expires_at, 4_102_444_800);
    for (file, cause) in [
        (ca.issue_until("old", HOSTS, 2001), "expired"),
        (ca.issue("elsewhere", &["a.example"]), "not valid for name \"::1\""),
        (other.issue("foreign", HOSTS), "no authority"),
        (ca.file.clone(), "no unencrypted private key"),
        (directory.path().join("absent"), "cannot be read"),
        ("/dev/zero".into(), "more than"),
        ("/dev/null".into(), "no certificate"),
    ] {
        let error = load_node_tls(&file, &file, &ca).unwrap_err();
        assert!(error.path == file && error.cause.contains(cause), "{error}");
    }
    let error = load_node_tls(&good, &ca.issue("second", HOSTS), &ca).unwrap_err();
    assert!(error.cause.contains("does not match"));
}

#[test]
fn pem_files_with_bom_or_indentation_are_read() {
    let (_directory, ca, file) = issue_node_cert();
    let text = format!("\u{feff}{}", fs::read_to_string(&file).unwrap().replace('\n', " \r\n  "));
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
        fs::write(&file, bytes).unwrap();
        load_node_tls(&file, &file, &ca).unwrap();
    }
}

#[test]
fn nodes_verify_each_other() {
    let (_directory, ca, file) = issue_node_cert();
    let node = load_node_tls(&file, &file, &ca).unwrap();
    let (mut server, message) = (node.accept_node(), vec![7; 100_000]);
    let client = node.connector.connect("a.example:1").unwrap();
    assert_eq!(send_fragmented(client, &mut server, &message).unwrap(), message);
    assert!(server.check_name("[::1]:9").is_ok() && server.check_name("b.example:1").is_err());

    let bare = ClientTls::from_files(&ca.file, None).unwrap();
    let attempt =
        |address, mut server| send_fragmented(bare.connect(address).unwrap(), &mut server, b"x");
    assert_eq!(attempt("a.example:1", node.accept_client()).unwrap(), b"x");
    forms::assert_refused(attempt("a.example:1", node.accept_node()), &["required"]);
    forms::assert_refused(attempt("b.example:1", node.accept_client()), &["b.example"]);
}

/// The number of records that a test session may encrypt with one key.
const RECORDS_MAX: u64 = 1_024;

fn suite_with_record_limit(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common =
        |own: &CipherSuiteCommon| CipherSuiteCommon { confidentiality_limit: RECORDS_MAX, ..*own };
    match suite {
        SupportedCipherSuite::Tls12(own) => {
            let suite = Tls12CipherSuite { common: common(&own.common), ..*own };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(own) => {
            let suite = Tls13CipherSuite { common: common(&own.common), ..*own };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

/// Returns a client and a server session that have each sent one record of application data.
fn connected_tls_pair(version: &'static SupportedProtocolVersion) -> [Tunnel; 2] {
    let (_directory, ca, file) = issue_node_cert();
    let cipher_suites =
        crypto_provider().cipher_suites.iter().copied().map(suite_with_record_limit).collect();
    let provider = Arc::new(CryptoProvider { cipher_suites, ..(*crypto_provider()).clone() });
    let roots = vec![pem::trusted_certs(&ca.file).unwrap().remove(0).anchor];
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(RootCertStore { roots })
        .with_no_client_auth();
    let identity = SingleCertAndKey::from(pem::load_certified_key(&file, &file).unwrap());
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(identity));
    let mut client = ClientTls::from(client).connect("a.example:1").unwrap();
    let mut server = Tunnel::new(ServerConnection::new(Arc::new(server)).unwrap().into());
    for content in [&b""[..], b"", b"x"] {
        assert_eq!(send(&mut client, &mut server, content).unwrap(), content);
        assert_eq!(send(&mut server, &mut client, content).unwrap(), content);
    }
    [client, server]
}

fn send(from: &mut Tunnel, to: &mut Tunnel, content: &[u8]) -> io::Result<Vec<u8>> {
    let (mut records, mut received) = (Vec::new(), Vec::new());
    from.encrypt(content)?;
    from.flush(&mut records);
    to.decrypt(&records, |plain| received.extend(plain))?;
    Ok(received)
}

#[test]
fn a_damaged_record_fails_the_session_in_both_directions() {
    for version in [&version::TLS12, &version::TLS13] {
        for victim in 0..2 {
            let mut both = connected_tls_pair(version);
            both.rotate_left(victim);
            let ([victim, other], mut records, mut received) = (&mut both, Vec::new(), Vec::new());
            for content in [b"sound", b"flaws"] {
                other.encrypt(content).unwrap();
            }
            other.flush(&mut records);
            *records.last_mut().unwrap() ^= 1;
            let decrypted = victim.decrypt(&records, |plain| received.extend_from_slice(plain));
            assert_eq!(decrypted.unwrap_err().kind(), ConnectionAborted);
            assert_eq!(received, b"sound");
            assert_eq!(victim.encrypt(b"answer").unwrap_err().kind(), ConnectionAborted);
            victim.end();
            assert!(send(victim, other, b"").unwrap_err().to_string().contains("BadRecordMac"));
            assert!(other.encrypt(b"more").is_err());
        }
    }
}

#[test]
fn only_tls_12_connections_fail_after_the_maximum_number_of_records() {
    let count = |from: &mut Tunnel, to: &mut Tunnel| {
        (0..3 * RECORDS_MAX).take_while(|_| send(from, to, b"x").is_ok_and(|it| it == b"x")).count()
    };
    let [mut client, mut server] = connected_tls_pair(&version::TLS13);
    assert_eq!([count(&mut client, &mut server), count(&mut server, &mut client)], [3_072; 2]);
    for sender in 0..2 {
        let mut both = connected_tls_pair(&version::TLS12);
        both.rotate_left(sender);
        let [from, to] = &mut both;
        assert_eq!(count(from, to), 1_022, "the handshake and `tunnel_pair` took one each");
        assert!(send(from, to, b"").is_ok() && to.is_ended(), "the other side is told");
    }
}

#[test]
fn no_data_is_sent_after_the_record_limit_drops_some() {
    let [mut client, mut server] = connected_tls_pair(&version::TLS12);
    assert!(server.encrypt(&vec![0; 1_024 << 14]).is_err() && server.encrypt(b"x").is_err());
    assert_eq!(send(&mut server, &mut client, b"").unwrap(), b"");
}

#[test]
fn a_server_takes_no_request_that_it_could_not_answer() {
    let [mut client, mut server] = connected_tls_pair(&version::TLS12);
    let mut answered = 0;
    while send(&mut client, &mut server, b"?").unwrap() == b"?" {
        // Replies are longer than requests, so the server is first to reach the limit of TLS records per key.
        let answer = vec![b'!'; 20_000];
        assert!(send(&mut server, &mut client, &answer).unwrap() == answer);
        answered += 1;
    }
    assert!(server.is_ended() && answered == 510, "{answered}");
}

#[test]
fn blocking_session_failure_is_not_a_handshake_error() {
    let [client, mut server] = connected_tls_pair(&version::TLS13);
    let (own, mut other) = std::os::unix::net::UnixStream::pair().unwrap();
    let (mut stream, mut records) = (client.over(own), Vec::new());
    server.encrypt(b"x").unwrap();
    server.flush(&mut records);
    // Sending the same records a second time is a replay, which must fail.
    let results = [(); 2].map(|()| {
        io::Write::write_all(&mut other, &records).unwrap();
        stream.read(&mut [0; 8]).map_err(|error| error.kind())
    });
    assert_eq!(results, [Ok(1), Err(ConnectionAborted)]);
}
