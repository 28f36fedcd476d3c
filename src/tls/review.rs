//! Whom the authorities of a CA file will refuse. A node sees the certificates of others only when they connect, so
//! this is all that an operator can be told beforehand.

use std::path::Path;

use rustls::pki_types::UnixTime;

use crate::authorities::{Authorities, Listed};
use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::names::label;
use crate::path::check_authorities;
use crate::powers::Purpose;

/// What a node's files mean for others. None of it keeps the node from running.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Review {
    /// Who is refused, for example all whom an expired authority has signed.
    pub warnings: Vec<TlsError>,
    /// Limits that may refuse somebody, such as path lengths and name constraints.
    pub notes: Vec<TlsError>,
}

impl Review {
    /// Reviews the first `count` of `all`, which come from `file` and have to sign for `purposes`.
    pub(crate) fn add(
        &mut self,
        file: &Path,
        all: &Authorities,
        count: usize,
        purposes: &[Purpose],
    ) {
        let now = UnixTime::now();
        for listed in all.listed[..count].iter().filter(|it| it.is_authority) {
            let name = label(listed.certificate().subject());
            let (mut good, mut flaw) = (Vec::new(), None);
            for lineage in twins(all, listed).flat_map(|it| all.lineages(it)) {
                match check_authorities(&lineage, 0, now) {
                    Ok(_) => good.push(lineage),
                    Err(unfit) => flaw = Some(unfit.to_string()),
                }
            }
            let Some(first) = good.first() else {
                let flaw = flaw.as_deref().unwrap_or("its issuers sign each other: add their root");
                let text = format!("certificates from {name:?} are refused, because {flaw}");
                add_once(&mut self.warnings, file, text);
                continue;
            };
            for &purpose in purposes {
                if !good.iter().any(|lineage| lineage.iter().all(|it| it.may_sign_for(purpose))) {
                    add_once(&mut self.warnings, file, lacking(&name, purpose));
                }
            }
            for limit in first.iter().flat_map(limits) {
                let text = format!("certificates from {name:?} are refused beyond {limit}");
                add_once(&mut self.notes, file, text);
            }
        }
    }
}

/// With itself. An expired authority beside its renewal refuses nobody.
fn twins<'a>(all: &'a Authorities, of: &Listed) -> impl Iterator<Item = &'a Listed> {
    let namesakes = all.listed.iter().filter(|it| it.anchor.subject == of.anchor.subject);
    namesakes.filter(|it| it.certificate().is_twin_of(&of.certificate()))
}

fn lacking(name: &str, purpose: Purpose) -> String {
    let (side, usage) = match purpose {
        Purpose::Server => ("servers", "serverAuth"),
        Purpose::Client => ("clients", "clientAuth"),
    };
    format!(
        "certificates from {name:?} are refused for {side}, because its extendedKeyUsage or that of an authority \
         above it lacks {usage}: have another authority sign those"
    )
}

fn limits(authority: &Certificate<'_>) -> impl Iterator<Item = String> + use<> {
    let name = label(authority.subject());
    let length = authority.path_length_max().and_then(Result::ok);
    let length = length.map(|max| format!("the path length of {name:?} (pathlen:{max})"));
    let names = authority.constraints().map(|_| format!("the name constraints of {name:?}"));
    length.into_iter().chain(names)
}

fn add_once(remarks: &mut Vec<TlsError>, file: &Path, text: String) {
    if !remarks.iter().any(|it| it.cause == text && it.path == file) {
        remarks.push(TlsError::new(file, text));
    }
}
