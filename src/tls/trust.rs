//! Whose certificates are accepted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::authorities::Authorities;
use crate::crypto::algorithms;
use crate::error::{Refusal, is_of_purpose};
use crate::leaf::Leaf;
use crate::powers::Purpose;

/// Who is on the other side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    /// A client, or a client's server. A server's certificate that is listed itself needs no issuer, and no name unless
    /// it has a `subjectAltName`.
    Any,
    /// The same, but a listed certificate is good for any name.
    Pinned,
    /// A server that the system's authorities vouch for. Nothing is pinned.
    Public,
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
        let may_pin = matches!(self.party, Party::Any | Party::Pinned);
        let pin = may_pin.then(|| self.authorities.pin_of(&leaf)).flatten();
        match pin {
            Some(own) => self.authorities.judge(&leaf, &[], own, Purpose::Server, now)?,
            None => self.authorities.verify(&leaf, intermediates, Purpose::Server, now)?,
        };
        if pin.is_none() || (leaf.has_alternative_names && self.party == Party::Any) {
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
        let verify =
            |purpose| self.authorities.verify(&leaf, intermediates, purpose, now).map(drop);
        match verify(Purpose::Client) {
            Err(error) if is_of_purpose(&error) => {
                verify(Purpose::Server)?;
                match self.party {
                    Party::LenientNode => {}
                    Party::Node => return Err(Refusal::NodeForServersOnly.into()),
                    Party::Any | Party::Pinned | Party::Public => {
                        return Err(Refusal::ClientForServersOnly.into());
                    }
                }
            }
            verified => verified?,
        }
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
