//! The settings under `[tls]` and `[security]`: whether they fit together, and the files that they name.

use std::net::IpAddr;

use super::layers::{ConfigError, Layers};
use super::membership::Membership;
use super::settings::Settings;
use crate::acl::Digest;
use crate::client::Access;
use crate::io::{Security, TlsMode};
use crate::load::access::{USER_VARIABLE, access_as, read_password};
use crate::tls::{NodeFiles, NodeTls, host_of};

pub(super) fn check(settings: &Settings, layers: &Layers) -> Result<(), ConfigError> {
    // Whoever sets one of these believes that connections are encrypted.
    let others = ["tls.key_file", "tls.ca_file", "tls.client_ca_file", "tls.mode"];
    let given = others.into_iter().find(|name| !layers.get(name).text.is_empty());
    match (&settings.tls_cert_file, &settings.tls_ca_file, given) {
        (None, _, Some(name)) => Err(layers.error(name, "there is no TLS without tls.cert_file")),
        (Some(_), None, _) => {
            let cause = "also set tls.ca_file, to the authority that signs the nodes";
            Err(layers.error("tls.cert_file", cause))
        }
        _ => Ok(()),
    }
}

pub(super) fn load(
    settings: &Settings,
    membership: &Membership,
) -> Result<(Security, Access), String> {
    // The certificate has to name every address at which others reach this node.
    let mut addresses = membership.addresses_of(settings.node.node);
    addresses.extend_from_slice(&settings.resp_advertised);
    addresses
        .retain(|address| !host_of(address).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()));
    let tls = settings.tls_files().map(|files| NodeTls::load(&files, &addresses)).transpose();
    let mut security = Security {
        tls: tls.map_err(|error| error.to_string())?,
        tls_mode: settings.tls_mode.unwrap_or(TlsMode::Require),
        ..settings.security.clone()
    };
    let password = settings.password()?;
    security.policy.first_password = password.as_deref().map(Digest::of);
    let mut access = access_as(std::env::var(USER_VARIABLE).ok().as_deref(), password);
    access.tls = security.outgoing().cloned();
    Ok((security, access))
}

impl Settings {
    pub(crate) fn password(&self) -> Result<Option<Vec<u8>>, String> {
        read_password(self.password_file.as_deref())
    }

    fn tls_files(&self) -> Option<NodeFiles> {
        let certificate = self.tls_cert_file.clone()?;
        Some(NodeFiles {
            key: self.tls_key_file.clone().unwrap_or_else(|| certificate.clone()),
            certificate,
            ca: self.tls_ca_file.clone().expect("checked with the configuration"),
            client_ca: self.tls_client_ca_file.clone(),
        })
    }
}
