//! What people call a setting when they do not know its name. The nearest spelling would mislead: to `cores = 4` it is
//! `cpuset = 4`, which means one core on CPU 4.

use super::settings::{SETTINGS, Setting, position};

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

/// The setting that `name` stands for: by its key, its flag or a synonym, in any case and with `-` or `_`.
pub(crate) fn meant_by(name: &str) -> Option<&'static Setting> {
    let name = name.to_ascii_lowercase().replace('-', "_");
    let flag = name.replace('_', "-");
    let flagged = || SETTINGS.iter().find(|setting| setting.flag == flag);
    let keyed = SETTINGS.iter().find(|setting| setting.key() == name);
    keyed.or_else(flagged).or_else(|| {
        let noun = noun_of(&name);
        let (setting, _) = SYNONYMS.iter().find(|(_, names)| names.contains(&noun))?;
        Some(&SETTINGS[position(setting).expect("a setting of the table")])
    })
}

/// `core`, of `cores`, `num_cores` or `core_count`.
fn noun_of(name: &str) -> &str {
    let prefixes = ["number_of_", "num_", "nr_", "n_", "max_"];
    let name = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
    let name = name.strip_suffix("_count").unwrap_or(name);
    name.strip_suffix('s').unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_found_by_what_people_call_it() {
        let meant = |name| meant_by(name).map(|setting| setting.name);
        for name in ["cores", "THREADS", "num-cpus", "core_count", "io-threads", "smp"] {
            assert_eq!(meant(name), Some("reactor.smp"), "{name}");
        }
        assert_eq!([meant("log_level"), meant("else")], [Some("logging.level"), None]);
        for (setting, names) in SYNONYMS {
            assert!(names.iter().all(|name| meant(name) == Some(*setting)), "{setting}");
        }
    }
}
