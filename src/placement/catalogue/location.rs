//! The locations of scheduled backups. Each backup gets a unique name below the schedule's location.

use std::fmt;

/// The pattern of the timestamp that starts a backup's name. Some file systems do not allow colons.
const TIME_PATTERN: &str = "0000-00-00T00-00-00.000Z";

/// The last segment of a scheduled backup's location, such as `2026-03-02T14-30-00.118Z-17-9f3a2c01`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupName {
    /// When the backup started, by its node's clock.
    pub time: String,
    /// A sequence number, which orders backups even if a clock was wrong, and a random number. `None` for backups of
    /// release 0.1.3, which did not fully verify its backups.
    pub serial: Option<(u64, u32)>,
}

impl BackupName {
    /// Names the backup that follows the `earlier` ones. `date` is in RFC 3339 and UTC, with at least milliseconds.
    pub fn next_after(earlier: &[Self], date: &str, random: u32) -> Self {
        let highest = earlier.iter().filter_map(Self::sequence_number).max().unwrap_or(0);
        Self { time: Self::format_time(date), serial: Some((highest.saturating_add(1), random)) }
    }

    /// Converts an RFC 3339 date in UTC to the format of [`Self::time`].
    pub fn format_time(date: &str) -> String {
        date.replace(':', "-").chars().take(TIME_PATTERN.len() - 1).chain(['Z']).collect()
    }

    /// Returns when the backup started, in RFC 3339.
    pub fn rfc3339_time(&self) -> String {
        let (day, time) = self.time.split_once('T').unwrap_or((&self.time, ""));
        format!("{day}T{}", time.replace('-', ":"))
    }

    /// Parses the last segment of `location`, if it names a scheduled backup.
    pub fn parse(location: &str) -> Option<Self> {
        let name = location.trim_end_matches('/').rsplit('/').next()?;
        let (time, rest) = name.split_at_checked(TIME_PATTERN.len())?;
        let fits = |(byte, form): (u8, u8)| byte == form || form == b'0' && byte.is_ascii_digit();
        let serial = rest.strip_prefix('-').and_then(|it| {
            let (number, random) = it.split_once('-')?;
            Some((number.parse().ok()?, u32::from_str_radix(random, 16).ok()?))
        });
        let parsed = Self { time: time.to_owned(), serial };
        (time.bytes().zip(TIME_PATTERN.bytes()).all(fits) && parsed.to_string() == name)
            .then_some(parsed)
    }

    /// Returns the backup's full location below `root`.
    pub fn path_in(&self, root: &str) -> String {
        format!("{}/{self}", root.trim_end_matches('/'))
    }

    /// Sorts backups newest first, by sequence number. A backup without a number is placed by its start time.
    pub fn sort_newest_first(names: &[Self]) -> Vec<&Self> {
        let rank = |name: &Self| {
            let before = names.iter().filter(|it| it.time <= name.time);
            name.sequence_number().or_else(|| before.filter_map(Self::sequence_number).max())
        };
        let mut ordered: Vec<_> = names.iter().collect();
        ordered.sort_by_cached_key(|&it| std::cmp::Reverse((rank(it), &it.time)));
        ordered
    }

    fn sequence_number(&self) -> Option<u64> {
        self.serial.map(|it| it.0)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.time)?;
        self.serial.map_or(Ok(()), |(number, random)| write!(f, "-{number}-{random:08x}"))
    }
}

/// Whether `location` is a URL with a query or fragment. Stores ignore both, and any name appended to them.
pub fn has_query_or_fragment(location: &str) -> bool {
    location.contains("://") && location.contains(['?', '#'])
}

/// Returns a URL without its user and password, query and fragment, which may all hold secrets. A path is unchanged.
pub fn without_credentials(location: &str) -> String {
    let Some((scheme, rest)) = location.split_once("://") else { return location.to_owned() };
    // A password may contain `/`, as keys of S3 do. Azure's `container@account` has no `:`.
    let has_password = rest.split('/').next().is_some_and(|it| it.contains(':'));
    let rest = rest.rsplit_once('@').filter(|_| has_password).map_or(rest, |it| it.1);
    format!("{scheme}://{}", rest.split(['?', '#']).next().unwrap_or_default())
}

/// Whether `root` is on a node's file system, where an empty directory may be an unmounted share.
pub(super) fn is_file_system_path(root: &str) -> bool {
    root.starts_with('/') || root.starts_with("file:")
}

/// Checks that `root` is an absolute path or store URL, below which different names are different locations.
pub(super) fn check_backup_root(root: &str) -> Result<(), String> {
    let has_place = |scheme| {
        root.strip_prefix(scheme).is_some_and(|it: &str| !it.is_empty() && !it.starts_with('/'))
    };
    if !root.starts_with('/') && !["file:///", "s3://", "gs://", "az://"].into_iter().any(has_place)
    {
        return Err("nodes take backups, so name an absolute path, s3://, gs:// or az://".into());
    }
    if has_query_or_fragment(root) {
        return Err(format!(
            "stores ignore what follows ? or # in {root}, so all backups would share one location: schedule them to \
             a URL without these, and give options in the nodes' environment"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_backup_names_are_parsed() {
        let name = BackupName::next_after(&[], "2026-03-02T14:30:00.118123Z", 0xab);
        assert_eq!(name.path_in("s3://b/x//"), "s3://b/x/2026-03-02T14-30-00.118Z-1-000000ab");
        assert_eq!(name.rfc3339_time(), "2026-03-02T14:30:00.118Z");
        assert_eq!(BackupName::parse(&name.path_in("/")), Some(name));
        assert_eq!(BackupName::parse("/b/2026-03-02T14-30-00.118Z/").unwrap().serial, None);
        let time = "/b/2026-03-02T14-30-00.118Z";
        for rest in [".old", "-1", "-01-000000ab", "-1-ab", "/x", "/.."] {
            assert_eq!(BackupName::parse(&format!("{time}{rest}")), None, "{rest}");
        }
        let malformed = ["/b/2026-03-02", "", "/b/äääääääääääääääää"];
        assert_eq!(malformed.map(BackupName::parse), [None, None, None]);
    }

    #[test]
    fn a_fast_clock_does_not_make_a_backup_the_newest() {
        let old = |year| BackupName::parse(&format!("{year}-01-01T00-00-00.000Z")).unwrap();
        let mut names = vec![old(2020)];
        for year in [2021, 2099, 2022] {
            names.push(BackupName::next_after(&names, &format!("{year}-01-01T00:00:00.000Z"), 0));
        }
        names.push(old(2023));
        let years: Vec<_> =
            BackupName::sort_newest_first(&names).iter().map(|it| &it.time[..4]).collect();
        assert_eq!(years, ["2023", "2022", "2099", "2021", "2020"]);
    }

    #[test]
    fn backup_roots_that_cannot_take_a_subpath_are_rejected() {
        for root in ["/", "/a b/c?d#e%", "/a/../b/", "file:///a%3F", "s3://b", "gs://b/a%20b/"] {
            assert_eq!(check_backup_root(root), Ok(()), "{root}");
        }
        for root in ["a", "s3://", "s3:///a", "file:///", "s3://b/a?x=1", "az://b#", "file:///a#b"]
        {
            assert!(check_backup_root(root).is_err(), "{root}");
        }
    }
}
