//! Tests TLS, with and without client certificates.

use sunstar_test_authority::Authority;

use crate::support::ONE_SMP2;
use crate::support::site::{LOCKED, PASSWORD, Site, TLS};

#[test]
fn large_values_pass_and_client_certificates_can_be_required() {
    let site = Site::start(ONE_SMP2, &format!("{LOCKED}{TLS}"));
    let (access, value) = (site.access("default", PASSWORD), vec![b'v'; 1 << 20]);
    let mut client = site.client(&access).unwrap();
    client.put(b"k", &value).unwrap();
    let replies = site.redis(0, &format!("AUTH {PASSWORD}{}", ";GET k".repeat(8)));
    assert_eq!(replies.bytes().filter(|&byte| byte == b'v').count(), 8 << 20);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        use sunstar::client::{Options, tokio::Client};
        let (targets, options) = (site.cluster.targets(), Options::default());
        let connect = async |access| Client::connect_with(&targets, options, &access).await;
        let error = connect(site.access("default", "wrong")).await.unwrap_err();
        assert!(error.to_string().contains("WRONGPASS"));
        let client = connect(access.clone()).await.unwrap();
        assert!(client.get(b"k").await.unwrap().value.unwrap() == value);
    });

    Authority::new(site.cluster.directory(), "clients").issue("client", &[]);
    site.configure(&format!("{TLS}client_ca_file = '$/clients.pem'"));
    site.ctl("reload", "");
    assert!(client.get(b"k").unwrap().value == Some(value), "connections stay");
    assert_eq!(site.redis(0, "PING"), "");
    assert!(site.client(&access).unwrap_err().to_string().contains("certificate is required"));
    assert!(!site.try_ctl("nodes", "").0);
    site.ctl("nodes", "--cert $/client.pem");
    assert!(site.ctl("status", "--cert $/client.pem").contains("shard master"));
}
