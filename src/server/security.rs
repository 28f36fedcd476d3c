//! The settings under `[tls]` and `[security]`.

use std::net::IpAddr;
use std::path::PathBuf;

use super::config::Reader;
use super::layers::ConfigError;
use crate::acl::{Digest, Policy};
use crate::client::Access;
use crate::io::{Port, Security, TlsMode};
use crate::load::access::{USER_VARIABLE, access_as, read_password};
use crate::tls::{NodeFiles, NodeTls, host_of};

/// The settings before any file is read, so that an expired certificate stops neither `config print` nor
/// `recover-quorum`.
#[derive(Clone, Debug)]
pub(crate) struct SecurityConfig {
    /// Without certificate and password.
    security: Security,
    files: Option<NodeFiles>,
    password_file: Option<PathBuf>,
    /// Where others reach this node. Its certificate has to name them all.
    addresses: Vec<String>,
}

impl SecurityConfig {
    /// Reads and checks the files. Also returns what the node presents when it asks another one before it runs.
    pub(crate) fn load(&self) -> Result<(Security, Access), String> {
        let tls =
            self.files.as_ref().map(|files| NodeTls::load(files, &self.addresses)).transpose();
        let mut security =
            Security { tls: tls.map_err(|error| error.to_string())?, ..self.security.clone() };
        let password = self.password()?;
        security.policy.first_password = password.as_deref().map(Digest::of);
        let mut access = access_as(std::env::var(USER_VARIABLE).ok().as_deref(), password);
        access.tls = security.outgoing().cloned();
        Ok((security, access))
    }

    pub(super) fn password(&self) -> Result<Option<Vec<u8>>, String> {
        read_password(self.password_file.as_deref())
    }

    pub(super) const fn protected_mode(&self) -> bool {
        self.security.policy.protected_mode
    }
}

impl Reader<'_> {
    pub(super) fn security(
        &self,
        mut addresses: Vec<String>,
    ) -> Result<SecurityConfig, ConfigError> {
        addresses.retain(|address| {
            !host_of(address).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
        });
        let policy = Policy {
            protected_mode: self.switch("security.protected_mode")?,
            first_password: None,
            wrong_passwords_per_second: self.number(
                "security.wrong_passwords_per_second",
                1,
                1_000_000,
            )?,
        };
        let handshakes_max =
            self.number("security.handshakes_max", 1, 65_536)?.try_into().expect("it is small");
        let security = Security {
            policy,
            handshakes_max,
            tls: None,
            tls_mode: self.tls_mode()?,
            plain_ports: self.plain_ports()?,
        };
        Ok(SecurityConfig {
            security,
            files: self.tls_files()?,
            password_file: self.path("security.password_file"),
            addresses,
        })
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        Some(self.text(name)).filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    fn tls_files(&self) -> Result<Option<NodeFiles>, ConfigError> {
        let Some(certificate) = self.path("tls.cert_file") else {
            // Whoever sets one of these believes that connections are encrypted.
            let mut others =
                ["tls.key_file", "tls.ca_file", "tls.client_ca_file", "tls.mode"].into_iter();
            let given = others.find(|name| !self.text(name).is_empty());
            return given.map_or(Ok(None), |name| {
                Err(self.error(name, "there is no TLS without tls.cert_file"))
            });
        };
        let no_ca = || {
            self.error(
                "tls.cert_file",
                "also set tls.ca_file, to the authority that signs the nodes",
            )
        };
        Ok(Some(NodeFiles {
            key: self.path("tls.key_file").unwrap_or_else(|| certificate.clone()),
            certificate,
            ca: self.path("tls.ca_file").ok_or_else(no_ca)?,
            client_ca: self.path("tls.client_ca_file"),
        }))
    }

    fn tls_mode(&self) -> Result<TlsMode, ConfigError> {
        match self.text("tls.mode").to_ascii_lowercase().as_str() {
            "allow" => Ok(TlsMode::Allow),
            "prefer" => Ok(TlsMode::Prefer),
            "require" | "" => Ok(TlsMode::Require),
            _ => Err(self.error("tls.mode", "write allow, prefer or require")),
        }
    }

    fn plain_ports(&self) -> Result<Vec<Port>, ConfigError> {
        let text = self.text("tls.plain_ports").to_ascii_lowercase();
        let port = |name| match name {
            "client" => Ok(Port::Client),
            "resp" => Ok(Port::Resp),
            "admin" => Ok(Port::Admin),
            _ => Err(self.error("tls.plain_ports", "list any of client, resp and admin")),
        };
        text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(port).collect()
    }
}
