//! A node's settings: parsed from text, then validated against the machine and each other.
//!
//! ```text
//! flags ─▶ environment ─▶ file ─▶ defaults     sources, layers: texts with their origin
//!                  │
//!               Settings                       settings, types: each text as a value
//!                  │
//!               Config                         resources, membership, ports, security: checked together
//! ```

pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod cpu_list;
pub(crate) mod layers;
pub(crate) mod log_filter;
pub(crate) mod machine;
pub(crate) mod membership;
pub(crate) mod ports;
pub(crate) mod resources;
mod security;
pub(crate) mod settings;
pub(crate) mod sources;
pub(crate) mod synonyms;
mod types;

use std::fmt::Write as _;
use std::net::SocketAddr;

use sunstar_cli::failure::Failure;

use self::layers::{ConfigError, Layers, toml_text};
use self::machine::MachineResources;
use self::membership::{InitialCluster, Membership};
use self::settings::{SETTINGS, Settings};
use self::types::PreferredBackend;
use crate::base::ClusterId;
use crate::client::Access;
use crate::io::{
    FoundingConfig, IoBackend, NodeConfig, ReactorBackend, RespAddress, RespConfig, Security,
    StoredMap, read_identity,
};
use crate::placement::ShardMap;
use crate::tls::NodeTls;
use crate::wal::Superblock;

/// A node's validated configuration.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// All settings, including defaults derived from the machine or from other settings.
    pub(crate) settings: Settings,
    /// Whether the node is an initial member of its cluster or joins an existing one.
    pub(crate) membership: Membership,
}

pub(crate) struct ClusterInfo {
    pub(crate) cluster: ClusterId,
    /// The number of groups at the cluster's first start, or 0 if this node joined later.
    pub(crate) group_count: u32,
    pub(crate) shard_map: ShardMap,
}

/// Parses each setting alone, without the defaults that depend on the machine or on other settings.
pub(crate) fn read_settings(layers: &Layers) -> Result<Settings, ConfigError> {
    let mut settings = Settings::default();
    for setting in SETTINGS {
        let read = setting.field.set(&mut settings, &layers.get(setting.name).text);
        read.map_err(|cause| layers.value_error(setting.name, &cause))?;
    }
    Ok(settings)
}

impl Config {
    /// Parses and validates the layers, deriving unset values from the machine.
    ///
    /// # Errors
    /// The first setting that is invalid by itself, or else the first that conflicts with others.
    pub(crate) fn from_layers(
        layers: &Layers,
        machine: &MachineResources,
    ) -> Result<Self, ConfigError> {
        let mut settings = read_settings(layers)?;
        resources::fit_config_to_machine(&mut settings.node, layers, machine)?;
        let membership = Membership::from_settings(&mut settings, layers)?;
        check_heartbeat_interval(&settings.node, layers)?;
        check_lease_length(&settings.node, layers)?;
        ports::check_addresses(&settings, &membership, layers)?;
        security::check_settings(&settings, layers)?;
        Ok(Self { settings, membership })
    }

    /// Renders the configuration as an equivalent TOML file, annotating each value with its origin.
    pub(crate) fn to_toml(&self, layers: &Layers) -> String {
        let (mut out, mut section, mut settings) = (String::new(), "", self.settings.clone());
        for setting in SETTINGS {
            if setting.section() != section {
                section = setting.section();
                let gap = if out.is_empty() { "" } else { "\n" };
                writeln!(out, "{gap}[{section}]").expect("a String takes all");
            }
            let (key, text) = (setting.key(), setting.field.print(&mut settings));
            // An empty string that overrides a default must be printed: an empty cluster name gives a different cluster ID.
            if text.is_empty() && setting.default.is_empty() {
                writeln!(out, "# {key}: not set").expect("fits");
                continue;
            }
            let value = toml_text(setting.field.kind(), &text);
            writeln!(out, "{key} = {value}  # {}", layers.get(setting.name).origin).expect("fits");
        }
        out
    }

    /// Loads and validates the certificates and password. Also returns the credentials with which this node contacts
    /// other nodes before it starts.
    pub(crate) fn load_security(&self) -> Result<(Security, Access), String> {
        security::load_security(&self.settings, &self.membership)
    }

    /// Loads and validates the TLS certificates, without reading the password.
    pub(crate) fn load_tls(&self) -> Result<Option<NodeTls>, String> {
        security::load_tls(&self.settings, &self.membership)
    }

