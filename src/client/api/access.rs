//! Authentication and TLS settings of a client.

use std::fmt;

use sunstar_base::ClusterId;

/// A user's name and password. `Debug` does not show the password.
#[derive(Clone)]
pub struct Credentials {
    user: Vec<u8>,
    password: Vec<u8>,
}

/// Credentials, TLS settings and the expected cluster ID. All are unset by default.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Access {
    /// The login credentials. With `None` the client is the default user, and is rejected if that user has a password.
    pub credentials: Option<Credentials>,
    /// The TLS settings. With `None`, connections are not encrypted. Needs the feature `tls`.
    #[cfg(feature = "tls")]
    pub tls: Option<sunstar_tls::ClientTls>,
    /// The ID of the only cluster that the client accepts. Zero accepts the first cluster that answers.
    pub cluster: ClusterId,
}

impl Credentials {
    /// Creates credentials. On a cluster that has only a password, the user is `default`.
    pub fn new(user: impl Into<Vec<u8>>, password: impl Into<Vec<u8>>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// Returns the user name and the password.
    pub fn parts(&self) -> (&[u8], &[u8]) {
        (&self.user, &self.password)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.user.escape_ascii())
    }
}

impl Access {
    /// Sets [`credentials`](Self::credentials).
    #[must_use]
    pub fn with_user(mut self, user: impl Into<Vec<u8>>, password: impl Into<Vec<u8>>) -> Self {
        self.credentials = Some(Credentials::new(user, password));
        self
    }

    /// Sets [`cluster`](Self::cluster).
    #[must_use]
    pub fn with_cluster(self, cluster: ClusterId) -> Self {
        Self { cluster, ..self }
    }

    /// Sets [`tls`](Self::tls).
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(self, tls: sunstar_tls::ClientTls) -> Self {
        Self { tls: Some(tls), ..self }
    }
}
