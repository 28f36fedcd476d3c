//! The credentials and certificates from the command line, with which connections to nodes are opened.

use std::sync::OnceLock;

use sunstar_client::Access;

/// The credentials and TLS settings. They are global because a process runs one command as one user.
static AUTH_AND_TLS: OnceLock<Access> = OnceLock::new();

/// Sets the user and TLS of all connections that the command makes.
pub fn set_auth_and_tls(access: Access) {
    AUTH_AND_TLS.set(access).expect("it is set before the first connection");
}

/// Returns the credentials and TLS settings set by `set_auth_and_tls`, or the defaults.
pub fn auth_and_tls() -> &'static Access {
    AUTH_AND_TLS.get_or_init(Access::default)
}
