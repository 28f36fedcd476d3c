//! Common alternative names for settings, used in suggestions. The closest spelling would mislead: for `cores = 4` it
//! is `cpuset = 4`, which means one core on CPU 4.

use super::settings::{SETTINGS, Setting, setting_index};

/// Each setting with the names that other programs have for it.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("reactor.smp", &["core", "cpu", "thread", "worker", "worker_thread", "io_thread", "reactor"]),
    ("reactor.cpuset", &["affinity", "cpu_affinity", "cpu_list"]),
    ("reactor.memory", &["maxmemory", "memory_limit", "mem", "memory", "ram"]),
    ("node.data_dir", &["dir", "directory", "data", "datadir"]),
    ("cluster.groups", &["shard", "partition"]),
    ("cluster.lanes", &["leader"]),
    ("cluster.replicas", &["replication_factor"]),
];

/// Finds a setting by its key, its flag or a synonym, ignoring case and treating `-` and `_` alike.
pub(crate) fn find_setting(name: &str) -> Option<&'static Setting> {
    let name = name.to_ascii_lowercase().replace('-', "_");
    let flag = name.replace('_', "-");
    let flagged = || SETTINGS.iter().find(|setting| setting.flag == flag);
    let keyed = SETTINGS.iter().find(|setting| setting.key() == name);
    keyed.or_else(flagged).or_else(|| {
        let noun = word_stem(&name);
        let (setting, _) = SYNONYMS.iter().find(|(_, names)| names.contains(&noun))?;
        Some(&SETTINGS[setting_index(setting).expect("a setting of the table")])
    })
}

/// Reduces names such as `cores`, `num_cores` or `core_count` to `core`.
fn word_stem(name: &str) -> &str {
    let prefixes = ["number_of_", "num_", "nr_", "n_", "max_"];
    let name = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
    let name = name.strip_suffix("_count").unwrap_or(name);
    name.strip_suffix('s').unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found_by_synonyms() {
        let suggest = |name| find_setting(name).map(|setting| setting.name);
        for name in ["cores", "THREADS", "num-cpus", "core_count", "io-threads", "smp"] {
            assert_eq!(suggest(name), Some("reactor.smp"), "{name}");
        }
        assert_eq!([suggest("log_level"), suggest("else")], [Some("logging.level"), None]);
        for (setting, names) in SYNONYMS {
            assert!(names.iter().all(|name| suggest(name) == Some(*setting)), "{setting}");
        }
    }
}
