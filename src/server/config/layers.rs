//! Configuration precedence: flags override the environment, which overrides the file, which overrides defaults.
//!
//! Every layer supplies strings. They are parsed in one place (`Config::from_layers`), so that an error can name the
//! setting, the string and its origin.

use std::fmt;
use std::path::{Path, PathBuf};

use sunstar_cli::failure::Failure;
use sunstar_cli::suggestions::closest_name;
use toml::{Table, Value};

use super::settings::{SETTINGS, Setting, setting_index};
use super::synonyms::find_setting;
use super::types::TomlType;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SettingOrigin {
    Default,
    /// The value was recorded in the given data directory at the node's first start.
    DataDirectory(PathBuf),
    File(PathBuf),
    Environment(String),
    Flag(&'static str),
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => write!(f, "default"),
            Self::DataDirectory(path) => write!(f, "first start of {}", path.display()),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawValue {
    /// The value in command-line syntax.
    pub(crate) text: String,
    pub(crate) origin: SettingOrigin,
}

/// The unparsed value of every setting, merged from flags, environment and file.
#[derive(Clone, Debug)]
pub(crate) struct Layers {
    /// The highest-precedence value so far, indexed like `SETTINGS`. Only the `add_*` methods write it.
    values: Vec<Option<RawValue>>,
    /// The configuration file's values, even if overridden, indexed like `SETTINGS`.
    file_values: Vec<Option<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file cannot be read.
    #[error("configuration file {path}: {cause}: name a readable file with --config")]
    Unreadable { path: PathBuf, cause: String },
    /// The file is not TOML.
    #[error("configuration file {path} is not valid TOML:\n{cause}")]
    Syntax {
        path: PathBuf,
        /// The TOML parser's message, with line and column.
        cause: String,
    },
    #[error("configuration file {path}: unknown key `{key}`{hint}")]
    UnknownKey {
        path: PathBuf,
        /// The unknown key, as `section.key`.
        key: String,
        /// Suggests the closest known key, or the command that lists all keys.
        hint: String,
    },
    #[error("{setting} = `{text}` ({origin}): {cause}")]
    InvalidValue {
        /// The setting's name, as `section.key`.
        setting: String,
        text: String,
        /// The flag, variable or file that supplied the value.
        origin: String,
        /// Why the value is invalid, and how to fix it.
        cause: String,
    },
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error)
    }
}

impl Layers {
    /// Creates layers in which every setting has its default.
    pub(crate) fn new() -> Self {
        Self { values: vec![None; SETTINGS.len()], file_values: vec![None; SETTINGS.len()] }
    }

    /// Uses the group count stored in the data directory at `path` unless one is configured, so call this last. The
    /// default would be wrong here: it depends on the number of cores, which may have changed.
    pub(crate) fn add_stored_group_count(&mut self, path: &Path, groups: u32) {
        let found = setting_index("cluster.groups").expect("a setting of the table");
        let origin = SettingOrigin::DataDirectory(path.to_owned());
        self.values[found].get_or_insert(RawValue { text: groups.to_string(), origin });
    }

    /// Adds the configuration file at `path`, whose content is `text`. Call this first, as it has the lowest precedence.
    ///
    /// # Errors
    /// If the file is not TOML, or has an unknown key or a value of an unsupported type.
    pub(crate) fn add_file(&mut self, path: &Path, text: &str) -> Result<(), ConfigError> {
        let table: Table = text.parse().map_err(|error: toml::de::Error| ConfigError::Syntax {
            path: path.to_owned(),
            cause: error.to_string().trim_end().to_owned(),
        })?;
        for (section, value) in &table {
            let Value::Table(keys) = value else {
                return Err(unknown_key_error(path, section));
            };
            for (key, value) in keys {
                let name = format!("{section}.{key}");
                let found = setting_index(&name).ok_or_else(|| unknown_key_error(path, &name))?;
                let text = to_flag_text(value).ok_or_else(|| ConfigError::InvalidValue {
                    setting: name,
                    text: value.to_string(),
                    origin: SettingOrigin::File(path.to_owned()).to_string(),
                    cause: "write a text, a whole number, true or false, or a list of texts"
                        .to_owned(),
                })?;
                self.file_values[found] = Some(text.clone());
                self.values[found] =
                    Some(RawValue { text, origin: SettingOrigin::File(path.to_owned()) });
            }
        }
        Ok(())
    }

