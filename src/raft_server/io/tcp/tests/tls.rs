//! Transports with mutual TLS.

use std::fs;
use std::path::Path;

use sunstar_test_authority::{Authority, form};
use sunstar_tls::ClientTls;
use tempfile::TempDir;

use super::*;
use crate::IoBackend;

const LOOPBACK: &[&str] = &["127.0.0.1"];

fn temp_ca(name: &str) -> (TempDir, Authority) {
    let directory = TempDir::new().expect("a directory");
    let authority = Authority::new(directory.path(), name);
    (directory, authority)
}

async fn tls_endpoint(own: &Path, trusted: &Path) -> Endpoint {
    let (tls, port) =
        (TlsConfig::from_pem_files(own, own, trusted).expect("usable"), ReservedPort::new());
    let address = Address::from(port.address);
    let transport = TcpTransport::bind_tls(address.as_str(), &address, &tls).await.expect("bound");
    Endpoint { transport, address, port }
}

/// Checks in both directions that the dialling endpoint reports a disconnect, and that no frame is delivered.
async fn expect_refusal(a: &mut Endpoint, b: &mut Endpoint) {
    a.send(&b.address, b"refused");
    a.expect_disconnect(&b.address).await;
    b.send(&a.address, b"refused");
    b.expect_disconnect(&a.address).await;
    assert_eq!(future::poll_once(a.receive()).await, None);
}

/// Connects with an unvalidated certificate, sends a greeting as `claimed` and one frame, and closes gracefully.
async fn connect_as(end: &Endpoint, own: Option<&Path>, trusted: &Path, claimed: &Address) {
    let tls = ClientTls::from_files(trusted, own.map(|it| (it, it))).expect("usable");
    let mut tunnel = tls.connect(end.address.as_str()).expect("a name");
    let bytes =
        [&encode_greeting_and_frame(claimed, b"visit")[..], &Packet::goodbye().header].concat();
    tunnel.encrypt(&bytes).expect("queued");
    let (mut stream, mut input) = (end.connect_raw(b"").await, [0; 4096]);
    loop {
        let mut output = Vec::new();
        tunnel.flush(&mut output);
        _ = stream.write_all(&output).await;
        let Ok(count @ 1..) = stream.read(&mut input).await else { return };
        _ = tunnel.decrypt(&input[..count], |_| {});
    }
}

#[test]
fn frames_cross_on_both_back_ends_when_both_hosts_dial_at_once() {
    let (_directory, ca) = temp_ca("ca");
    let (own, mut large) = (ca.issue("own", LOOPBACK), vec![0; 1 << 20]);
    fastrand::Rng::with_seed(1).fill(&mut large);
    for backend in [IoBackend::Auto, IoBackend::Epoll] {
        let test = async {
            let (mut a, mut b) =
                (tls_endpoint(&own, &ca.file).await, tls_endpoint(&own, &ca.file).await);
            a.send(&b.address, b"from a");
            b.send(&a.address, b"from b");
            a.expect_frame(b"from b").await;
            b.expect_frame(b"from a").await;
            wait_until(|| (a.connection_count(), b.connection_count()) == (1, 1)).await;
            // The frames are larger than a socket accepts in one write.
            (0..6).for_each(|_| a.send(&b.address, &large));
            for _ in 0..6 {
                assert!(b.receive().await == Arrival::Frame(large.clone()), "a frame differs");
            }
            exchange_frames(&mut a, &mut b).await;
            drop(a.transport);
            b.expect_disconnect(&a.address).await;
        };
        backend.run(test).unwrap();
    }
}

#[test]
fn a_plain_host_and_a_foreign_authority_are_refused_in_both_directions() {
    let ((directory, ca), (_other, foreign)) = (temp_ca("ca"), temp_ca("foreign"));
    let both = directory.path().join("both.pem");
    fs::write(&both, [fs::read(&ca.file).unwrap(), fs::read(&foreign.file).unwrap()].concat())
        .unwrap();
    run_test(async {
        let mut a = tls_endpoint(&ca.issue("a", LOOPBACK), &ca.file).await;
        expect_refusal(&mut a, &mut Endpoint::new().await).await;
        expect_refusal(&mut a, &mut tls_endpoint(&foreign.issue("b", LOOPBACK), &both).await).await;
    });
}

