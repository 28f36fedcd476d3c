//! What is wrong with a certificate, and the remedy.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error, OtherError};

/// A file of certificates or keys cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {cause}", path.display())]
pub struct TlsError {
    /// The file.
    pub path: PathBuf,
    /// Cause and remedy. It never quotes the file.
    pub cause: String,
}

impl TlsError {
    pub(crate) fn new(path: &Path, cause: impl Into<String>) -> Self {
        Self { path: path.to_owned(), cause: cause.into() }
    }

    pub(crate) fn at(path: &Path) -> impl Fn(Error) -> Self {
        move |error| Self::new(path, describe(&error))
    }
}

/// What is wrong with a certificate, where rustls has no name for it. Each text ends before a command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "the node's certificate has no subjectAltName, and this node's has: set tls.lenient_peers, or make one with"
    )]
    NoAlternativeNames,
    #[error(
        "the node's certificate is for servers only, and this node's is not: set tls.lenient_peers, or make one with"
    )]
    NodeForServersOnly,
    #[error(
        "the client's certificate is for servers only (its extendedKeyUsage lacks clientAuth): make one with"
    )]
    ClientForServersOnly,
    #[error(
        "it is for servers only (its extendedKeyUsage lacks clientAuth), but tls.client_ca_file asks nodes for client \
         certificates too: keep it for clients, and make one for tls.peer_cert_file with"
    )]
    CannotForward,
    #[error(
        "the key must be plain RSA (not RSA-PSS) of 2048, 3072 or 4096 bits with an exponent of at least 65537, Ed25519, \
         or an uncompressed point on the named curve P-256, P-384 or P-521: make a new key and certificate with"
    )]
    Key,
    #[error(
        "the certificate is signed with an algorithm that is unsafe, as SHA-1 and MD5 are, or unknown: have it signed \
         with SHA-256, SHA-384 or SHA-512 and an RSA, Ed25519 or NIST key (RSA-PSS needs \
         `-sigopt rsa_pss_saltlen:digest`), as by"
    )]
    Algorithm,
    #[error(
        "an intermediate certificate is not marked as an authority (X.509 v3 with basicConstraints=CA:TRUE, and \
         keyCertSign in any keyUsage): have the authority itself sign, with"
    )]
    Intermediate,
    #[error(
        "the certificate is not for servers or clients: its keyUsage lacks digitalSignature, or it is an authority with \
         nameConstraints. Make one with"
    )]
    NotForHandshakes,
    #[error(
        "a certificate has an unknown extension that is marked critical: make one without it with"
    )]
    CriticalExtension,
    #[error("the certificate is invalid ({0:?}): make a new one with")]
    Other(webpki::Error),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Certificate::Other(OtherError(Arc::new(refusal))).into()
    }
}

/// rustls chooses its alert by the error, and keeps its own translation private.
pub(crate) fn from_webpki(error: webpki::Error) -> Error {
    use webpki::Error as Found;
    match error {
        Found::CertExpired { time, not_after } => {
            Certificate::ExpiredContext { time, not_after }.into()
        }
        Found::CertNotValidYet { time, not_before } => {
            Certificate::NotValidYetContext { time, not_before }.into()
        }
        Found::UnknownIssuer => Certificate::UnknownIssuer.into(),
        Found::InvalidSignatureForPublicKey => Certificate::BadSignature.into(),
        Found::RequiredEkuNotFoundContext(_) => Certificate::InvalidPurpose.into(),
        Found::UnsupportedSignatureAlgorithmContext(_)
        | Found::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Refusal::Algorithm.into(),
        Found::EndEntityUsedAsCa => Refusal::Intermediate.into(),
        Found::UnsupportedCriticalExtension => Refusal::CriticalExtension.into(),
        other => Refusal::Other(other).into(),
    }
}

/// Gives an error of TLS its remedy and the kind `PermissionDenied`. Other errors stay as they are.
pub fn explain(error: io::Error) -> io::Error {
    error.downcast::<Error>().map_or_else(|other| other, |error| refused(&error))
}

pub(crate) fn refused(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("TLS: {}", describe(error)))
}

/// The failure of a session that both sides had accepted.
pub(crate) fn broken(error: &Error) -> io::Error {
    let cause = match error {
        Error::EncryptError => {
            "the session has failed, or has sent all the records that TLS 1.2 allows".to_owned()
        }
        other => format!("the session has failed: {other}"),
    };
    io::Error::new(io::ErrorKind::ConnectionAborted, format!("TLS: {cause}"))
}

fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(cause) => with_remedy(cause),
        Error::InconsistentKeys(_) => "the private key does not match the certificate".to_owned(),
        Error::NoCertificatesPresented | Error::AlertReceived(Alert::CertificateRequired) => {
            "a client certificate is required, and none was given".to_owned()
        }
        Error::AlertReceived(alert) => format!("the other side refuses the handshake: {alert:?}"),
        Error::InvalidMessage(_) => format!("{error}: does the other side speak TLS?"),
        other => other.to_string(),
    }
}

fn with_remedy(cause: &Certificate) -> String {
    let any = command("DNS:HOST");
    let remedy = match cause {
        Certificate::Other(OtherError(other)) if other.is::<Refusal>() => {
            return format!("{other} {any}");
        }
        // From parsing by rustls.
        Certificate::Other(OtherError(other)) if let Some(found) = other.downcast_ref::<webpki::Error>() => {
            return describe(&from_webpki(found.clone()));
        }
        Certificate::Expired | Certificate::ExpiredContext { .. } => "renew it".to_owned(),
        Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => {
            "check the clocks".to_owned()
        }
        Certificate::UnknownIssuer => {
            "no authority in the CA file has signed the certificate, or an intermediate one is missing; \
             a self-signed certificate belongs in the CA file itself, and signs others only with CA:TRUE"
                .to_owned()
        }
        Certificate::BadSignature => format!(
            "no authority in the CA file has signed the certificate, or an RSA key has fewer than 2048 bits: \
             make one with {any}"
        ),
        Certificate::NotValidForNameContext { expected, .. } => {
            let kind = if matches!(expected, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
            let named = command(&format!("{kind}:{}", expected.to_str()));
            format!("use a host that it names, or add the host to its subjectAltName with {named}")
        }
        Certificate::InvalidPurpose | Certificate::InvalidPurposeContext { .. } => format!(
            "its extendedKeyUsage needs serverAuth for a server and clientAuth for a client: make one for both with {any}"
        ),
        _ => format!("make a new certificate with {any}"),
    };
    format!("{cause}: {remedy}")
}

/// Makes a certificate that is good for a node, a server and a client.
fn command(name: &str) -> String {
    format!(
        "`openssl req -x509 -newkey ec -pkeyopt group:P-256 -noenc -days 365 -subj /CN=node -CA ca.crt -CAkey ca.key \
         -addext basicConstraints=CA:FALSE -addext subjectAltName={name} -keyout node.key -out node.crt`"
    )
}
