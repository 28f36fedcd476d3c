//! The certificates of CA files, and the paths that lead through them.
//!
//! ```text
//! leaf ─▶ sent intermediates ─▶ listed authority ─▶ its listed issuers
//! └────────── found by webpki ─────────────────┘
//!                               └────────────── a lineage ───────────┘
//! ```
//!
//! `webpki` ends a path at the first listed authority, and knows only its name, key and name constraints. So each path
//! is extended by that authority's *lineages* (its issuer chains within the CA file), and [validated](crate::path) as a
//! whole, at the time of the handshake. One good path is enough. Giving `webpki` only the roots would refuse
//! intermediates that OpenSSL accepts, such as those with critical policies.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use webpki::VerifiedPath;

use crate::certificate::Certificate;
use crate::error::is_wrong_purpose;
use crate::key_usage::Purpose;
use crate::leaf::Leaf;
use crate::names::canonical_name;
use crate::path;

/// Limits the search for one certificate's issuer chains, in case all CAs in a file sign each other.
const CHAIN_SEARCH_STEPS_MAX: usize = 256;

/// The trusted certificates, from CA files or from the system's trust store.
#[derive(Debug)]
pub(crate) struct Authorities {
    pub(crate) trusted: Vec<TrustedCert>,
}

/// A certificate from a CA file or the system's trust store.
#[derive(Clone, Debug)]
pub(crate) struct TrustedCert {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) anchor: TrustAnchor<'static>,
    /// Whether the certificate may sign others. If not, it is trusted only as itself.
    pub(crate) is_authority: bool,
    /// The chains from this certificate up to one whose issuer is not trusted, as indexes into `Authorities::trusted`.
    /// Renewed and cross-signed issuers yield several. Set by [`Authorities::new`].
    issuer_chains: Vec<Vec<usize>>,
}

impl TrustedCert {
    pub(crate) fn new(der: CertificateDer<'static>) -> Result<Self, Error> {
        let anchor = webpki::anchor_from_trusted_cert(&der).ok().map(|it| it.to_owned());
        let is_authority = Certificate::parse(&der).map(|it| it.is_ca());
        let (anchor, is_authority) =
            anchor.zip(is_authority).ok_or(CertificateError::BadEncoding)?;
        Ok(Self { der, anchor, is_authority, issuer_chains: Vec::new() })
    }

    pub(crate) fn certificate(&self) -> Certificate<'_> {
        Certificate::parse(&self.der).expect("parsed when it was listed")
    }

    fn as_trust_anchor(&self) -> TrustAnchor<'_> {
        TrustAnchor {
            subject: self.anchor.subject.as_ref().into(),
            subject_public_key_info: self.anchor.subject_public_key_info.as_ref().into(),
            name_constraints: self.anchor.name_constraints.as_deref().map(Into::into),
        }
    }
}

impl Authorities {
    pub(crate) fn new(mut trusted: Vec<TrustedCert>) -> Self {
        let all: Vec<_> = trusted.iter().map(TrustedCert::certificate).collect();
        let issuers = issuer_indexes(&all);
        let found: Vec<_> = (0..all.len()).map(|it| find_chains(it, &all, &issuers)).collect();
        for (cert, chains) in trusted.iter_mut().zip(found) {
            cert.issuer_chains = chains;
        }
        Self { trusted }
    }

    /// Finds a certification path that is valid for `purpose` at `now`, and returns when it expires.
    pub(crate) fn verify(
        &self,
        leaf: &Leaf<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<UnixTime, Error> {
        let authorities = self.trusted.iter().filter(|it| it.is_authority);
        let ends: Vec<_> = self.find(leaf).into_iter().chain(authorities).collect();
        let anchors: Vec<_> = ends.iter().map(|it| it.as_trust_anchor()).collect();
        let (until, refusals) = (Cell::new(now), RefCell::new(Vec::new()));
        let accept = |found: &VerifiedPath<'_>| {
            // Compare pointers, because a renewed certificate and its predecessor have equal trust anchors.
            let end = anchors.iter().position(|it| std::ptr::eq(it, found.anchor()));
            let end = ends[end.expect("one of the anchors")];
            let sent: Vec<_> = found.intermediate_certificates().map(webpki::Cert::der).collect();
            let result = self.validate_path(leaf, &sent, end, purpose, now);
            result.map(|it| until.set(it)).map_err(|error| {
                refusals.borrow_mut().push(error);
                webpki::Error::UnknownIssuer
            })
        };
        match leaf.find_chain(intermediates, &anchors, purpose, now, &accept) {
            Ok(()) => Ok(until.get()),
            Err(error) => Err(most_relevant_error(refusals.take().into_iter().chain([error]))),
        }
    }