    /// Adds environment variables. Returns warnings about `SUNSTAR_*` variables that match no setting.
    pub(crate) fn add_environment(
        &mut self,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, text) in variables {
            match SETTINGS.iter().position(|setting| setting.env_variable() == name) {
                Some(found) => {
                    self.values[found] =
                        Some(RawValue { text, origin: SettingOrigin::Environment(name) });
                }
                None => warnings.extend(unknown_variable_warning(&name, &text)),
            }
        }
        warnings
    }

    /// Adds a command-line flag. Flags have the highest precedence, so add them after the file and the environment.
    pub(crate) fn add_command_line_flag(&mut self, setting: &'static Setting, text: &str) {
        let origin = SettingOrigin::Flag(setting.flag);
        self.add_value(setting, RawValue { text: text.to_owned(), origin });
    }

    /// Replaces a setting's value, whatever its origin was.
    pub(crate) fn add_value(&mut self, setting: &Setting, value: RawValue) {
        self.values[setting_index(setting.name).expect("a setting of the table")] = Some(value);
    }

    /// Returns the value supplied for the setting `name`, or else its default, which may be empty.
    pub(crate) fn get(&self, name: &str) -> RawValue {
        let found = setting_index(name).expect("a setting of the table");
        let (text, origin) = (SETTINGS[found].default, SettingOrigin::Default);
        self.values[found].clone().unwrap_or_else(|| RawValue { text: text.to_owned(), origin })
    }

    /// Builds an error saying that the value of the setting `name` is invalid.
    pub(super) fn value_error(&self, name: &str, cause: &str) -> ConfigError {
        let RawValue { text, origin } = self.get(name);
        let (setting, cause) = (name.to_owned(), cause.to_owned());
        ConfigError::InvalidValue { setting, text, origin: origin.to_string(), cause }
    }

    /// Returns whether a flag, a variable or the file sets the setting `name`.
    pub(super) fn is_explicitly_set(&self, name: &str) -> bool {
        !matches!(self.get(name).origin, SettingOrigin::Default | SettingOrigin::DataDirectory(_))
    }

    /// Returns the explicitly set settings whose values differ in `newer`.
    pub(crate) fn changed_settings(&self, newer: &Self) -> impl Iterator<Item = &'static Setting> {
        SETTINGS.iter().filter(move |&&Setting { name, .. }| {
            (self.is_explicitly_set(name) || newer.is_explicitly_set(name))
                && self.get(name).text != newer.get(name).text
        })
    }

    /// Returns the settings whose file value changed in `newer` but is overridden, each with the overriding source.
    pub(crate) fn overridden_settings(
        &self,
        newer: &Self,
    ) -> impl Iterator<Item = (&'static str, SettingOrigin)> {
        let files = self.file_values.iter().zip(&newer.file_values);
        SETTINGS.iter().zip(files).filter_map(|(setting, (before, now))| {
            let RawValue { text, origin } = newer.get(setting.name);
            (before != now && *now.as_ref()? != text).then_some((setting.name, origin))
        })
    }
}

/// Converts a TOML value to command-line syntax.
fn to_flag_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Boolean(boolean) => Some(boolean.to_string()),
        Value::Array(items) => {
            let texts: Option<Vec<String>> = items.iter().map(to_flag_text).collect();
            texts.map(|texts| texts.join(","))
        }
        Value::Float(_) | Value::Datetime(_) | Value::Table(_) => None,
    }
}

fn unknown_key_error(path: &Path, key: &str) -> ConfigError {
    // Look up the part after the last dot, to recognize a setting whose TOML section is missing or wrong.
    let last = key.rsplit('.').next().unwrap_or(key);
    let moved = find_setting(last).map(|it| it.name);
    let near = || closest_name(key, SETTINGS.iter().map(|setting| setting.name));
    let hint = match moved.or_else(near) {
        Some(known) => format!("; did you mean `{known}`?"),
        None => "; `sunstar config print` shows every key".to_owned(),
    };
    ConfigError::UnknownKey { path: path.to_owned(), key: key.to_owned(), hint }
}

