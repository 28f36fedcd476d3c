//! Certificates that are refused, and sessions without sockets.

use std::path::Path;
use std::{fs, io};

use sunstar_test_authority::Authority;

use super::*;

fn load(certificate: &Path, key: &Path, ca: &Authority) -> Result<NodeTls, TlsError> {
    let files = NodeFiles {
        certificate: certificate.into(),
        key: key.into(),
        ca: ca.file.clone(),
        client_ca: None,
    };
    NodeTls::load(&files, &["a.example:1".to_owned(), "[::1]:2".to_owned()])
}

const HOSTS: &[&str] = &["a.example", "::1"];

/// What the server gets of `message`, with the records cut into small pieces.
fn carry(mut client: Tunnel, server: &mut Tunnel, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut received = Vec::new();
    client.encrypt(message);
    let (mut from, mut to) = (&mut client, server);
    for _ in 0..4 {
        let mut records = Vec::new();
        from.flush(&mut records);
        records
            .chunks(777)
            .try_for_each(|piece| to.decrypt(piece, |plain| received.extend(plain)))?;
        (from, to) = (to, from);
    }
    Ok(received)
}

#[test]
fn a_certificate_that_others_would_refuse_is_not_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, other] = ["ca", "other"].map(|name| Authority::new(directory.path(), name));
    let good = ca.issue("good", HOSTS);
    assert_eq!(load(&good, &good, &ca).unwrap().expires_at, 4_102_444_800);
    for (file, cause) in [
        (ca.issue_until("old", HOSTS, 2001), "expired"),
        (ca.issue("elsewhere", &["a.example"]), "not valid for name \"::1\""),
        (other.issue("foreign", HOSTS), "no authority"),
        (ca.file.clone(), "no unencrypted private key"),
        (directory.path().join("absent"), "cannot be read"),
        ("/dev/zero".into(), "more than"),
        ("/dev/null".into(), "no certificate"),
    ] {
        let error = load(&file, &file, &ca).unwrap_err();
        assert!(error.path == file && error.cause.contains(cause), "{error}");
    }
    assert!(
        load(&good, &ca.issue("second", HOSTS), &ca).unwrap_err().cause.contains("does not match")
    );
}

#[test]
fn files_are_read_as_editors_save_them() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let file = ca.issue("node", HOSTS);
    let text = format!("\u{feff}{}", fs::read_to_string(&file).unwrap().replace('\n', " \r\n  "));
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
        fs::write(&file, bytes).unwrap();
        load(&file, &file, &ca).unwrap();
    }
}

#[test]
fn nodes_verify_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let file = ca.issue("node", HOSTS);
    let node = load(&file, &file, &ca).unwrap();
    let (mut server, message) = (node.accept_node(), vec![7; 100_000]);
    assert_eq!(
        carry(node.outgoing.connect("a.example:1").unwrap(), &mut server, &message).unwrap(),
        message
    );
    assert!(server.check_name("[::1]:9").is_ok() && server.check_name("b.example:1").is_err());

    let bare = ClientTls::from_files(&ca.file, None).unwrap();
    let attempt = |address, mut server| carry(bare.connect(address).unwrap(), &mut server, b"x");
    assert_eq!(attempt("a.example:1", node.accept_client()).unwrap(), b"x");
    assert!(
        attempt("a.example:1", node.accept_node()).unwrap_err().to_string().contains("required")
    );
    assert!(
        attempt("b.example:1", node.accept_client()).unwrap_err().to_string().contains("b.example")
    );
}
