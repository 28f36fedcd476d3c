//! What is wrong with a certificate, and the remedy.

use std::io;
use std::path::{Path, PathBuf};

use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error};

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
        Error::InvalidCertificate(cause) => format!("{cause}: {}", remedy(cause)),
        Error::InconsistentKeys(_) => "the private key does not match the certificate".to_owned(),
        Error::NoCertificatesPresented | Error::AlertReceived(Alert::CertificateRequired) => {
            "a client certificate is required, and none was given".to_owned()
        }
        Error::AlertReceived(alert) => format!("the other side refuses the handshake: {alert:?}"),
        Error::InvalidMessage(_) => format!("{error}: does the other side speak TLS?"),
        other => other.to_string(),
    }
}

const fn remedy(cause: &Certificate) -> &'static str {
    match cause {
        Certificate::Expired | Certificate::ExpiredContext { .. } => "renew it",
        Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => "check the clocks",
        Certificate::UnknownIssuer | Certificate::BadSignature => {
            "no authority in the CA file has signed the certificate, or an intermediate one is missing"
        }
        Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => {
            "add the host to its subjectAltName"
        }
        Certificate::InvalidPurpose | Certificate::InvalidPurposeContext { .. } => {
            "a node's extendedKeyUsage needs serverAuth and clientAuth"
        }
        _ => {
            "the certificate must be X.509 v3, with a subjectAltName and basicConstraints=CA:FALSE"
        }
    }
}