/// Returns a warning for a `SUNSTAR_*` variable that is not a setting, unless it has another known use.
fn unknown_variable_warning(name: &str, text: &str) -> Option<String> {
    let rest = name.strip_prefix("SUNSTAR_")?;
    if NON_SETTING_VARIABLES.contains(&rest) || is_container_service_var(rest, text) {
        return None;
    }
    let is_section = |word: &str| SETTINGS.iter().any(|it| it.section().eq_ignore_ascii_case(word));
    let keyed = || find_setting(rest.split_once('_').filter(|(section, _)| is_section(section))?.1);
    let variables: Vec<String> = SETTINGS.iter().map(Setting::env_variable).collect();
    let near = || closest_name(name, variables.iter().map(String::as_str)).map(str::to_owned);
    let hint = find_setting(rest).or_else(keyed).map(Setting::env_variable).or_else(near);
    let hint = hint.map_or_default(|known| format!("; did you mean {known}?"));
    Some(format!("environment variable {name} is no setting and is ignored{hint}"))
}

/// Suffixes of the `SUNSTAR_*` variables that are not settings, but serve the command line, builds, tests and tools.
const NON_SETTING_VARIABLES: &[&str] = &[
    "BUG",
    "CACERT",
    "COMMIT",
    "CONFIG",
    "CRASH_ON",
    "FUZZ",
    "LOAD_TARGET",
    "MISTAKE",
    "MOVES",
    "PASSWORD",
    "RAFT_BUG",
    "RAFT_SEEDS",
    "SIM_SEEDS",
    "SIM_TRACE",
    "STORMS",
    "USER",
];

/// Returns whether a container platform sets this variable for a service whose name starts with `sunstar`.
fn is_container_service_var(rest: &str, text: &str) -> bool {
    let rest = format!("_{rest}");
    let is_port = rest.ends_with("_PORT") && text.contains("://");
    is_port || ["_SERVICE_HOST", "_SERVICE_PORT"].iter().any(|part| rest.contains(part)) || {
        let ports = rest.split("_PORT_").skip(1);
        let mut numbers = ports.map(|behind| behind.split_once('_').unwrap_or((behind, "")));
        numbers.any(|(number, protocol)| {
            number.parse::<u16>().is_ok()
                && ["TCP", "UDP", "SCTP"].iter().any(|known| protocol.starts_with(known))
        })
    }
}

