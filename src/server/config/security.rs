//! Validates the `[tls]` and `[security]` settings, and loads the files that they name.

use std::net::IpAddr;
use std::path::PathBuf;

use super::layers::{ConfigError, Layers};
use super::membership::Membership;
use super::settings::Settings;
use crate::acl::{DEFAULT_USER, Digest};
use crate::client::Access;
use crate::io::{NodeConfig, Security, TlsMode, stores_closed_users};
use crate::tls::{CertRequirements, NodeFiles, NodeTls, host_of};
use sunstar_backup_driver::read_node_key_file;
use sunstar_cli::access::{USER_VARIABLE, access_from_credentials, read_password};

pub(super) fn check_settings(settings: &Settings, layers: &Layers) -> Result<(), ConfigError> {
    // Reject TLS settings without a certificate, or the operator would wrongly believe that traffic is encrypted.
    let others =
        ["tls.key_file", "tls.peer_cert_file", "tls.ca_file", "tls.client_ca_file", "tls.mode"];
    let given = others.into_iter().find(|name| !layers.get(name).text.is_empty());
    match (&settings.tls_cert_file, &settings.tls_ca_file, given) {
        (None, _, Some(name)) => {
            Err(layers.value_error(name, "there is no TLS without tls.cert_file"))
        }
        (Some(_), None, _) => {
            let cause = "also set tls.ca_file, to the authority that signs the nodes";
            Err(layers.value_error("tls.cert_file", cause))
        }
        _ if settings.tls_peer_key_file.is_some() && settings.tls_peer_cert_file.is_none() => {
            Err(layers.value_error("tls.peer_key_file", "also set tls.peer_cert_file"))
        }
        _ => Ok(()),
    }
}

pub(super) fn load_security(
    settings: &Settings,
    membership: &Membership,
) -> Result<(Security, Access), String> {
    let mut security = Security {
        tls: load_tls(settings, membership)?,
        tls_mode: settings.tls_mode.unwrap_or(TlsMode::Require),
        ..settings.security.clone()
    };
    if let Some(path) = &settings.node.backup_key_file {
        // Check the file now, because this node may take its first backup only when another has failed.
        read_node_key_file(path).map_err(|it| format!("storage.backup_key_file: {}", it.text))?;
    }
    let password = settings.read_password()?;
    security.auth_policy.initial_password_hash = password.as_deref().map(Digest::new);
    let user = std::env::var(USER_VARIABLE).ok();
    security.auth_policy.is_other_users_password =
        user.as_ref().is_some_and(|name| name.as_bytes() != DEFAULT_USER);
    check_peer_port(&settings.node, &security)?;
    let mut access = access_from_credentials(user.as_deref(), password);
    access.tls = security.outbound_tls().cloned();
    Ok((security, access))
}

/// Fails if protected mode is on and any host could pose as a node. It could not tell members from strangers.
fn check_peer_port(node: &NodeConfig, security: &Security) -> Result<(), String> {
    let policy = &security.auth_policy;
    if policy.protected_mode
        && policy.initial_password_hash.is_none()
        && security.exposes_peer_port(node.peer_addr)
        && !stores_closed_users(&node.data_dir)
    {
        return Err(format!(
            "--peer-addr {} is open to other hosts: give all nodes the same --password-file or SUNSTAR_PASSWORD, \
             require TLS, or let anybody in with --protected-mode=false",
            node.peer_addr
        ));
    }
    Ok(())
}

pub(super) fn load_tls(
    settings: &Settings,
    membership: &Membership,
) -> Result<Option<NodeTls>, String> {
    let Some(files) = settings.tls_files() else { return Ok(None) };
    let is_named =
        |address: &String| !host_of(address).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let own = membership.advertised_addresses(&settings.node);
    let for_clients = own.iter().take(1).chain(&settings.resp_advertised).cloned();
    let requirements = CertRequirements {
        client_facing_addresses: for_clients.filter(is_named).collect(),
        node_addresses: own.into_iter().filter(is_named).collect(),
        is_single_node: membership.is_single_node(),
        allows_nonstandard_peers: settings.tls_lenient_peers,
    };
    NodeTls::load(&files, &requirements).map(Some).map_err(|error| error.to_string())
}

impl Settings {
    pub(crate) fn read_password(&self) -> Result<Option<Vec<u8>>, String> {
        read_password(self.password_file.as_deref())
    }

    pub(crate) fn tls_files(&self) -> Option<NodeFiles> {
        let pair = |certificate: &Option<PathBuf>, key: &Option<PathBuf>| {
            certificate.clone().zip(key.clone().or_else(|| certificate.clone()))
        };
        let (certificate, key) = pair(&self.tls_cert_file, &self.tls_key_file)?;
        Some(NodeFiles {
            certificate,
            key,
            peer_identity: pair(&self.tls_peer_cert_file, &self.tls_peer_key_file),
            ca: self.tls_ca_file.clone().expect("checked with the configuration"),
            client_ca: self.tls_client_ca_file.clone(),
        })
    }
}
