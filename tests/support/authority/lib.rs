//! A certificate authority for tests and benchmarks. It panics if a file cannot be written.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};

/// The certificate [fixtures](form) that a node at 127.0.0.1 can serve on every port.
pub const SERVED_FORMS: [&str; 16] = [
    "usual",
    "servers-only",
    "public-p384-sha512",
    "self-signed",
    "marked-as-authority",
    "version-1",
    "common-name",
    "p256-sha512",
    "p521",
    "p521-sha384",
    "p521-sha512",
    "self-signed-leaf",
    "version-1-authority",
    "critical-policies",
    "p256-bare",
    "p384-bare",
];

/// Two files that `forms/make.sh` has made with OpenSSL: a certificate with its key, and its authority.
pub fn form(name: &str) -> (PathBuf, PathBuf) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("forms").join(name);
    (path.with_extension("pem"), path.with_extension("ca.pem"))
}

/// The verdicts of `openssl verify` on certificate chains. `chains/make.sh` describes the lines.
pub const VERDICTS: &str = include_str!("chains/verdicts.txt");

/// Certificates from `chains/make.sh` in PEM, by names with spaces between them. `key` is the key of all leaves.
pub fn chain(names: &str) -> String {
    let find = |name| {
        let mut all = include_str!("chains/certificates.pem").split("# ");
        all.find_map(|it| it.strip_prefix(name)?.strip_prefix('\n')).expect(name)
    };
    names.split_whitespace().map(find).collect()
}

/// An authority with a new key.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The path of the authority's certificate.
    pub file: PathBuf,
}

impl Authority {
    /// Writes its certificate to `directory/name.pem`.
    pub fn new(directory: &Path, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"))
            .expect("valid");
        let file = directory.join(name).with_extension("pem");
        fs::write(&file, issuer.pem()).expect("a writable directory");
        Self { issuer, file }
    }

    /// Writes a certificate for `hosts` and its key to one file, `name.pem`, beside the authority's.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> PathBuf {
        self.issue_until(name, hosts, 2100)
    }

    /// Writes a certificate like `issue`, valid until the beginning of `year`.
    pub fn issue_until(&self, name: &str, hosts: &[&str], year: i32) -> PathBuf {
        let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("host names");
        params.not_after = date_time_ymd(year, 1, 1);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("valid");
        let file = self.file.with_file_name(name).with_extension("pem");
        fs::write(&file, certificate.pem() + &key.serialize_pem()).expect("a writable directory");
        file
    }
}
