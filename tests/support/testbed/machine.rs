//! Adapts tests to the host machine, which may lack `io_uring` or keep directories on tmpfs.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;

use rustix::io::Errno;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use tempfile::TempDir;

/// The variable that forbids skipping `io_uring` tests. The gate checks set it.
const DEMAND: &str = "SUNSTAR_TESTBED_DEMAND_IO_URING";

/// Returns the `opened` value for a test of `io_uring` or glommio, or prints that the test is skipped.
///
/// # Panics
/// If `opened` is an error, and `SUNSTAR_TESTBED_DEMAND_IO_URING` is set.
pub fn or_stand_aside<T>(opened: Result<T, impl Display>) -> Option<T> {
    let announce = |why: &_| {
        assert!(std::env::var_os(DEMAND).is_none(), "{DEMAND} is set, but: {why}");
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("a test");
        // The harness would hide `eprintln!` of a test that passes.
        _ = writeln!(io::stderr(), "{test}: the part on io_uring stands aside: {why}");
    };
    opened.inspect_err(announce).ok()
}

/// Runs `work` on a thread that is refused `io_uring` and `epoll_pwait2`, as in a container. So are the programs that it
/// starts.
///
/// # Panics
/// If `work` does, or the kernel has no seccomp filters.
pub fn without_io_uring<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let restricted = || {
        refuse_io_uring();
        work()
    };
    let ended = std::thread::scope(|scope| scope.spawn(restricted).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn refuse_io_uring() {
    // These numbers are the same on all architectures.
    let calls = [425, 426, 427, 441].map(|number| (number, Vec::new()));
    let refusal = SeccompAction::Errno(Errno::PERM.raw_os_error().unsigned_abs());
    let architecture = std::env::consts::ARCH.try_into().expect("a known architecture");
    let filter = SeccompFilter::new(calls.into(), SeccompAction::Allow, refusal, architecture);
    let program = filter.and_then(BpfProgram::try_from).expect("a valid filter");
    seccompiler::apply_filter(&program).expect("a kernel with seccomp filters");
}

/// A new directory in which a node may keep its data. It is removed when it is dropped.
///
/// # Panics
/// If it cannot be made.
pub fn directory_on_disk() -> TempDir {
    tempfile::tempdir_in(on_disk(own_directory())).expect("a writable directory")
}

/// Returns `preferred`, unless that lies in memory, which nodes refuse, and a usual place for temporary files does not.
pub(crate) fn on_disk(preferred: PathBuf) -> PathBuf {
    const TMPFS: i128 = 0x0102_1994;
    let is_in_memory =
        |path: &PathBuf| rustix::fs::statfs(path).is_ok_and(|it| i128::from(it.f_type) == TMPFS);
    let places = [preferred.clone(), std::env::temp_dir(), "/var/tmp".into()];
    places.into_iter().find(|place| !is_in_memory(place)).unwrap_or(preferred)
}

/// The directory of the running program.
pub(crate) fn own_directory() -> PathBuf {
    let program = std::env::current_exe().expect("the kernel knows");
    program.parent().expect("a file is in a directory").to_owned()
}
