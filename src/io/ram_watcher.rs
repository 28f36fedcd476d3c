//! The thread that reads how much RAM the node has left, for the cores to pick up at their ticks.
//!
//! A cgroup's files can block on the kernel's locks, so no core reads them. No core is woken for a reading either.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{cmp, fs, io};

use sunstar_reactor::RamUsage;

use crate::system::cgroup::{CgroupMounts, ReadFile, stat_field};
use crate::system::{process, threads};

/// The next reading is due when the free RAM could be gone at this rate, within the bounds below.
const ALLOCATED_BYTES_PER_MS: u64 = 4 << 20;
const INTERVAL_MS_RANGE: (u64, u64) = (10, 250);

/// The longest interval while the process does not grow by `GROWTH_BYTES`. It then matters little if a limit has changed.
const RESTING_INTERVAL_MS_MAX: u64 = 1_000;
const GROWTH_BYTES: u64 = 1 << 20;

/// The handle of the thread, which runs until this is dropped.
pub(crate) struct RamWatcher {
    latest: Arc<LatestReading>,
    _stop_on_drop: Sender<()>,
}

/// A reader may combine the fields of two consecutive readings, which is harmless.
#[derive(Default)]
struct LatestReading {
    number: AtomicU64,
    free_bytes: AtomicU64,
    /// 0 if nothing could be read.
    limit_bytes: AtomicU64,
    smallest_limit_bytes: AtomicU64,
    attainable_bytes: AtomicU64,
}

