//! Reloads a running node's settings and certificates.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use clap::ArgMatches;

use super::logging::LogFilterSetter;
use crate::client::Access;
use crate::io::{Security, SettingsSource, UnappliedSetting};
use crate::server::config::layers::Layers;
use crate::server::config::machine::MachineResources;
use crate::server::config::{Config, sources};
use crate::tls::NodeFiles;

pub(super) struct ConfigSources {
    pub file: Option<PathBuf>,
    pub flags: ArgMatches,
    /// The CPUs and memory that the node found when it started.
    pub machine_resources: MachineResources,
}

/// The largest file that is watched for changes. Larger files are rejected when loaded anyway.
const WATCHED_FILE_BYTES_MAX: u64 = 8 << 20;

pub(super) struct SettingsReloader {
    sources: ConfigSources,
    log_filter_setter: LogFilterSetter,
    /// Whether `CONFIG SET loglevel` has overridden the configured log level.
    has_log_level_override: bool,
    /// The settings at startup, which stay in effect unless they are reloadable.
    startup_layers: Layers,
    /// The configuration as of the last reload.
    config: Config,
    /// The security settings most recently sent to the cores.
    security: Security,
    tls_watch: FileWatch,
    password_watch: FileWatch,
}

impl SettingsReloader {
    /// Loads the initial security settings. Also returns them, and the credentials for contacting other nodes at startup.
    pub(super) fn start(
        sources: ConfigSources,
        startup_layers: Layers,
        config: Config,
        log_filter_setter: LogFilterSetter,
    ) -> Result<(Self, Security, Access), String> {
        let tls_watch = FileWatch::new(config.settings.tls_files().as_ref());
        let password_watch = FileWatch::from_paths(&config.settings.password_file);
        let (security, access) = config.load_security()?;
        warn_of_certificates(&security);
        let running = Self {
            sources,
            log_filter_setter,
            has_log_level_override: false,
            startup_layers,
            config,
            security: security.clone(),
            tls_watch,
            password_watch,
        };
        Ok((running, security, access))
    }

    /// Rejects a switch to or from a nonstandard certificate (server-only, or without `subjectAltName`). Only a node that
    /// has one accepts one from its peers, so a rolling switch would partition the cluster at the next reconnect.
    fn check_cert_kind_unchanged(&self, config: &Config, newer: &Security) -> Result<(), String> {
        let forms = self.security.tls.as_ref().zip(newer.tls.as_ref());
        let changes = forms.is_some_and(|(old, new)| old.is_nonstandard != new.is_nonstandard);
        if changes && !config.membership.is_single_node() && !config.settings.tls_lenient_peers {
            return Err("one of the old and the new certificate is for servers only or has no subjectAltName, \
                        so nodes would refuse each other: set tls.lenient_peers on all nodes first"
                .to_owned());
        }
        // Check the certificate's host names even if this node began as a single-node cluster: others may have joined.
        if let Some((old, new)) = forms
            && old.cert_names_own_addresses
            && !(new.cert_names_own_addresses || new.is_nonstandard)
            && let Some(warning) = &new.warning
        {
            return Err(format!(
                "{warning}. If no other node has joined this one, a restart accepts it"
            ));
        }
        Ok(())
    }

    fn unapplied_changes(&self, newer: &Layers, security: &Security) -> Vec<UnappliedSetting> {
        let changed = self.startup_layers.changed_settings(newer);
        let fixed = changed.filter(|setting| !setting.is_reloadable).map(|setting| {
            let reason = "it takes effect at the next start: restart the node".to_owned();
            UnappliedSetting { setting: setting.name, reason }
        });
        let overridden = self.startup_layers.overridden_settings(newer);
        let overridden = overridden.map(|(setting, origin)| {
            let reason = format!("the {origin} overrides the file: restart the node without it");
            UnappliedSetting { setting, reason }
        });
        // Only a removed password is detected here. Core 0, which holds the user table, detects a changed one.
        let is_password_gone = self.security.auth_policy.initial_password_hash.is_some()
            && security.auth_policy.initial_password_hash.is_none();
        let password = is_password_gone.then(UnappliedSetting::password_ignored_notice);
        fixed.chain(overridden).chain(password).collect()
    }
}

impl SettingsSource for SettingsReloader {
    fn reload(&mut self) -> Result<(Security, Vec<UnappliedSetting>), String> {
        let ConfigSources { file, flags, machine_resources } = &self.sources;
        let newer = sources::collect_layers(file.as_deref(), flags).map_err(|it| it.to_string())?;
        let config = Config::from_layers(&newer, machine_resources).map_err(|it| it.to_string())?;
        let watch = FileWatch::new(config.settings.tls_files().as_ref());
        let password_watch = FileWatch::from_paths(&config.settings.password_file);
        let (security, _) = config.load_security()?;
        self.check_cert_kind_unchanged(&config, &security)?;
        if !self.has_log_level_override {
            (self.log_filter_setter)(&config.settings.log_level);
        }
        warn_of_certificates(&security);
        let unchanged = self.unapplied_changes(&newer, &security);
        unchanged.iter().for_each(UnappliedSetting::log);
        (self.config, self.security, self.tls_watch) = (config, security.clone(), watch);
        self.password_watch = password_watch;
        Ok((security, unchanged))
    }

