//! Collects settings from the command line, the environment, the file and the data directory.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches};
use sunstar_cli::{errln, text_file, value_flag};

use super::layers::{ConfigError, Layers};
use super::settings::{SETTINGS, Setting};
use super::types::TomlType;
use crate::io::read_identity;

pub(crate) fn collect_layers(
    file: Option<&Path>,
    matches: &ArgMatches,
) -> Result<Layers, ConfigError> {
    let mut layers = Layers::new();
    if let Some(path) = file {
        add_file(&mut layers, path)?;
    }
    add_environment(&mut layers);
    add_flags(matches, &mut layers);
    let data_dir = PathBuf::from(layers.get("node.data_dir").text);
    if let Some(found) = read_identity(&data_dir)
        && found.initial_group_count > 0
    {
        layers.add_stored_group_count(&data_dir, found.initial_group_count);
    }
    Ok(layers)
}

pub(super) fn add_environment(layers: &mut Layers) {
    for warning in layers.add_environment(std::env::vars()) {
        errln!("sunstar: warning: {warning}");
    }
}

pub(crate) fn add_file(layers: &mut Layers, path: &Path) -> Result<(), ConfigError> {
    let text = text_file::read(path).map_err(|error| ConfigError::Unreadable {
        path: path.to_owned(),
        cause: error.to_string(),
    })?;
    layers.add_file(path, &text)
}

/// Returns a flag for each setting, plus `--config`.
pub(crate) fn setting_flags() -> Vec<Arg> {
    std::iter::once(config_flag()).chain(SETTINGS.iter().map(setting_flag)).collect()
}

/// Returns the `--config` flag, which may also precede the subcommand.
pub(crate) fn config_flag() -> Arg {
    value_flag(CONFIG_FLAG, "FILE", "Read settings from this TOML file")
}

const CONFIG_FLAG: &str = "config";
const CONFIG_VARIABLE: &str = "SUNSTAR_CONFIG";

/// Returns the path given by the last `--config` flag, or else by `SUNSTAR_CONFIG`.
pub(crate) fn config_path(matches: &ArgMatches) -> Option<PathBuf> {
    let named = last_config_flag(matches).map(PathBuf::from);
    named.or_else(|| std::env::var_os(CONFIG_VARIABLE).map(PathBuf::from))
}

fn last_config_flag(matches: &ArgMatches) -> Option<&String> {
    let behind = matches.subcommand().and_then(|(_, matches)| last_config_flag(matches));
    // Use the fallible lookup, because not every subcommand defines `--config`.
    behind.or_else(|| matches.try_get_one(CONFIG_FLAG).ok().flatten())
}

fn setting_flag(setting: &'static Setting) -> Arg {
    let mut help = setting.help.to_owned();
    if !setting.default.is_empty() {
        help = format!("{help} [default: {}]", setting.default);
    }
    let long_help = format!("{help} [env: {}]", setting.env_variable());
    let flag = Arg::new(setting.flag).long(setting.flag).value_name(setting.help_value_name);
    let arg = flag.help(help).long_help(long_help);
    match setting.field.kind() {
        TomlType::Boolean => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        TomlType::Text | TomlType::List | TomlType::Integer => arg,
    }
}

pub(crate) fn add_flags(matches: &ArgMatches, layers: &mut Layers) {
    for setting in SETTINGS {
        if let Some(text) = matches.get_one::<String>(setting.flag) {
            layers.add_command_line_flag(setting, text);
        }
    }
}
