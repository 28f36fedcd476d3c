//! Predicts which certificates the CAs in a CA file will reject. A node sees other certificates only when their owners
//! connect, so this is the only advance warning that an operator can get.

use std::path::Path;

use rustls::pki_types::UnixTime;

use crate::authorities::{Authorities, TrustedCert};
use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::key_usage::Purpose;
use crate::names::display_name;
use crate::path::check_authorities;

/// Non-fatal findings about a node's certificate and CA files.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CertDiagnostics {
    /// Problems that cause certificates to be rejected, such as an expired CA.
    pub warnings: Vec<TlsError>,
    /// Restrictions that may cause certificates to be rejected, such as path lengths and name constraints.
    pub notes: Vec<TlsError>,
}

impl CertDiagnostics {
    /// Adds diagnostics for the first `count` CAs in `all`, which come from `file` and must sign for `purposes`.
    pub(crate) fn add(
        &mut self,
        file: &Path,
        all: &Authorities,
        count: usize,
        purposes: &[Purpose],
    ) {
        let now = UnixTime::now();
        for listed in all.trusted[..count].iter().filter(|it| it.is_authority) {
            let name = display_name(listed.certificate().subject());
            let (mut good, mut defect) = (Vec::new(), None);
            let equivalents = certs_with_subject_and_key(all, listed);
            for chain in equivalents.flat_map(|it| all.issuer_chains(it)) {
                match check_authorities(&chain, 0, now) {
                    Ok(_) => good.push(chain),
                    Err(invalid) => defect = Some(invalid.to_string()),
                }
            }
            let Some(first) = good.first() else {
                let defect =
                    defect.as_deref().unwrap_or("its issuers sign each other: add their root");
                let text = format!("certificates from {name:?} are refused, because {defect}");
                add_unique(&mut self.warnings, file, text);
                continue;
            };
            for &purpose in purposes {
                if !good.iter().any(|chain| chain.iter().all(|it| it.permits_purpose(purpose))) {
                    add_unique(&mut self.warnings, file, missing_usage_message(&name, purpose));
                }
            }
            for limit in first.iter().flat_map(describe_ca_constraints) {
                let text = format!("certificates from {name:?} are refused beyond {limit}");
                add_unique(&mut self.notes, file, text);
            }
        }
    }
}

/// Returns `cert` and all certificates with its subject and key, since an expired CA is harmless beside its renewal.
fn certs_with_subject_and_key<'a>(
    all: &'a Authorities,
    cert: &TrustedCert,
) -> impl Iterator<Item = &'a TrustedCert> {
    let same_subject = all.trusted.iter().filter(|it| it.anchor.subject == cert.anchor.subject);
    same_subject.filter(|it| it.certificate().has_same_identity(&cert.certificate()))
}

fn missing_usage_message(name: &str, purpose: Purpose) -> String {
    let (side, usage) = match purpose {
        Purpose::Server => ("servers", "serverAuth"),
        Purpose::Client => ("clients", "clientAuth"),
    };
    format!(
        "certificates from {name:?} are refused for {side}, because its extendedKeyUsage or that of an authority \
         above it lacks {usage}: have another authority sign those"
    )
}

fn describe_ca_constraints(authority: &Certificate<'_>) -> impl Iterator<Item = String> + use<> {
    let name = display_name(authority.subject());
    let length = authority.path_length_max().and_then(Result::ok);
    let length = length.map(|max| format!("the path length of {name:?} (pathlen:{max})"));
    let names = authority.name_constraints().map(|_| format!("the name constraints of {name:?}"));
    length.into_iter().chain(names)
}

fn add_unique(messages: &mut Vec<TlsError>, file: &Path, text: String) {
    if !messages.iter().any(|it| it.cause == text && it.path == file) {
        messages.push(TlsError::new(file, text));
    }
}
