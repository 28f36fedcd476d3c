//! Certificate errors, with advice on how to fix them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use der::DateTime;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error, OtherError};

/// The error for a certificate or key file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {cause}", path.display())]
pub struct TlsError {
    /// The path of the unusable file.
    pub path: PathBuf,
    /// The cause and the remedy. Quotes nothing from the file except certificate names and dates.
    pub cause: String,
}

impl TlsError {
    pub(crate) fn new(path: &Path, cause: impl Into<String>) -> Self {
        Self { path: path.to_owned(), cause: cause.into() }
    }

    pub(crate) fn mapper_for_path(path: &Path) -> impl Fn(Error) -> Self {
        move |error| Self::new(path, describe_tls_error(&error))
    }
}

/// Certificate errors that rustls has no variant for. An `openssl` command is appended to each message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertError {
    #[error(
        "the node's certificate has no subjectAltName, and this node's has: set tls.lenient_peers, or make one with"
    )]
    NoAlternativeNames,
    #[error(
        "the node's certificate is for servers only, and this node's is not: set tls.lenient_peers, or make one with"
    )]
    NodeForServersOnly,
    #[error(
        "the client's certificate is for servers only (its or an authority's extendedKeyUsage lacks clientAuth, or \
         its keyUsage or nsCertType is a server's): make one with"
    )]
    ClientForServersOnly,
    #[error(
        "it is for servers only (its or an authority's extendedKeyUsage lacks clientAuth, or its keyUsage or \
         nsCertType is a server's), but tls.client_ca_file asks nodes for client certificates too: \
         keep it for clients, and make one for tls.peer_cert_file with"
    )]
    ClientAuthRequired,
    #[error(
        "the key must be plain RSA (not RSA-PSS) of 2048, 3072 or 4096 bits with an exponent of at least 65537, Ed25519, \
         or an uncompressed point on the named curve P-256, P-384 or P-521: make a new key and certificate with"
    )]
    UnsupportedKey,
    #[error(
        "the certificate is signed with an algorithm that is unsafe, as SHA-1 and MD5 are, or unknown: have it signed \
         with SHA-256, SHA-384 or SHA-512 and an RSA, Ed25519 or NIST key (RSA-PSS needs \
         `-sigopt rsa_pss_saltlen:digest`), as by"
    )]
    BadAlgorithm,
    #[error(
        "an intermediate certificate is not marked as an authority (X.509 v3 with basicConstraints=CA:TRUE, and \
         keyCertSign in any keyUsage): have the authority itself sign, with"
    )]
    IntermediateNotCa,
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

impl From<CertError> for Error {
    fn from(refusal: CertError) -> Self {
        Certificate::Other(OtherError(Arc::new(refusal))).into()
    }
}

/// The error for a CA that may not issue a certificate.
#[derive(Debug, thiserror::Error)]
#[error("the issuer {name:?} {flaw}")]
pub(crate) struct InvalidIssuer {
    pub(crate) name: String,
    pub(crate) flaw: IssuerDefect,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum IssuerDefect {
    #[error(
        "expired at {0}: renew it and add it to the CA file. A root keeps its key with \
         `openssl x509 -in ca.crt -key ca.key -days 3650 -out renewed.crt`"
    )]
    Expired(DateTime),
    #[error("is not valid before {0}: check the clocks")]
    NotValidYet(DateTime),
    #[error(
        "is no authority: it needs basicConstraints=CA:TRUE, and keyCertSign in any keyUsage, as by \
         `openssl req -x509 -addext keyUsage=keyCertSign`"
    )]
    NotCa,
    #[error("has an unknown extension that is marked critical: issue it again without that")]
    CriticalExtension,
    #[error("has invalid dates or an invalid path length: issue it again")]
    Malformed,
    #[error(
        "has a weak key: replace it by one with RSA of 2048 bits or more, or a named curve such as P-256"
    )]
    WeakKey,
    #[error(
        "has signed with an unsafe digest, as SHA-1 and MD5 are: have it sign again with SHA-256"
    )]
    WeakDigest,
    #[error(
        "has more authorities below it than its path length allows (pathlen:{0}): have a higher one sign"
    )]
    PathLength(u64),
    #[error(
        "has name constraints that forbid a name of {0:?}: use names that \
         `openssl x509 -in ca.crt -noout -ext nameConstraints` allows"
    )]
    NameConstraint(String),
}

