//! What a client presents to be let in.

use std::fmt;

use sunstar_base::ClusterId;

/// A user's name and password. `Debug` does not show the password.
#[derive(Clone)]
pub struct Credentials {
    user: Vec<u8>,
    password: Vec<u8>,
}

/// Credentials, TLS, and the cluster that is meant. The default has none of them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Access {
    /// Without them the client is the default user, and is refused if that has a password.
    pub credentials: Option<Credentials>,
    /// Without it connections are not encrypted. Needs the feature `tls`.
    #[cfg(feature = "tls")]
    pub tls: Option<sunstar_tls::ClientTls>,
    /// The only cluster that the client uses. With zero, that is the first one that answers.
    pub cluster: ClusterId,
}

impl Credentials {
    /// The user of a cluster that only has a password is called `default`.
    pub fn new(user: impl Into<Vec<u8>>, password: impl Into<Vec<u8>>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// The name and the password.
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