    /// Returns the trusted certificate that matches `leaf` itself (a pinned certificate), if any. A CA under name
    /// constraints is never pinned, because that would bypass the constraints.
    pub(crate) fn find_pinned(&self, leaf: &Leaf<'_>) -> Option<&TrustedCert> {
        self.find(leaf).filter(|own| {
            let is_bound =
                self.issuer_chains(own).flatten().any(|it| it.name_constraints().is_some());
            !(own.is_authority && is_bound) && own.anchor.name_constraints.is_none()
        })
    }

    /// Validates the chain from `leaf` through the peer's intermediates (`sent`) to the trusted certificate `end`,
    /// which may be the leaf itself. Tries each issuer chain of `end`.
    pub(crate) fn validate_path(
        &self,
        leaf: &Leaf<'_>,
        sent: &[CertificateDer<'_>],
        end: &TrustedCert,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<UnixTime, Error> {
        let mut start = vec![leaf.cert_with_synthesized_san()];
        for der in sent {
            start.push(Certificate::parse(der).ok_or(CertificateError::BadEncoding)?);
        }
        let repeated = usize::from(sent.is_empty() && *end.der == *leaf.der);
        let mut refusals = Vec::new();
        for chain in self.issuer_chains(end) {
            match path::validate_chain(&[&start, &chain[repeated..]].concat(), purpose, now) {
                Ok(until) => return Ok(until),
                Err(error) => refusals.push(error),
            }
        }
        Err(most_relevant_error(refusals.into_iter()))
    }

    pub(crate) fn issuer_chains(
        &self,
        cert: &TrustedCert,
    ) -> impl Iterator<Item = Vec<Certificate<'_>>> {
        let chains = cert.issuer_chains.iter();
        chains.map(|chain| chain.iter().map(|&it| self.trusted[it].certificate()).collect())
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.trusted.iter().map(|it| DistinguishedName::in_sequence(&it.anchor.subject)).collect()
    }

    fn find(&self, leaf: &Leaf<'_>) -> Option<&TrustedCert> {
        self.trusted.iter().find(|it| *it.der == *leaf.der)
    }
}

/// Returns the first error, but prefers a client/server usage mismatch, on which callers retry with the other usage.
fn most_relevant_error(refusals: impl Iterator<Item = Error>) -> Error {
    let preferred = refusals.min_by_key(|it| !is_wrong_purpose(it));
    preferred.unwrap_or(CertificateError::UnknownIssuer.into())
}

/// Returns, for each certificate, the indexes of its issuers in `all`. A root has none.
fn issuer_indexes(all: &[Certificate<'_>]) -> Vec<Vec<usize>> {
    let subjects: Vec<_> = all.iter().map(|it| canonical_name(it.subject())).collect();
    let issuers_of = |own: &Certificate<'_>| {
        let (issuer, is_self_issued) = (canonical_name(own.issuer()), own.is_self_issued());
        let mut named: Vec<_> = (0..all.len())
            .filter(|&it| subjects[it] == issuer && !all[it].has_same_identity(own))
            .collect();
        if named.is_empty() || (is_self_issued && own.is_signed_by(own) == Some(true)) {
            return Vec::new();
        }
        // If the signature cannot be checked, keep the issuer so that its constraints apply, unless `own` is self-issued.
        named.retain(|&it| own.is_signed_by(&all[it]).unwrap_or(!is_self_issued));
        named
    };
    all.iter().map(issuers_of).collect()
}

/// Finds a certificate's issuer chains, shortest first. Cycles are dropped, as they would bypass a root's constraints.
fn find_chains(own: usize, all: &[Certificate<'_>], issuers: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let (mut open, mut whole) = (VecDeque::from([vec![own]]), Vec::new());
    for _ in 0..CHAIN_SEARCH_STEPS_MAX {
        let Some(chain) = open.pop_front() else { break };
        let above = &issuers[chain[chain.len() - 1]];
        let is_new =
            |next: &&usize| !chain.iter().any(|&it| all[it].has_same_identity(&all[**next]));
        open.extend(above.iter().filter(is_new).map(|&next| [&chain[..], &[next]].concat()));
        if above.is_empty() {
            whole.push(chain);
        }
    }
    whole
}
