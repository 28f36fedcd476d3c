//! The certificate verifiers for servers, clients and nodes.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::authorities::Authorities;
use crate::crypto::signature_algorithms;
use crate::error::{CertError, is_wrong_purpose};
use crate::key_usage::Purpose;
use crate::leaf::Leaf;

/// The kind of remote party, which determines how its certificate is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VerifyMode {
    /// Verifies a client, or the server that a client connects to. A server certificate that is itself in the CA file
    /// needs no issuer, and its name is checked only if it has a `subjectAltName`.
    Standard,
    /// Like `Standard`, but a certificate that is in the CA file is valid for any host name.
    Pinned,
    /// A server verified against the system's CAs, without pinning.
    SystemRoots,
    /// Another node, whose certificate must have a `subjectAltName` and also be valid for client authentication.
    PeerNode,
    /// A node whose certificate may be server-only or name its host only in the CN. This is less safe, because a CA may
    /// have issued such certificates to web servers or people that are not meant to be nodes.
    LenientNode,
}

/// Verifies the other side of a handshake.
#[derive(Debug)]
pub(crate) struct Verifier {
    authorities: Arc<Authorities>,
    peer_kind: VerifyMode,
    /// The CA names sent to a client, so that it can choose which certificate to present.
    ca_names: Vec<DistinguishedName>,
}

impl Verifier {
    pub(crate) fn new(authorities: Arc<Authorities>, peer_kind: VerifyMode) -> Arc<Self> {
        Arc::new(Self { ca_names: authorities.subjects(), authorities, peer_kind })
    }

    fn parse_host_cert<'a>(&self, certificate: &'a CertificateDer<'_>) -> Result<Leaf<'a>, Error> {
        let leaf = Leaf::parse_host_cert(certificate)?;
        if self.peer_kind == VerifyMode::PeerNode && !leaf.has_alternative_names {
            return Err(CertError::NoAlternativeNames.into());
        }
        Ok(leaf)
    }
}

/// Implements the signature methods that `ServerCertVerifier` and `ClientCertVerifier` share.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = Leaf::parse_client_cert(certificate)?;
            verify_tls12_signature(message, &leaf.webpki_der, signed, signature_algorithms())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = Leaf::parse_client_cert(certificate)?;
            verify_tls13_signature(message, &leaf.webpki_der, signed, signature_algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            signature_algorithms().supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = self.parse_host_cert(certificate)?;
        let may_pin = matches!(self.peer_kind, VerifyMode::Standard | VerifyMode::Pinned);
        let pin = may_pin.then(|| self.authorities.find_pinned(&leaf)).flatten();
        match pin {
            Some(own) => self.authorities.validate_path(&leaf, &[], own, Purpose::Server, now)?,
            None => self.authorities.verify(&leaf, intermediates, Purpose::Server, now)?,
        };
        if pin.is_none() || (leaf.has_alternative_names && self.peer_kind == VerifyMode::Standard) {
            leaf.verify_name(name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_names
    }

    /// Verifies the chain only. A node's host name is checked later, once the node has identified itself.
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let is_node = matches!(self.peer_kind, VerifyMode::PeerNode | VerifyMode::LenientNode);
        let leaf = if is_node {
            self.parse_host_cert(certificate)
        } else {
            Leaf::parse_client_cert(certificate)
        }?;
        let verify =
            |purpose| self.authorities.verify(&leaf, intermediates, purpose, now).map(drop);
        match verify(Purpose::Client) {
            Err(error) if is_wrong_purpose(&error) => {
                verify(Purpose::Server)?;
                match self.peer_kind {
                    VerifyMode::LenientNode => {}
                    VerifyMode::PeerNode => return Err(CertError::NodeForServersOnly.into()),
                    VerifyMode::Standard | VerifyMode::Pinned | VerifyMode::SystemRoots => {
                        return Err(CertError::ClientForServersOnly.into());
                    }
                }
            }
            verified => verified?,
        }
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
