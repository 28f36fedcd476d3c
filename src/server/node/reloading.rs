//! What a running node takes from its settings and certificates when they change.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use clap::ArgMatches;

use super::logging::Refilter;
use crate::client::Access;
use crate::io::{Reload, Security, Unchanged};
use crate::server::config::layers::Layers;
use crate::server::config::machine::Machine;
use crate::server::config::{Config, sources};
use crate::tls::NodeFiles;

/// The inputs from which a reload reads the configuration again.
pub(super) struct ConfigSources {
    pub file: Option<PathBuf>,
    pub flags: ArgMatches,
    /// The CPUs and memory that the node found when it started.
    pub machine: Machine,
}

/// Larger files are refused when they are loaded.
const FILE_MAX: u64 = 8 << 20;

/// The settings of a running node.
pub(super) struct Running {
    sources: ConfigSources,
    refilter: Refilter,
    /// `CONFIG SET loglevel` has replaced the level of the settings.
    has_clients_filter: bool,
    /// At the start: what holds for the settings that do not reload.
    started: Layers,
    /// Of the last reload.
    config: Config,
    /// What the cores were given last.
    security: Security,
    /// The files of the certificates, and that of the password.
    watch: Watch,
    password_watch: Watch,
}

impl Running {
    /// Also returns the first settings for the cores, and what the node presents to others before it runs.
    pub(super) fn start(
        sources: ConfigSources,
        started: Layers,
        config: Config,
        refilter: Refilter,
    ) -> Result<(Self, Security, Access), String> {
        let watch = Watch::new(config.settings.tls_files().as_ref());
        let password_watch = Watch::of(&config.settings.password_file);
        let (security, access) = config.load_security()?;
        warn_of_certificates(&security);
        let has_clients_filter = false;
        let running = Self {
            sources,
            refilter,
            has_clients_filter,
            started,
            config,
            security: security.clone(),
            watch,
            password_watch,
        };
        Ok((running, security, access))
    }

    /// A node judges the others by the form of its own certificate. Were that to change on one node after another, the
    /// cluster would fall apart at the next lost connection.
    fn check_form(&self, config: &Config, newer: &Security) -> Result<(), String> {
        let forms = self.security.tls.as_ref().zip(newer.tls.as_ref());
        let changes = forms.is_some_and(|(old, new)| old.is_unusual != new.is_unusual);
        if changes && !config.membership.is_alone() && !config.settings.tls_lenient_peers {
            return Err("one of the old and the new certificate is for servers only or has no subjectAltName, \
                        so nodes would refuse each other: set tls.lenient_peers on all nodes first"
                .to_owned());
        }
        // Others may have joined a node whose settings name none.
        if let Some((old, new)) = forms
            && old.names_node
            && !(new.names_node || new.is_unusual)
            && let Some(warning) = &new.warning
        {
            return Err(format!(
                "{warning}. If no other node has joined this one, a restart accepts it"
            ));
        }
        Ok(())
    }

    fn unchanged(&self, newer: &Layers, security: &Security) -> Vec<Unchanged> {
        let fixed = self.started.changes(newer).filter(|setting| !setting.reloads).map(|setting| {
            let reason = "it takes effect at the next start: restart the node".to_owned();
            Unchanged { setting: setting.name, reason }
        });
        let overridden = self.started.overridden(newer).map(|(setting, origin)| Unchanged {
            setting,
            reason: format!("the {origin} overrides the file: restart the node without it"),
        });
        // A password that differs is found by core 0, which knows the users.
        let is_password_gone = self.security.policy.first_password.is_some()
            && security.policy.first_password.is_none();
        fixed.chain(overridden).chain(is_password_gone.then(Unchanged::password)).collect()
    }
}