impl From<InvalidIssuer> for Error {
    fn from(invalid: InvalidIssuer) -> Self {
        Certificate::Other(OtherError(Arc::new(invalid))).into()
    }
}

/// Returns whether verification failed because the certificate is not valid for its role as client or server.
pub(crate) const fn is_wrong_purpose(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(Certificate::InvalidPurpose))
}

/// Converts a `webpki` error. rustls picks its TLS alert from the error, but keeps its own conversion private.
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
        | Found::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            CertError::BadAlgorithm.into()
        }
        Found::EndEntityUsedAsCa => CertError::IntermediateNotCa.into(),
        Found::UnsupportedCriticalExtension => CertError::CriticalExtension.into(),
        other => CertError::Other(other).into(),
    }
}

/// Converts a TLS error to `PermissionDenied` and adds a remedy. Returns other errors unchanged.
pub fn explain(error: io::Error) -> io::Error {
    explain_refusal(&error).unwrap_or(error)
}

/// Like [`explain`], but returns `None` for an error that is not of TLS.
pub fn explain_refusal(error: &io::Error) -> Option<io::Error> {
    error.get_ref()?.downcast_ref().map(handshake_error)
}

pub(crate) fn handshake_error(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("TLS: {}", describe_tls_error(error)))
}

/// Builds the error for a session that failed after a successful handshake.
pub(crate) fn session_error(error: &Error) -> io::Error {
    let cause = match error {
        Error::EncryptError => {
            "the session has failed, or has sent all the records that TLS 1.2 allows".to_owned()
        }
        other => format!("the session has failed: {other}"),
    };
    io::Error::new(io::ErrorKind::ConnectionAborted, format!("TLS: {cause}"))
}

fn describe_tls_error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(cause) => describe_cert_error(cause),
        Error::InconsistentKeys(_) => "the private key does not match the certificate".to_owned(),
        Error::NoCertificatesPresented | Error::AlertReceived(Alert::CertificateRequired) => {
            "a client certificate is required, and none was given".to_owned()
        }
        Error::AlertReceived(alert) => format!("the other side refuses the handshake: {alert:?}"),
        Error::InvalidMessage(_) => format!("{error}: does the other side speak TLS?"),
        other => other.to_string(),
    }
}

fn describe_cert_error(cause: &Certificate) -> String {
    let any = openssl_command("DNS:HOST");
    let remedy = match cause {
        Certificate::Other(OtherError(other)) if other.is::<CertError>() => {
            return format!("{other} {any}");
        }
        Certificate::Other(OtherError(other)) if other.is::<InvalidIssuer>() => return other.to_string(),
        // rustls wraps the `webpki` errors that occur while it parses a certificate.
        Certificate::Other(OtherError(other)) if let Some(found) = other.downcast_ref::<webpki::Error>() => {
            return describe_tls_error(&from_webpki(found.clone()));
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
            let named = openssl_command(&format!("{kind}:{}", expected.to_str()));
            format!("use a host that it names, or add the host to its subjectAltName with {named}")
        }
        Certificate::InvalidPurpose | Certificate::InvalidPurposeContext { .. } => format!(
            "its extendedKeyUsage needs serverAuth for a server and clientAuth for a client, as does that of each \
             authority above it, and any nsCertType must agree: make one for both with {any}"
        ),
        _ => format!("make a new certificate with {any}"),
    };
    format!("{cause}: {remedy}")
}

/// Returns an `openssl` command that creates a certificate valid for a node, a server and a client.
fn openssl_command(name: &str) -> String {
    format!(
        "`openssl req -x509 -newkey ec -pkeyopt group:P-256 -noenc -days 365 -subj /CN=node -CA ca.crt -CAkey ca.key \
         -addext basicConstraints=CA:FALSE -addext subjectAltName={name} -keyout node.key -out node.crt`"
    )
}
