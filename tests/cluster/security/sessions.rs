//! Tests that a TLS session which fails after its handshake closes only its own connection.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore, SupportedCipherSuite, Tls12CipherSuite, version};
use sunstar::client::{Access, ClientTls};
use sunstar::tls::crypto_provider;

use crate::support::ONE;
use crate::support::site::{Site, TLS};

/// The header and the body of an application data record that was not encrypted with the session's key.
const FORGED: [&[u8]; 2] = [&[23, 3, 3, 0, 32], &[0; 32]];

/// Returns a TLS 1.2 client whose keys expire after `confidentiality_limit` records.
fn short_lived(site: &Site, confidentiality_limit: u64) -> ClientTls {
    let shorten = |suite: &SupportedCipherSuite| {
        let SupportedCipherSuite::Tls12(own) = *suite else { return None };
        let common = CipherSuiteCommon { confidentiality_limit, ..own.common };
        Some(SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*own }))))
    };
    let cipher_suites = crypto_provider().cipher_suites.iter().filter_map(shorten).collect();
    let provider = Arc::new(CryptoProvider { cipher_suites, ..(*crypto_provider()).clone() });
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&site.authority.file).unwrap()).unwrap();
    let builder =
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&version::TLS12]);
    builder.unwrap().with_root_certificates(roots).with_no_client_auth().into()
}

/// Sends `request` and a forged record behind it, and waits until the node closes the connection.
fn send_damaged(address: SocketAddr, tls: &ClientTls, request: &[u8]) {
    let mut socket = TcpStream::connect(address).unwrap();
    let (mut tunnel, mut records) = (tls.connect("127.0.0.1:1").unwrap(), Vec::new());
    let mut bytes = [0; 4_096];
    while tunnel.is_handshaking() {
        tunnel.flush(&mut records);
        socket.write_all(&std::mem::take(&mut records)).unwrap();
        let count = socket.read(&mut bytes).unwrap();
        assert_ne!(count, 0, "{address} ends the handshake");
        tunnel.decrypt(&bytes[..count], |_| {}).unwrap();
    }
    tunnel.encrypt(request).unwrap();
    tunnel.flush(&mut records);
    // The admin port reads 4 KiB at a time, so it sees the beginning of a longer request before the damage.
    socket.write_all(&[&records[..], &FORGED.concat()[..]].concat()).unwrap();
    _ = socket.read_to_end(&mut records);
}

#[test]
fn a_damaged_record_ends_its_connection_on_every_port() {
    let site = Site::start(ONE, TLS);
    let (config, own) = (site.cluster.all()[0].config(), site.file("node.pem"));
    let tls = ClientTls::from_files(&site.authority.file, Some((&own, &own))).unwrap();
    let post =
        format!("POST /reload HTTP/1.1\r\ncontent-length: 99999\r\n\r\n{}", " ".repeat(20_000));
    let requests =
        ["", &post, "GET /metrics HTTP/1.1\r\n\r\n", "SET k v\r\nBLPOP q 0\r\n", "*2\r\n$3"];
    for request in requests {
        send_damaged(config.peer, &tls, request.as_bytes());
        for port in [config.admin, config.client, site.resp[0]] {
            send_damaged(port, &tls, request.as_bytes());
            send_damaged(port, &short_lived(&site, u64::MAX), request.as_bytes());
        }
    }
    assert_eq!(site.redis(0, "PING"), "+PONG");
}

#[test]
fn clients_whose_records_run_out_reconnect_and_repeat_nothing() {
    let site = Site::start(ONE, TLS);
    let mut access = Access::default();
    access.tls = Some(short_lived(&site, 8));
    let mut client = site.client(&access).unwrap();
    for count in 1..=30 {
        assert_eq!(client.increment(b"blocking", 1).unwrap().value, count);
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        use sunstar::client::{Options, tokio::Client};
        let targets = site.cluster.targets();
        let client = Client::connect_with(&targets, Options::default(), &access).await.unwrap();
        for count in 1..=30 {
            assert_eq!(client.increment(b"tokio", 1).await.unwrap().value, count);
        }
    });
}