impl Reload for Running {
    fn reload(&mut self) -> Result<(Security, Vec<Unchanged>), String> {
        let ConfigSources { file, flags, machine } = &self.sources;
        let newer = sources::gather(file.as_deref(), flags).map_err(|it| it.to_string())?;
        let config = Config::read(&newer, machine).map_err(|it| it.to_string())?;
        let watch = Watch::new(config.settings.tls_files().as_ref());
        let password_watch = Watch::of(&config.settings.password_file);
        let (security, _) = config.load_security()?;
        self.check_form(&config, &security)?;
        if !self.has_clients_filter {
            (self.refilter)(&config.settings.log_level);
        }
        warn_of_certificates(&security);
        let unchanged = self.unchanged(&newer, &security);
        unchanged.iter().for_each(Unchanged::log);
        (self.config, self.security, self.watch) = (config, security.clone(), watch);
        self.password_watch = password_watch;
        Ok((security, unchanged))
    }

    fn set_log_filter(&mut self, filter: &str) {
        self.has_clients_filter = true;
        (self.refilter)(filter);
        tracing::info!(target: "sunstar::audit", filter, "loglevel has set the filter of the log");
    }

    /// Leaves the configuration file alone: somebody may be preparing it for a later step.
    fn renew(&mut self) -> Option<Security> {
        if self.password_watch.has_settled_change() {
            self.password_watch.accept();
            tracing::warn!(
                "the password file has changed, which changes no password: use `sunstar ctl user set`"
            );
        }
        if !self.watch.has_settled_change() {
            return None;
        }
        let renewed = self.config.load_tls().and_then(|tls| {
            let security = Security { tls, ..self.security.clone() };
            self.check_form(&self.config, &security).map(|()| security)
        });
        match renewed {
            Ok(security) => {
                self.watch.accept();
                tracing::info!("the certificates' files have changed, and are in use now");
                warn_of_certificates(&security);
                self.security = security.clone();
                Some(security)
            }
            Err(error) => {
                if self.watch.refuse() {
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
    for warning in security.tls.iter().flat_map(|tls| &tls.review().warnings) {
        tracing::warn!("{warning}");
    }
    if let Some(warning) = security.tls.as_ref().and_then(|tls| tls.warning.as_ref()) {
        tracing::warn!(
            "backups, imports, the Rust client and other clients that check names will refuse {warning}"
        );
    }
}

/// Notices changes by the files' content. Dates and notifications miss swapped links and network file systems.
struct Watch {
    paths: Vec<PathBuf>,
    /// Of the files that are in use. It is taken before they are loaded, so that no change falls in between.
    served: u64,
    /// At the last look.
    seen: u64,
    /// Of the files that were refused last. They are tried again, because a certificate may not be valid yet.
    refused: Option<u64>,
}

impl Watch {
    fn new(files: Option<&NodeFiles>) -> Self {
        Self::of(files.into_iter().flat_map(NodeFiles::paths))
    }

    fn of<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        let paths: Vec<_> = paths.into_iter().cloned().collect();
        let served = hash_of(&paths);
        Self { paths, served, seen: served, refused: None }
    }

    /// Whether the files differ from those in use, and are as at the last look: half of a CA file may be valid too.
    fn has_settled_change(&mut self) -> bool {
        let before = std::mem::replace(&mut self.seen, hash_of(&self.paths));
        self.seen == before && self.seen != self.served
    }

    const fn accept(&mut self) {
        (self.served, self.refused) = (self.seen, None);
    }

    /// Whether that is news.
    fn refuse(&mut self) -> bool {
        self.refused.replace(self.seen) != Some(self.seen)
    }
}

fn hash_of(paths: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in paths {
        // Reading a pipe would take away its content, or wait for ever.
        let is_plain = path.metadata().is_ok_and(|it| it.is_file() && it.len() <= FILE_MAX);
        is_plain.then(|| fs::read(path).ok()).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_once_it_has_settled_and_until_it_is_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key, ca] = ["crt", "key", "ca"].map(|it| directory.path().join(it));
        let files = NodeFiles { certificate, key, for_nodes: None, ca, client_ca: None };
        let mut watch = Watch::new(Some(&files));
        assert!(!watch.has_settled_change());
        for path in files.paths() {
            fs::write(path, "new").unwrap();
            assert!(!watch.has_settled_change(), "somebody is writing");
        }
        assert!(watch.has_settled_change() && watch.refuse());
        assert!(watch.has_settled_change() && !watch.refuse(), "tried again, logged once");
        watch.accept();
        assert!(!watch.has_settled_change());
    }
}
