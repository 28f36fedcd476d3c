//! Where the layers come from: the command line, the environment, the file and the data directory.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches};

use super::layers::{ConfigError, Layers};
use super::settings::{SETTINGS, Setting};
use super::types::Kind;
use crate::io::identity_of;

/// All layers of a command that takes settings.
pub(crate) fn gather(file: Option<&Path>, matches: &ArgMatches) -> Result<Layers, ConfigError> {
    let mut layers = Layers::new();
    if let Some(path) = file {
        add_file(&mut layers, path)?;
    }
    add_environment(&mut layers);
    add_flags(matches, &mut layers);
    let data_dir = PathBuf::from(layers.get("node.data_dir").text);
    if let Some(found) = identity_of(&data_dir)
        && found.groups > 0
    {
        layers.add_first_start(&data_dir, found.groups);
    }
    Ok(layers)
}

pub(super) fn add_environment(layers: &mut Layers) {
    for warning in layers.add_environment(std::env::vars()) {
        eprintln!("sunstar: warning: {warning}");
    }
}

pub(crate) fn add_file(layers: &mut Layers, path: &Path) -> Result<(), ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|error| ConfigError::Unreadable {
        path: path.to_owned(),
        cause: error.to_string(),
    })?;
    layers.add_file(path, &text)
}

/// A flag for each setting, and the file that may hold them.
pub(crate) fn flags() -> Vec<Arg> {
    std::iter::once(file()).chain(SETTINGS.iter().map(flag)).collect()
}

/// The file that may hold settings. It may be named before the command, too.
pub(crate) fn file() -> Arg {
    Arg::new(FILE).long(FILE).value_name("FILE").help("Read settings from this TOML file")
}

/// The flag, and the variable that says the same.
const FILE: &str = "config";
const FILE_VARIABLE: &str = "SUNSTAR_CONFIG";

/// The file that is named for the command, last if several times; else the one of the environment.
pub(crate) fn file_of(matches: &ArgMatches) -> Option<PathBuf> {
    let named = named_in(matches).map(PathBuf::from);
    named.or_else(|| std::env::var_os(FILE_VARIABLE).map(PathBuf::from))
}

fn named_in(matches: &ArgMatches) -> Option<&String> {
    let behind = matches.subcommand().and_then(|(_, matches)| named_in(matches));
    // Not every command takes one.
    behind.or_else(|| matches.try_get_one(FILE).ok().flatten())
}

fn flag(setting: &'static Setting) -> Arg {
    let mut help = setting.help.to_owned();
    if !setting.default.is_empty() {
        help = format!("{help} [default: {}]", setting.default);
    }
    let long_help = format!("{help} [env: {}]", setting.variable());
    let arg = Arg::new(setting.flag)
        .long(setting.flag)
        .value_name(setting.placeholder)
        .help(help)
        .long_help(long_help);
    match setting.value.kind() {
        Kind::Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        Kind::Text | Kind::List | Kind::Integer => arg,
    }
}

/// Puts the flags that were given into `layers`.
pub(crate) fn add_flags(matches: &ArgMatches, layers: &mut Layers) {
    for setting in SETTINGS {
        if let Some(text) = matches.get_one::<String>(setting.flag) {
            layers.add_flag(setting, text);
        }
    }
}
