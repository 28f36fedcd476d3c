//! TLS 1.3 and 1.2 for nodes and clients, by `rustls`.
//!
//! [`NodeTls`] and [`ClientTls`] hold checked certificates. A [`Tunnel`] is one connection's session and does no I/O,
//! so it works with `io_uring`, epoll or any runtime. Sessions are never resumed: a cache would be a lock between
//! cores, and a resumed session would skip the check against certificates that were reloaded since.
//!
//! `webpki` finds certification paths, and `leaf.rs` rewrites the forms that it refuses. `authorities.rs` continues
//! each path through the CA file, and `path.rs` validates it.
//!
//! TLS and plain connections share a port. The shard map has one address per node, so this lets a cluster turn TLS on
//! without changing any address.
//!
//! # Forms of certificates
//! - RSA needs at least 2,048 bits. A private RSA key must have 2,048, 3,072 or 4,096 bits, and an exponent of at least
//!   65537. Keys of the type RSA-PSS and compressed points are refused. In an RSA-PSS signature, the salt must be as long
//!   as the digest.
//! - A leaf may be X.509 v1, or be marked as a CA unless it has name constraints. An intermediate must be v3.
//! - A certificate is *server-only* if its `extendedKeyUsage`, `keyUsage` or `nsCertType`, or its CA, rules out client
//!   use. A CA may have issued such certificates to web servers, so a node accepts one from another node only if its own
//!   is of that kind, or with `tls.lenient_peers`.
//! - A certificate in a CA file counts as a CA only if it has `CA:TRUE` or is a legacy root: self-signed, and either v1
//!   or with `keyCertSign` or `nsCertType=sslCA`.
//! - A pinned certificate must allow server use, and satisfy the constraints of its issuers that are in the file. Its
//!   `subjectAltName` must name the host, except in an import's `--source-cacert`.
//! - A reload rejects a certificate that drops the node's addresses, unless it is server-only or has no `subjectAltName`.
//!   Without `tls.lenient_peers`, a node with peers also rejects a change from one kind to the other.
//!
//! # Rules for each CA of a path
//! - It must be valid now, even if it is a root. Open connections are not closed when it expires.
//! - At most `pathlen` intermediates may follow it, and its `extendedKeyUsage` must allow the leaf's use.
//! - Its name constraints cover each `subjectAltName` and the subject. A CN counts as a host if there is no DNS name. A
//!   wildcard is refused if it covers an excluded host.
//! - No extension may be both unknown and critical. A root's signature on itself is not checked for strength.
//! - Its constraints on directory names, email addresses and URIs are evaluated only if the file also has an intermediate
//!   below it. Otherwise every name of that kind is refused.
//!
//! Connections to object stores use the system's CAs, of which only name constraints are checked.

mod authorities;
mod certificate;
mod client;
mod constraints;
mod crypto;
mod der_elements;
mod diagnostics;
mod error;
mod key_usage;
mod leaf;
mod names;
mod node;
mod path;
mod pem;
mod signatures;
#[cfg(test)]
mod tests;
mod tunnel;
mod verifier;

pub use client::{ClientTls, host_of};
pub use crypto::crypto_provider;
pub use diagnostics::CertDiagnostics;
pub use error::{TlsError, explain, explain_refusal};
pub use node::{CertRequirements, NodeFiles, NodeTls};
pub use tunnel::{HANDSHAKE_BYTE, Stream, Tunnel};
