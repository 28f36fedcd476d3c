//! The settings that one run of `sunstar dev` adds to its nodes' files, from `--config`, `--smp`, `--memory` and `--io-backend`.

use std::path::Path;

use sunstar_cli::errln;

use super::options::Options;
use crate::server::config::layers::{ConfigError, Layers, RawValue, SettingOrigin};
use crate::server::config::read_settings;
use crate::server::config::settings::{SETTINGS, Setting};
use crate::server::config::sources::add_file;

/// Settings that all three nodes get as flags. So the next run may have others.
#[derive(Default)]
pub(crate) struct Tuning(Vec<(&'static Setting, RawValue)>);

impl Tuning {
    /// Collects the settings, and warns of those in the file that `dev` must choose itself.
    ///
    /// # Errors
    /// If the file cannot be read, or has an unknown key.
    pub(crate) fn collect(options: &Options) -> Result<Self, ConfigError> {
        let mut layers = Layers::new();
        if let Some(path) = &options.config {
            add_file(&mut layers, Path::new(path))?;
        }
        let (mut settings, smp) = (Vec::new(), options.smp.map(|it| it.to_string()));
        for setting in SETTINGS {
            let own_flag = match setting.flag {
                "smp" => smp.as_ref(),
                "memory" => options.memory.as_ref(),
                "io-backend" => options.io_backend.as_ref(),
                _ => None,
            };
            if let Some(text) = own_flag {
                layers.add_command_line_flag(setting, text);
            }
            let value = layers.get(setting.name);
            let is_overridden = match setting.flag {
                "groups" => options.groups.is_some(),
                "lanes" => options.lanes.is_some(),
                _ => false,
            };
            if value.origin == SettingOrigin::Default || is_overridden {
                continue;
            }
            if is_chosen_by_dev(setting) {
                errln!("sunstar: warning: {} is ignored: `dev` chooses it", setting.name);
            } else {
                settings.push((setting, value));
            }
        }
        Ok(Self(settings))
    }

    /// Returns `options` with the cores, groups and lanes of these settings, from which a new cluster's files are made.
    ///
    /// # Errors
    /// If a setting has an invalid value.
    pub(crate) fn shape(&self, options: &Options) -> Result<Options, ConfigError> {
        let mut layers = Layers::new();
        self.add_to(&mut layers);
        let settings = read_settings(&layers)?;
        Ok(Options {
            smp: Some(settings.node.smp as u64).filter(|&it| it > 0),
            groups: options.groups.or(settings.group_count.map(u64::from)),
            lanes: options.lanes.or(settings.lane_count),
            ..options.clone()
        })
    }

    /// Adds the settings to those of a node's file.
    pub(crate) fn add_to(&self, layers: &mut Layers) {
        self.0.iter().for_each(|(setting, value)| layers.add_value(setting, value.clone()));
    }

    /// The settings as flags of `sunstar start`.
    pub(crate) fn flags(&self) -> Vec<String> {
        self.0.iter().map(|(setting, value)| format!("--{}={}", setting.flag, value.text)).collect()
    }
}

/// Whether a setting differs from node to node, would take another node's ports, or would lock `dev` out of its nodes.
fn is_chosen_by_dev(setting: &Setting) -> bool {
    let joins =
        ["cluster.initial_nodes", "cluster.initial_state", "cluster.join", "cluster.join_as"];
    ["node", "security", "tls"].contains(&setting.section())
        || setting.name.ends_with("addr")
        || setting.name == "resp.core_ports"
        || joins.contains(&setting.name)
}