impl RamWatcher {
    pub(crate) fn start() -> io::Result<Self> {
        let latest = Arc::new(LatestReading::default());
        let (published, (running, stopped)) = (latest.clone(), channel());
        threads::spawn("ram", move || {
            let read = |path: &str| fs::read_to_string(path).ok();
            let mounts = CgroupMounts::detect(&read);
            let mut resident_bytes = 0;
            loop {
                let usage = measure(&mounts, &read);
                published.store(usage);
                let before = std::mem::replace(&mut resident_bytes, process::resident_bytes());
                let interval = interval_after(usage, resident_bytes >= before + GROWTH_BYTES);
                if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(Self { latest, _stop_on_drop: running })
    }

    /// Returns how many readings were taken.
    pub(crate) fn reading_count(&self) -> u64 {
        self.latest.number.load(Ordering::Acquire)
    }

    pub(crate) fn usage(&self) -> Option<RamUsage> {
        let limit_bytes = self.latest.limit_bytes.load(Ordering::Acquire);
        let free_bytes = self.latest.free_bytes.load(Ordering::Relaxed);
        let smallest_limit_bytes = self.latest.smallest_limit_bytes.load(Ordering::Relaxed);
        let attainable_bytes = self.latest.attainable_bytes.load(Ordering::Relaxed);
        let usage = RamUsage { free_bytes, limit_bytes, smallest_limit_bytes, attainable_bytes };
        (limit_bytes > 0).then_some(usage)
    }
}

impl LatestReading {
    fn store(&self, usage: Option<RamUsage>) {
        if let Some(usage) = usage {
            self.free_bytes.store(usage.free_bytes, Ordering::Relaxed);
            self.smallest_limit_bytes.store(usage.smallest_limit_bytes, Ordering::Relaxed);
            self.attainable_bytes.store(usage.attainable_bytes, Ordering::Relaxed);
        }
        self.limit_bytes.store(usage.map_or(0, |it| it.limit_bytes), Ordering::Release);
        self.number.fetch_add(1, Ordering::Release);
    }
}

fn interval_after(usage: Option<RamUsage>, is_growing: bool) -> Duration {
    let millis = usage.map_or(u64::MAX, |it| it.free_bytes / ALLOCATED_BYTES_PER_MS);
    let longest = if is_growing { INTERVAL_MS_RANGE.1 } else { RESTING_INTERVAL_MS_MAX };
    Duration::from_millis(millis.clamp(INTERVAL_MS_RANGE.0, longest))
}

/// Returns the usage of the machine or of one of the process's cgroups, whichever has the least free.
fn measure(mounts: &CgroupMounts, read: ReadFile<'_>) -> Option<RamUsage> {
    let cgroups = mounts.memory_limits(read).into_iter().filter_map(|(cgroup, limit_bytes)| {
        let free_bytes = limit_bytes.saturating_sub(cgroup.unreclaimable_bytes()?);
        Some(RamUsage::new(free_bytes, limit_bytes))
    });
    let usage = cgroups.chain(machine_usage(read)).reduce(|one, other| RamUsage {
        smallest_limit_bytes: one.smallest_limit_bytes.min(other.smallest_limit_bytes),
        ..cmp::min_by_key(one, other, |it| it.free_bytes)
    })?;
    let left_by_others = own_bytes(read).map_or(u64::MAX, |it| it.saturating_add(usage.free_bytes));
    Some(RamUsage { attainable_bytes: left_by_others.min(usage.smallest_limit_bytes), ..usage })
}

/// Returns the size of the pages that this process has written. Source: `proc_pid_status(5)`.
fn own_bytes(read: ReadFile<'_>) -> Option<u64> {
    let status = read("/proc/self/status")?.replace('\t', " ");
    Some((stat_field(&status, "RssAnon:")? + stat_field(&status, "VmSwap:")?) << 10)
}

/// Source: `proc_meminfo(5)`.
fn machine_usage(read: ReadFile<'_>) -> Option<RamUsage> {
    let meminfo = read("/proc/meminfo")?;
    let bytes = |name| stat_field(&meminfo, name)?.checked_mul(1 << 10);
    let limit_bytes = bytes("MemTotal:").filter(|&total| total > 0)?;
    let available = bytes("MemAvailable:")?.saturating_add(zfs_cache_bytes(read).unwrap_or(0));
    let used = limit_bytes.saturating_sub(available);
    let unsplit = unsplit_huge_page_bytes(bytes, used).unwrap_or(0);
    Some(RamUsage::new(limit_bytes - used + unsplit, limit_bytes))
}

/// Returns the freed parts of huge pages, among the `used` bytes that `MemAvailable` leaves out. The kernel splits such
/// a page only under pressure. Until then all of it is on the lists of anonymous pages, though only a part is mapped.
fn unsplit_huge_page_bytes(bytes: impl Fn(&'static str) -> Option<u64>, used: u64) -> Option<u64> {
    let listed = || bytes("Active(anon):")?.checked_add(bytes("Inactive(anon):")?);
    let anonymous = listed().map_or(used, |listed| listed.min(used));
    anonymous.checked_sub(bytes("AnonPages:")?)?.checked_sub(bytes("Shmem:")?)
}

/// Returns what ZFS would give back of its cache. That may be most of the RAM, and `MemAvailable` leaves it out.
fn zfs_cache_bytes(read: ReadFile<'_>) -> Option<u64> {
    let stats = read("/proc/spl/kstat/zfs/arcstats")?;
    stat_field(&stats, "size")?.checked_sub(stat_field(&stats, "c_min")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) =
        ("/proc/meminfo", "MemTotal:  64 kB\nMemFree:  1 kB\nMemAvailable:  32 kB\n");

    const POD: [(&str, &str); 7] = [
        MACHINE,
        ("/proc/self/cgroup", "0::/pod/node\n"),
        ("/proc/self/mountinfo", "30 23 0:26 / /c rw - cgroup2 cgroup2 rw\n"),
        ("/c/pod/node/memory.max", "1000\n"),
        (
            "/c/pod/node/memory.stat",
            "anon_thp 200\nanon 300\nfile 600\nshmem 20\nsock 4\nslab_reclaimable 70\nslab_unreclaimable 1\n",
        ),
        ("/c/pod/memory.max", "max\n"),
        ("/c/pod/memory.stat", "anon 4900\n"),
    ];

    /// A container of version 1, without a limit of its own.
    const CONTAINER: [(&str, &str); 3] = [
        MACHINE,
        ("/proc/self/cgroup", "4:memory:/task/box\n"),
        ("/proc/self/mountinfo", "40 30 0:34 /task/box /m rw - cgroup cgroup rw,memory\n"),
    ];

    /// Returns the charged bytes and the limit. `changes` replace the files of the same name.
    fn charge(files: &[(&str, &str)], changes: &[(&str, &str)]) -> Option<(u64, u64)> {
        let read = |path: &str| {
            changes.iter().chain(files).find(|it| it.0 == path).map(|it| it.1.to_owned())
        };
        measure(&CgroupMounts::detect(&read), &read).map(|it| (it.charged_bytes(), it.limit_bytes))
    }

    #[test]
    fn caches_that_the_kernel_can_reclaim_are_not_charged() {
        assert_eq!(charge(&POD, &[]), Some((325, 1_000)));
        let zfs = ("/proc/spl/kstat/zfs/arcstats", "c_min  4  1024\nsize  4  3072\n");
        assert_eq!(charge(&[MACHINE, zfs], &[]), Some((30 << 10, 64 << 10)));
    }

    #[test]
    fn memory_that_was_given_back_lazily_is_not_charged() {
        let stat = "anon 800\nfile 100\nshmem 20\ninactive_file 750\nactive_file 30\n";
        assert_eq!(charge(&POD, &[("/c/pod/node/memory.stat", stat)]), Some((120, 1_000)));
        let stat = "total_rss 800\ntotal_cache 100\ntotal_shmem 20\ntotal_inactive_file 750\n\
                    total_active_file 30\nhierarchical_memory_limit 1000\n";
        assert_eq!(charge(&CONTAINER, &[("/m/memory.stat", stat)]), Some((120, 1_000)));
    }

    #[test]
    fn freed_parts_of_huge_pages_are_not_charged_but_the_memory_of_drivers_is() {
        let meminfo = "MemTotal: 64 kB\nMemAvailable: 4 kB\nActive(anon): 30 kB\n\
                       Inactive(anon): 10 kB\nAnonPages: 25 kB\nShmem: 5 kB\n";
        assert_eq!(charge(&[("/proc/meminfo", meminfo)], &[]), Some((50 << 10, 64 << 10)));
    }

    #[test]
    fn a_hidden_limit_is_shared_with_all_that_the_container_holds() {
        let changes = [
            ("/proc/self/cgroup", "4:memory:/task/box/service\n"),
            ("/m/service/memory.stat", "total_rss 100\nhierarchical_memory_limit 1000\n"),
            ("/m/memory.stat", "total_rss 700\nhierarchical_memory_limit 1000\n"),
        ];
        assert_eq!(charge(&CONTAINER, &changes), Some((700, 1_000)));
    }

    #[test]
    fn the_level_with_the_least_free_counts_whatever_its_limit() {
        assert_eq!(charge(&POD, &[("/c/pod/memory.max", "5000\n")]), Some((4_900, 5_000)));
        assert_eq!(charge(&POD, &[("/c/pod/node/memory.high", "100\n")]), Some((100, 100)));
        let full = ("/proc/meminfo", "MemTotal: 64 kB\nMemAvailable: 0 kB\n");
        assert_eq!(charge(&POD, &[full]), Some((64 << 10, 64 << 10)));
    }

    #[test]
    fn a_node_can_attain_what_it_has_and_what_is_free() {
        let files = [MACHINE, ("/proc/self/status", "RssAnon:\t    3 kB\nVmSwap:\t2 kB\n")];
        let read = |path: &str| files.iter().find(|it| it.0 == path).map(|it| it.1.to_owned());
        let usage = measure(&CgroupMounts::detect(&read), &read).unwrap();
        assert_eq!(usage.attainable_bytes, 37 << 10);
    }

    #[test]
    fn version_1_counts_the_descendants_of_a_limited_ancestor() {
        let files = [
            MACHINE,
            ("/proc/self/cgroup", "4:memory:/a/b\n0::/\n"),
            ("/proc/self/mountinfo", "40 30 0:34 / /m rw - cgroup cgroup rw,memory\n"),
            ("/m/a/b/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/m/a/memory.limit_in_bytes", "1000\n"),
            ("/m/a/memory.stat", "rss 0\ntotal_cache 500\ntotal_rss 400\ntotal_shmem 50\n"),
        ];
        assert_eq!(charge(&files, &[]), Some((450, 1_000)));
    }

    #[test]
    fn files_that_cannot_be_understood_limit_nothing() {
        let garbled = ("/c/pod/node/memory.stat", "anon many\n");
        assert_eq!(charge(&POD, &[garbled]), Some((32 << 10, 64 << 10)));
        assert_eq!(charge(&POD, &[garbled, ("/proc/meminfo", "MemTotal: 64 kB\n")]), None);
    }
}