    fn set_log_filter(&mut self, filter: &str) {
        self.has_log_level_override = true;
        (self.log_filter_setter)(filter);
        tracing::info!(target: "sunstar::audit", filter, "loglevel has set the filter of the log");
    }

    /// Reloads changed certificates, but not the configuration file, which may hold edits meant for later.
    fn renew(&mut self) -> Option<Security> {
        if self.password_watch.has_stable_change() {
            self.password_watch.mark_accepted();
            tracing::warn!(
                "the password file has changed, which changes no password: use `sunstar ctl user set`"
            );
        }
        if !self.tls_watch.has_stable_change() {
            return None;
        }
        let renewed = self.config.load_tls().and_then(|tls| {
            let security = Security { tls, ..self.security.clone() };
            self.check_cert_kind_unchanged(&self.config, &security).map(|()| security)
        });
        match renewed {
            Ok(security) => {
                self.tls_watch.mark_accepted();
                tracing::info!("the certificates' files have changed, and are in use now");
                warn_of_certificates(&security);
                self.security = security.clone();
                Some(security)
            }
            Err(error) => {
                if self.tls_watch.mark_rejected() {
                    tracing::error!(
                        error,
                        "the certificates' files have changed; the old ones stay in use"
                    );
                }
                None
            }
        }
    }
}

fn warn_of_certificates(security: &Security) {
    for warning in security.tls.iter().flat_map(|tls| &tls.diagnostics().warnings) {
        tracing::warn!("{warning}");
    }
    if let Some(warning) = security.tls.as_ref().and_then(|tls| tls.warning.as_ref()) {
        tracing::warn!(
            "backups, imports, the Rust client and other clients that check names will refuse {warning}"
        );
    }
}

/// Detects file changes by content hash. Timestamps and notifications miss swapped symlinks and network mounts.
struct FileWatch {
    paths: Vec<PathBuf>,
    /// The hash of the files in use. It is computed before they are loaded, so that no change is missed.
    loaded_hash: u64,
    /// The hash of the watched files' contents when they were last checked for changes.
    last_seen_hash: u64,
    /// The hash of the files last rejected. They are still retried, because a certificate may not be valid yet.
    rejected_content_hash: Option<u64>,
}

impl FileWatch {
    fn new(files: Option<&NodeFiles>) -> Self {
        Self::from_paths(files.into_iter().flat_map(NodeFiles::paths))
    }

    fn from_paths<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        let paths: Vec<_> = paths.into_iter().cloned().collect();
        let loaded_hash = hash_files(&paths);
        Self { paths, loaded_hash, last_seen_hash: loaded_hash, rejected_content_hash: None }
    }

    /// Returns whether the files have changed and are stable since the last check, as a half-written CA file may parse.
    fn has_stable_change(&mut self) -> bool {
        let before = std::mem::replace(&mut self.last_seen_hash, hash_files(&self.paths));
        self.last_seen_hash == before && self.last_seen_hash != self.loaded_hash
    }

    const fn mark_accepted(&mut self) {
        (self.loaded_hash, self.rejected_content_hash) = (self.last_seen_hash, None);
    }

    /// Records that the current files were rejected. Returns false if they had already been rejected.
    fn mark_rejected(&mut self) -> bool {
        self.rejected_content_hash.replace(self.last_seen_hash) != Some(self.last_seen_hash)
    }
}

fn hash_files(paths: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in paths {
        // Skip special files, because reading a pipe would consume its content or block forever.
        let is_plain =
            path.metadata().is_ok_and(|it| it.is_file() && it.len() <= WATCHED_FILE_BYTES_MAX);
        is_plain.then(|| fs::read(path).ok()).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_change_is_reported_once_stable_and_until_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key, ca] = ["crt", "key", "ca"].map(|it| directory.path().join(it));
        let files = NodeFiles { certificate, key, peer_identity: None, ca, client_ca: None };
        let mut watch = FileWatch::new(Some(&files));
        assert!(!watch.has_stable_change());
        for path in files.paths() {
            fs::write(path, "new").unwrap();
            assert!(!watch.has_stable_change(), "somebody is writing");
        }
        assert!(watch.has_stable_change() && watch.mark_rejected());
        assert!(watch.has_stable_change() && !watch.mark_rejected(), "tried again, logged once");
        watch.mark_accepted();
        assert!(!watch.has_stable_change());
    }
}
