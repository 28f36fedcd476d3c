//! The certificates of CA files, and the paths that lead through them.
//!
//! ```text
//! leaf ─▶ sent intermediates ─▶ listed authority ─▶ its listed issuers
//! └────────── found by webpki ─────────────────┘
//!                               └────────────── a lineage ───────────┘
//! ```
//!
//! `webpki` ends a path at the first listed authority, and knows only its name, key and name constraints. So each path
//! is continued by that authority's lineages, and [judged](crate::path) as a whole, at the time of the handshake. One
//! good path is enough. Giving `webpki` only the roots would refuse intermediates that OpenSSL accepts, such as those
//! with critical policies.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use webpki::VerifiedPath;

use crate::certificate::Certificate;
use crate::error::is_of_purpose;
use crate::leaf::Leaf;
use crate::names::canonical;
use crate::path;
use crate::powers::Purpose;

/// Bounds the search for one certificate's lineages, in a file of authorities that all sign each other.
const LINEAGE_STEPS_MAX: usize = 256;

/// The certificates of CA files, or of the system.
#[derive(Debug)]
pub(crate) struct Authorities {
    pub(crate) listed: Vec<Listed>,
}

/// A trusted certificate.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) anchor: TrustAnchor<'static>,
    /// Otherwise it vouches only for itself.
    pub(crate) is_authority: bool,
    /// Each leads from this certificate to one whose issuer is not listed, by indices into [`Authorities::listed`].
    /// Renewed and cross-signed issuers give several. Set by [`Authorities::new`].
    lineages: Vec<Vec<usize>>,
}

impl Listed {
    pub(crate) fn new(der: CertificateDer<'static>) -> Result<Self, Error> {
        let anchor = webpki::anchor_from_trusted_cert(&der).ok().map(|it| it.to_owned());
        let is_authority = Certificate::parse(&der).map(|it| it.is_authority());
        let (anchor, is_authority) =
            anchor.zip(is_authority).ok_or(CertificateError::BadEncoding)?;
        Ok(Self { der, anchor, is_authority, lineages: Vec::new() })
    }

    pub(crate) fn certificate(&self) -> Certificate<'_> {
        Certificate::parse(&self.der).expect("parsed when it was listed")
    }

    fn borrow_anchor(&self) -> TrustAnchor<'_> {
        TrustAnchor {
            subject: self.anchor.subject.as_ref().into(),
            subject_public_key_info: self.anchor.subject_public_key_info.as_ref().into(),
            name_constraints: self.anchor.name_constraints.as_deref().map(Into::into),
        }
    }
}

impl Authorities {
    pub(crate) fn new(mut listed: Vec<Listed>) -> Self {
        let all: Vec<_> = listed.iter().map(Listed::certificate).collect();
        let issuers = issuers_among(&all);
        let found: Vec<_> = (0..all.len()).map(|it| find_lineages(it, &all, &issuers)).collect();
        for (one, lineages) in listed.iter_mut().zip(found) {
            one.lineages = lineages;
        }
        Self { listed }
    }

    /// Finds a path that is good for `purpose` at `now`, and returns its last valid second.
    pub(crate) fn verify(
        &self,
        leaf: &Leaf<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<UnixTime, Error> {
        let authorities = self.listed.iter().filter(|it| it.is_authority);
        let ends: Vec<_> = self.find(leaf).into_iter().chain(authorities).collect();
        let anchors: Vec<_> = ends.iter().map(|it| it.borrow_anchor()).collect();
        let (until, refusals) = (Cell::new(now), RefCell::new(Vec::new()));
        let accept = |found: &VerifiedPath<'_>| {
            // By address, because twins have equal anchors.
            let end = anchors.iter().position(|it| std::ptr::eq(it, found.anchor()));
            let end = ends[end.expect("one of the anchors")];
            let sent: Vec<_> = found.intermediate_certificates().map(webpki::Cert::der).collect();
            let judged = self.judge(leaf, &sent, end, purpose, now);
            judged.map(|it| until.set(it)).map_err(|error| {
                refusals.borrow_mut().push(error);
                webpki::Error::UnknownIssuer
            })
        };
        match leaf.find_path(intermediates, &anchors, purpose, now, &accept) {
            Ok(()) => Ok(until.get()),
            Err(error) => Err(most_telling(refusals.take().into_iter().chain([error]))),
        }
    }