#[test]
fn a_dialled_host_must_have_the_dialled_name() {
    let (_directory, ca) = temp_ca("ca");
    run_test(async {
        let (mut a, port) =
            (tls_endpoint(&ca.issue("a", LOOPBACK), &ca.file).await, ReservedPort::new());
        let (other, dialled) = (ca.issue("b", &["b.invalid"]), Address::from(port.address));
        let tls = TlsConfig::from_pem_files(&other, &other, &ca.file).unwrap();
        let error = TcpTransport::bind_tls(dialled.as_str(), &dialled, &tls).await.unwrap_err();
        assert!(error.to_string().contains("subjectAltName=IP:127.0.0.1"), "{error}");
        let _b =
            TcpTransport::bind_tls(dialled.as_str(), &"b.invalid:7".into(), &tls).await.unwrap();
        a.send(&dialled, b"refused");
        a.expect_disconnect(&dialled).await;
    });
}

#[test]
fn an_accepted_host_needs_a_valid_certificate_for_the_address_in_its_greeting() {
    let (_directory, ca) = temp_ca("ca");
    let own = ca.issue("own", LOOPBACK);
    let (expired, misnamed) =
        (ca.issue_until("old", LOOPBACK, 2001), ca.issue("other", &["b.invalid"]));
    run_test(async {
        let (mut a, mut b) =
            (tls_endpoint(&own, &ca.file).await, tls_endpoint(&own, &ca.file).await);
        exchange_frames(&mut a, &mut b).await;
        for certificate in [None, Some(&*expired), Some(&*misnamed)] {
            connect_as(&a, certificate, &ca.file, &b.address).await;
            exchange_frames(&mut a, &mut b).await;
        }
        connect_as(&a, Some(&own), &ca.file, &ReservedPort::new().address.into()).await;
        a.expect_frame(b"visit").await;
    });
}

#[test]
fn renewal_reconnects_without_loss_and_rejects_a_dropped_ca() {
    let ((directory, old), (_other, new)) = (temp_ca("old"), temp_ca("new"));
    let [both, trusted] = ["both.pem", "trusted.pem"].map(|name| directory.path().join(name));
    fs::write(&both, [fs::read(&old.file).unwrap(), fs::read(&new.file).unwrap()].concat())
        .unwrap();
    fs::copy(&both, &trusted).unwrap();
    let own = old.issue("a", LOOPBACK);
    run_test(async {
        let mut a = tls_endpoint(&own, &trusted).await;
        let mut kept = tls_endpoint(&new.issue("kept", LOOPBACK), &both).await;
        let mut dropped = tls_endpoint(&old.issue("dropped", LOOPBACK), &both).await;
        exchange_frames(&mut a, &mut kept).await;
        exchange_frames(&mut a, &mut dropped).await;
        fs::copy(&new.file, &trusted).unwrap();
        fs::copy(new.issue("a", LOOPBACK), &own).unwrap();
        wait_until(|| a.connection_count() + dropped.connection_count() == 0).await;
        exchange_frames(&mut a, &mut kept).await;
        expect_refusal(&mut a, &mut dropped).await;
    });
}

#[test]
fn files_that_cannot_be_used_are_named_with_their_flaw() {
    let ((directory, ca), (_other, foreign)) = (temp_ca("ca"), temp_ca("foreign"));
    let (own, expired) = (ca.issue("own", LOOPBACK), ca.issue_until("old", LOOPBACK, 2001));
    let (missing, (server, server_ca)) =
        (directory.path().join("missing.pem"), form("servers-only"));
    for (certificate, key, trusted, expected) in [
        (&missing, &own, &ca.file, "missing.pem`: it cannot be read"),
        (&own, &own, &missing, "missing.pem`: it cannot be read"),
        (&own, &ca.file, &ca.file, "ca.pem`: it holds no unencrypted private key"),
        (&own, &expired, &ca.file, "old.pem`: the private key does not match"),
        (&expired, &expired, &ca.file, "old.pem`: certificate expired"),
        (&own, &own, &foreign.file, "no authority in the CA file has signed"),
        (&server, &server, &server_ca, "both serverAuth and clientAuth"),
    ] {
        let error = TlsConfig::from_pem_files(certificate, key, trusted).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
