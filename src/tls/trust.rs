//! Whose certificates are accepted.

use std::borrow::Cow;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::KeyUsage;

use crate::crypto::algorithms;
use crate::error::Refusal;
use crate::leaf::Leaf;
use crate::powers::Powers;

/// The certificates of a CA file, or of the system.
#[derive(Debug)]
pub(crate) struct Authorities {
    /// Those that may sign others.
    pub(crate) roots: RootCertStore,
    /// The others. Each vouches only for itself.
    leaves: Vec<(CertificateDer<'static>, RootCertStore)>,
    /// As they stand in the file.
    pub(crate) listed: Vec<CertificateDer<'static>>,
}

impl Authorities {
    pub(crate) fn new() -> Self {
        Self { roots: RootCertStore::empty(), leaves: Vec::new(), listed: Vec::new() }
    }

    pub(crate) fn trust(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        if Powers::of(&certificate).is_authority {
            return self.roots.add(certificate);
        }
        let mut own = RootCertStore::empty();
        own.add(certificate.clone())?;
        self.leaves.push((certificate, own));
        Ok(())
    }

    /// Where the path of this certificate may end.
    pub(crate) fn roots_for(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Cow<'_, [TrustAnchor<'static>]> {
        match self.leaves.iter().find(|(leaf, _)| leaf == certificate) {
            Some((_, own)) => [&own.roots[..], &self.roots.roots].concat().into(),
            None => Cow::Borrowed(&self.roots.roots),
        }
    }

    fn subjects(&self) -> Vec<DistinguishedName> {
        let own = self.leaves.iter().map(|(_, own)| own);
        [&self.roots].into_iter().chain(own).flat_map(RootCertStore::subjects).collect()
    }
}

/// Who is on the other side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    /// A client, or a client's server. A server's certificate that is listed itself needs no issuer, and no name unless
    /// it has a `subjectAltName`.
    Any,
    /// The same, but a listed certificate is good for any name.
    Pinned,
    /// A node. Its certificate has a `subjectAltName`, and is good for clients too.
    Node,
    /// A node whose certificate may be for servers only, or have its name in CN. An authority may have given those to
    /// web servers and people, without meaning them to be nodes.
    LenientNode,
}

/// Verifies the other side of a handshake.
#[derive(Debug)]
pub(crate) struct Trust {
    authorities: Arc<Authorities>,
    party: Party,
    /// Tells a client which of its certificates to show.
    subjects: Vec<DistinguishedName>,
}

impl Trust {
    pub(crate) fn new(authorities: Arc<Authorities>, party: Party) -> Arc<Self> {
        Arc::new(Self { subjects: authorities.subjects(), authorities, party })
    }

    fn host<'a>(&self, certificate: &'a CertificateDer<'_>) -> Result<Leaf<'a>, Error> {
        let leaf = Leaf::of_host(certificate)?;
        if self.party == Party::Node && !leaf.has_alternative_names {
            return Err(Refusal::NoAlternativeNames.into());
        }
        Ok(leaf)
    }
}

/// Whether verification failed only for the `extendedKeyUsage`, as far as it got.
pub(crate) const fn is_of_purpose(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::InvalidPurpose))
}

/// The part that both of rustls' traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = Leaf::of_client(certificate)?;
            verify_tls12_signature(message, &leaf.standard, signed, algorithms())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = Leaf::of_client(certificate)?;
            verify_tls13_signature(message, &leaf.standard, signed, algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = self.host(certificate)?;
        // An authority with constraints is listed to be held to them.
        let is_pinned = matches!(self.party, Party::Any | Party::Pinned)
            && self.authorities.listed.contains(certificate)
            && !leaf.powers.has_constraints;
        if is_pinned {
            leaf.verify_dates(now)?;
        } else {
            let roots = self.authorities.roots_for(certificate);
            leaf.verify((intermediates, &roots), KeyUsage::server_auth(), now)?;
        }
        if !is_pinned || (leaf.has_alternative_names && self.party == Party::Any) {
            leaf.verify_name(name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Trust {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// A node's name is checked once it has said which node it is.
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let is_node = matches!(self.party, Party::Node | Party::LenientNode);
        let leaf = if is_node { self.host(certificate) } else { Leaf::of_client(certificate) }?;
        let roots = self.authorities.roots_for(certificate);
        let verify = |usage| leaf.verify((intermediates, &roots), usage, now);
        match verify(KeyUsage::client_auth()) {
            Err(error) if is_of_purpose(&error) => {
                verify(KeyUsage::server_auth())?;
                match self.party {
                    Party::LenientNode => {}
                    Party::Node => return Err(Refusal::NodeForServersOnly.into()),
                    Party::Any | Party::Pinned => return Err(Refusal::ClientForServersOnly.into()),
                }
            }
            verified => verified?,
        }
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
