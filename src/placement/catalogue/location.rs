//! Where a schedule puts its backups. Each run has a location of its own, whose name no other run can have.

use std::fmt;

/// The form of the time with which a name begins. Some file systems take no colon.
const TIME: &str = "0000-00-00T00-00-00.000Z";

/// The last segment of a scheduled backup's location, such as `2026-03-02T14-30-00.118Z-17-9f3a2c01`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunName {
    /// When the run began, by its node's clock.
    pub time: String,
    /// One more than the highest in the store, which orders runs if a clock was wrong, and a random number.
    /// Release 0.1.3 wrote neither, and did not read its backups back whole.
    pub serial: Option<(u64, u32)>,
}

impl RunName {
    /// The name of a run after the `earlier` ones. `date`: in RFC 3339 and UTC, with milliseconds or more.
    pub fn after(earlier: &[Self], date: &str, random: u32) -> Self {
        let highest = earlier.iter().filter_map(Self::number).max().unwrap_or(0);
        Self { time: Self::time_of(date), serial: Some((highest.saturating_add(1), random)) }
    }

    /// A date in RFC 3339 and UTC, in the form of [`Self::time`].
    pub fn time_of(date: &str) -> String {
        date.replace(':', "-").chars().take(TIME.len() - 1).chain(['Z']).collect()
    }

    /// When the run began, in RFC 3339.
    pub fn date(&self) -> String {
        let (day, time) = self.time.split_once('T').unwrap_or((&self.time, ""));
        format!("{day}T{}", time.replace('-', ":"))
    }

    /// The name with which `location` ends, if it is a run's.
    pub fn of(location: &str) -> Option<Self> {
        let name = location.trim_end_matches('/').rsplit('/').next()?;
        let (time, rest) = name.split_at_checked(TIME.len())?;
        let fits = |(is, form): (u8, u8)| is == form || form == b'0' && is.is_ascii_digit();
        let serial = rest.strip_prefix('-').and_then(|it| {
            let (number, random) = it.split_once('-')?;
            Some((number.parse().ok()?, u32::from_str_radix(random, 16).ok()?))
        });
        let parsed = Self { time: time.to_owned(), serial };
        (time.bytes().zip(TIME.bytes()).all(fits) && parsed.to_string() == name).then_some(parsed)
    }

    /// Its location in a schedule to `root`.
    pub fn below(&self, root: &str) -> String {
        format!("{}/{self}", root.trim_end_matches('/'))
    }

    /// Orders runs by their numbers. One without a number follows the runs that began before it.
    pub fn newest_first(names: &[Self]) -> Vec<&Self> {
        let rank = |name: &Self| {
            let before = names.iter().filter(|it| it.time <= name.time);
            name.number().or_else(|| before.filter_map(Self::number).max())
        };
        let mut ordered: Vec<_> = names.iter().collect();
        ordered.sort_by_cached_key(|&it| std::cmp::Reverse((rank(it), &it.time)));
        ordered
    }

    fn number(&self) -> Option<u64> {
        self.serial.map(|it| it.0)
    }
}

impl fmt::Display for RunName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.time)?;
        self.serial.map_or(Ok(()), |(number, random)| write!(f, "-{number}-{random:08x}"))
    }
}

/// Whether it is a URL with a query or a fragment. Stores ignore both, and so all that is appended to them.
pub fn has_ignored_suffix(location: &str) -> bool {
    location.contains("://") && location.contains(['?', '#'])
}

/// Whether it is on a node's file system, where an empty directory may be a share that is not mounted.
pub(super) fn is_directory(root: &str) -> bool {
    root.starts_with('/') || root.starts_with("file:")
}

/// Checks that each name below `root` is another place.
pub(super) fn check_root(root: &str) -> Result<(), String> {
    let has_place = |scheme| {
        root.strip_prefix(scheme).is_some_and(|it: &str| !it.is_empty() && !it.starts_with('/'))
    };
    if !root.starts_with('/') && !["file:///", "s3://", "gs://", "az://"].into_iter().any(has_place)
    {
        return Err("nodes take backups, so name an absolute path, s3://, gs:// or az://".into());
    }
    if has_ignored_suffix(root) {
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
    fn a_run_is_known_by_its_name_and_nothing_else_is() {
        let name = RunName::after(&[], "2026-03-02T14:30:00.118123Z", 0xab);
        assert_eq!(name.below("s3://b/x//"), "s3://b/x/2026-03-02T14-30-00.118Z-1-000000ab");
        assert_eq!(name.date(), "2026-03-02T14:30:00.118Z");
        assert_eq!(RunName::of(&name.below("/")), Some(name));
        assert_eq!(RunName::of("/b/2026-03-02T14-30-00.118Z/").unwrap().serial, None);
        let time = "/b/2026-03-02T14-30-00.118Z";
        for rest in [".old", "-1", "-01-000000ab", "-1-ab", "/x", "/.."] {
            assert_eq!(RunName::of(&format!("{time}{rest}")), None, "{rest}");
        }
        assert_eq!(
            ["/b/2026-03-02", "", "/b/äääääääääääääääää"].map(RunName::of),
            [None, None, None]
        );
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_make_a_run_the_newest() {
        let old = |year| RunName::of(&format!("{year}-01-01T00-00-00.000Z")).unwrap();
        let mut names = vec![old(2020)];
        for year in [2021, 2099, 2022] {
            names.push(RunName::after(&names, &format!("{year}-01-01T00:00:00.000Z"), 0));
        }
        names.push(old(2023));
        let years: Vec<_> = RunName::newest_first(&names).iter().map(|it| &it.time[..4]).collect();
        assert_eq!(years, ["2023", "2022", "2099", "2021", "2020"]);
    }

    #[test]
    fn a_root_is_refused_if_names_below_it_would_not_be_places_of_their_own() {
        for root in ["/", "/a b/c?d#e%", "/a/../b/", "file:///a%3F", "s3://b", "gs://b/a%20b/"] {
            assert_eq!(check_root(root), Ok(()), "{root}");
        }
        for root in ["a", "s3://", "s3:///a", "file:///", "s3://b/a?x=1", "az://b#", "file:///a#b"]
        {
            assert!(check_root(root).is_err(), "{root}");
        }
    }
}