    /// Builds the `NodeConfig` for the `io` crate. A node that joined reads its cluster ID from its data directory.
    pub(crate) fn node_config(&self) -> Result<NodeConfig, Failure> {
        let data_dir = &self.settings.node.data_dir;
        self.node_config_for(match &self.membership {
            Membership::Initial(first) => {
                let InitialCluster { identity_hash, group_count, shard_map, .. } = *first.clone();
                // Use the stored cluster ID if it matches these settings. Otherwise a provisional one will do: the `io`
                // crate later rejects another cluster's data directory, and finds the real ID for an empty one.
                let fits =
                    |found: &Superblock| identity_hash.initial_group_count(found.cluster).is_some();
                let (cluster, group_count) = match read_identity(data_dir).filter(fits) {
                    Some(found) if found.initial_group_count == 0 => (found.cluster, 0),
                    Some(found) => (found.cluster, group_count),
                    None => (identity_hash.derived_cluster_id(group_count), group_count),
                };
                ClusterInfo { cluster, group_count, shard_map }
            }
            Membership::Joining(_) => {
                let kept = StoredMap::read(data_dir).map_err(Failure::general)?;
                let directory = data_dir.display();
                let cause = format!("`{directory}` holds no shard map: the node never joined");
                let StoredMap { cluster, map } = kept.ok_or_else(|| Failure::general(cause))?;
                ClusterInfo { cluster, group_count: 0, shard_map: map }
            }
        })
    }

    /// Builds the `NodeConfig` for the `io` crate, as a member of the given cluster.
    pub(crate) fn node_config_for(&self, info: ClusterInfo) -> Result<NodeConfig, Failure> {
        let ClusterInfo { cluster, group_count, shard_map } = info;
        let Settings { node, resp_config, resp_addr, resp_plain_addr, .. } = &self.settings;
        let data_dir = std::path::absolute(&node.data_dir).map_err(|error| {
            Failure::usage(format!("node.data_dir = `{}`: {error}", node.data_dir.display()))
        })?;
        let own = node.advertised.as_ref().or_else(|| shard_map.node(node.node));
        let host = own.and_then(|it| it.client_address.rsplit_once(':'));
        let listener = |addr: SocketAddr, advertised: Option<&String>| {
            let advertised = match (advertised, host) {
                (Some(advertised), _) => advertised.clone(),
                (None, Some((host, _))) if addr.ip().is_unspecified() => {
                    format!("{host}:{}", addr.port())
                }
                (None, _) => addr.to_string(),
            };
            RespAddress { addr, advertised }
        };
        let listeners = |addrs: &[SocketAddr], advertised: &[String]| {
            addrs.iter().enumerate().map(|(at, &addr)| listener(addr, advertised.get(at))).collect()
        };
        let listens = !resp_addr.is_empty() || !resp_plain_addr.is_empty();
        let resp = listens.then(|| RespConfig {
            listeners: listeners(resp_addr, &self.settings.resp_advertised),
            proxy_listeners: listeners(resp_plain_addr, &self.settings.resp_plain_advertised),
            ..*resp_config
        });
        let first = match &self.membership {
            Membership::Initial(first) => Some(first),
            Membership::Joining(_) => None,
        };
        let bootstrap_settings = first.map(|first| FoundingConfig {
            config_hash: first.identity_hash,
            group_count: (!first.is_group_count_derived).then_some(first.group_count),
            state: self.settings.initial_state,
        });
        let lane_counts = first.map(|first| first.lane_counts.clone());
        let (io_backend, reactor_backend) = self.backends();
        Ok(NodeConfig {
            cluster,
            bootstrap_settings,
            possible_lane_counts: lane_counts.unwrap_or_default(),
            data_dir,
            shard_map,
            initial_groups: group_count,
            resp,
            io_backend,
            reactor_backend,
            ..node.clone()
        })
    }

    /// Whether `reactor.backend` asks for glommio, and `reactor.io_backend` demands another backend.
    pub(crate) fn overrules_glommio(&self) -> bool {
        self.settings.preferred_backend == PreferredBackend::Glommio
            && !matches!(self.settings.node.io_backend, IoBackend::Auto | IoBackend::Glommio)
    }

    const fn backends(&self) -> (IoBackend, ReactorBackend) {
        match (self.settings.node.io_backend, self.settings.preferred_backend) {
            (IoBackend::Auto, PreferredBackend::Glommio) => {
                (IoBackend::PreferGlommio, ReactorBackend::IoUring)
            }
            (chosen, PreferredBackend::IoUringBasic) => (chosen, ReactorBackend::IoUringBasic),
            (chosen, _) => (chosen, ReactorBackend::IoUring),
        }
    }
}

fn check_lease_length(node: &NodeConfig, layers: &Layers) -> Result<(), ConfigError> {
    if node.lease_length <= node.election_timeout {
        return Ok(());
    }
    let cause = format!("at most the election timeout ({} ms)", node.election_timeout.0 / 1_000);
    Err(layers.value_error("raft.lease_ms", &cause))
}

fn check_heartbeat_interval(node: &NodeConfig, layers: &Layers) -> Result<(), ConfigError> {
    if node.heartbeat_interval.0 * 3 <= node.election_timeout.0 {
        return Ok(());
    }
    let election = node.election_timeout.0 / 1_000;
    let cause = format!(
        "at most a third of the election timeout ({election} ms), or one late heartbeat costs an election"
    );
    Err(layers.value_error("raft.heartbeat_interval_ms", &cause))
}

#[cfg(test)]
mod tests;