    /// The entry of a leaf that is listed itself. An authority under name constraints has none: it is listed to be
    /// held to them.
    pub(crate) fn pin_of(&self, leaf: &Leaf<'_>) -> Option<&Listed> {
        self.find(leaf).filter(|own| {
            let is_bound = self.lineages(own).flatten().any(|it| it.constraints().is_some());
            !(own.is_authority && is_bound) && own.anchor.name_constraints.is_none()
        })
    }

    /// Judges the path from `leaf` over `sent` to `end`, which may be the leaf itself, with each lineage of `end`.
    pub(crate) fn judge(
        &self,
        leaf: &Leaf<'_>,
        sent: &[CertificateDer<'_>],
        end: &Listed,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<UnixTime, Error> {
        let mut start = vec![leaf.named()];
        for der in sent {
            start.push(Certificate::parse(der).ok_or(CertificateError::BadEncoding)?);
        }
        let repeated = usize::from(sent.is_empty() && *end.der == *leaf.der);
        let mut refusals = Vec::new();
        for lineage in self.lineages(end) {
            match path::check(&[&start, &lineage[repeated..]].concat(), purpose, now) {
                Ok(until) => return Ok(until),
                Err(error) => refusals.push(error),
            }
        }
        Err(most_telling(refusals.into_iter()))
    }

    pub(crate) fn lineages(&self, of: &Listed) -> impl Iterator<Item = Vec<Certificate<'_>>> {
        of.lineages.iter().map(|all| all.iter().map(|&it| self.listed[it].certificate()).collect())
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.listed.iter().map(|it| DistinguishedName::in_sequence(&it.anchor.subject)).collect()
    }

    fn find(&self, leaf: &Leaf<'_>) -> Option<&Listed> {
        self.listed.iter().find(|it| *it.der == *leaf.der)
    }
}

/// The first, unless a path failed only for its purpose: callers then try the other purpose.
fn most_telling(refusals: impl Iterator<Item = Error>) -> Error {
    refusals.min_by_key(|it| !is_of_purpose(it)).unwrap_or(CertificateError::UnknownIssuer.into())
}

/// For each certificate, the indices of those that have signed it. A root has none.
fn issuers_among(all: &[Certificate<'_>]) -> Vec<Vec<usize>> {
    let subjects: Vec<_> = all.iter().map(|it| canonical(it.subject())).collect();
    let issuers_of = |own: &Certificate<'_>| {
        let (issuer, is_self_issued) = (canonical(own.issuer()), own.is_self_issued());
        let mut named: Vec<_> = (0..all.len())
            .filter(|&it| subjects[it] == issuer && !all[it].is_twin_of(own))
            .collect();
        if named.is_empty() || (is_self_issued && own.is_signed_by(own) == Some(true)) {
            return Vec::new();
        }
        // In doubt the name decides, so that no limit is lost, but a root is not bound by its namesakes.
        named.retain(|&it| own.is_signed_by(&all[it]).unwrap_or(!is_self_issued));
        named
    };
    all.iter().map(issuers_of).collect()
}

/// The shortest first. A circle is no lineage, or it would lead around the limits of a root.
fn find_lineages(own: usize, all: &[Certificate<'_>], issuers: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let (mut open, mut whole) = (VecDeque::from([vec![own]]), Vec::new());
    for _ in 0..LINEAGE_STEPS_MAX {
        let Some(lineage) = open.pop_front() else { break };
        let above = &issuers[lineage[lineage.len() - 1]];
        let is_new = |next: &&usize| !lineage.iter().any(|&it| all[it].is_twin_of(&all[**next]));
        open.extend(above.iter().filter(is_new).map(|&next| [&lineage[..], &[next]].concat()));
        if above.is_empty() {
            whole.push(lineage);
        }
    }
    whole
}