pub(crate) fn toml_text(kind: TomlType, text: &str) -> String {
    match kind {
        TomlType::Integer | TomlType::Boolean => text.to_owned(),
        TomlType::Text => Value::String(text.to_owned()).to_string(),
        TomlType::List => {
            let items = text.split(',').map(|item| Value::String(item.trim().to_owned()));
            Value::Array(items.collect()).to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layers_from_file(text: &str) -> Result<Layers, ConfigError> {
        let mut layers = Layers::new();
        layers.add_file(Path::new("x.toml"), text).map(|()| layers)
    }

    #[test]
    fn each_layer_overrides_those_below_it() {
        let mut layers = Layers::new();
        assert_eq!(layers.get("node.id").text, "n1");
        layers.add_file(Path::new("x.toml"), "[node]\nid = 2\n[reactor]\nsmp = 2").expect("valid");
        assert_eq!(layers.get("node.id").text, "2");
        let variable = ("SUNSTAR_NODE_ID".to_owned(), "n3".to_owned());
        assert_eq!(layers.add_environment([variable].into_iter()), [] as [String; 0]);
        assert_eq!(layers.get("node.id").text, "n3");
        layers.add_command_line_flag(&SETTINGS[setting_index("node.id").expect("known")], "n4");
        let given = layers.get("node.id");
        assert_eq!((given.text.as_str(), given.origin), ("n4", SettingOrigin::Flag("node-id")));
        assert_eq!(layers.get("reactor.smp").origin.to_string(), "file x.toml");
    }

    #[test]
    fn first_start_value_overrides_only_the_default() {
        let mut layers = Layers::new();
        layers.add_stored_group_count(Path::new("data"), 3);
        let given = layers.get("cluster.groups");
        assert_eq!(given.text, "3");
        assert_eq!(given.origin.to_string(), "first start of data");

        let mut layers = layers_from_file("[cluster]\ngroups = 6").expect("valid");
        layers.add_stored_group_count(Path::new("data"), 3);
        assert_eq!(layers.get("cluster.groups").text, "6", "to be refused by name");
    }

    #[test]
    fn only_explicit_values_count_as_changes() {
        let old = layers_from_file("reactor.smp = 2\nreactor.memory = '1GiB'\nnode.id = 'n2'")
            .expect("valid");
        let mut new = layers_from_file("reactor.smp = 3\nlogging.level = 'info'\nnode.id = 'n2'")
            .expect("valid");
        new.add_stored_group_count(Path::new("data"), 3);
        let changes: Vec<&str> = old.changed_settings(&new).map(|setting| setting.name).collect();
        assert_eq!(changes, ["reactor.smp", "reactor.memory"]);
    }

    #[test]
    fn lists_may_be_toml_arrays() {
        let layers = layers_from_file("[cluster]\ninitial_nodes = ['n1=a:1/a:2', 'n2=b:1/b:2']")
            .expect("valid");
        assert_eq!(layers.get("cluster.initial_nodes").text, "n1=a:1/a:2,n2=b:1/b:2");
    }

    #[test]
    fn unknown_keys_name_the_nearest_known_one() {
        for (text, hint) in [
            (
                "[reactor]\nmemroy = '1GiB'",
                "unknown key `reactor.memroy`; did you mean `reactor.memory`?",
            ),
            ("[node]\nsmp = 2", "did you mean `reactor.smp`?"),
            ("[reactor]\ncores = 2", "did you mean `reactor.smp`?"),
            ("smp = 2", "unknown key `smp`; did you mean `reactor.smp`?"),
            ("[somewhere]\nelse = 2", "`sunstar config print` shows every key"),
        ] {
            let error = layers_from_file(text).expect_err(text).to_string();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn toml_syntax_error_names_its_line() {
        let error = layers_from_file("[node]\nid = \n").expect_err("no value").to_string();
        assert!(error.contains("x.toml") && error.contains("line 2"), "{error}");
        let error = layers_from_file("[node]\nid = 1.5").expect_err("a float").to_string();
        assert!(error.contains("node.id = `1.5` (file x.toml)"), "{error}");
    }

    #[test]
    fn unknown_variable_warning_suggests_the_closest_setting() {
        let warnings = |name: &str, text: &str| {
            let variables = [(name.to_owned(), text.to_owned())];
            Layers::new().add_environment(variables.into_iter()).concat()
        };
        for (name, hint) in [
            ("SUNSTAR_REACTOR_SPM", "; did you mean SUNSTAR_REACTOR_SMP?"),
            ("SUNSTAR_REACTOR_CORES", "; did you mean SUNSTAR_REACTOR_SMP?"),
            ("SUNSTAR_DATA_DIR", "; did you mean SUNSTAR_NODE_DATA_DIR?"),
            ("SUNSTAR_LOG_LEVEL", "; did you mean SUNSTAR_LOGGING_LEVEL?"),
            ("SUNSTAR_MEMORY", "; did you mean SUNSTAR_REACTOR_MEMORY?"),
            ("SUNSTAR_X", "SUNSTAR_X is no setting and is ignored"),
        ] {
            let warning = warnings(name, "2");
            assert!(warning.contains(hint), "{name}: {warning}");
        }
        for (name, text) in [
            ("SUNSTAR_CONFIG", "sunstar.toml"),
            ("SUNSTAR_RAFT_SEEDS", "0..9"),
            ("SUNSTAR_PORT", "tcp://10.0.0.1:7400"),
            ("SUNSTAR_PORT_7400_TCP_ADDR", "10.0.0.1"),
            ("SUNSTAR_SERVICE_HOST", "10.0.0.1"),
            ("SUNSTAR_ADMIN_SERVICE_PORT_HTTP", "7402"),
            ("PATH", ""),
        ] {
            assert_eq!(warnings(name, text), "", "{name}");
        }
    }
}
