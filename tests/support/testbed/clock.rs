//! Shifts the wall clock of one node without root, by preloading `clock.c` into its process.
//!
//! The clock runs at the usual rate, and the clocks that count elapsed time stay right. A statically linked
//! program is not affected.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use crate::config::NodeConfig;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/clock.so"));

/// The wall clock of a node. It stays as it was last set when this is dropped.
#[derive(Debug)]
pub struct ShiftedClock {
    /// Holds the offset; the node has it mapped.
    file: File,
}

impl ShiftedClock {
    /// Puts the node's clock `offset_ms` ahead of the machine's, from its next start on. The files for this
    /// go beside its log.
    ///
    /// # Panics
    /// If they cannot be written, or the node has a shifted clock already.
    pub fn install(config: &mut NodeConfig, offset_ms: i64) -> Self {
        let directory = config.log.parent().expect("a file is in a directory");
        let library = format!("{}.clock.so", config.name());
        let offset = directory.join(format!("{}.clock", config.name()));
        let clock = Self { file: File::create_new(&offset).expect("one clock for a node") };
        clock.set_offset_ms(offset_ms);
        fs::write(directory.join(&library), LIBRARY).expect("a writable directory");
        // `LD_PRELOAD` cannot hold a path with a space in it.
        let variables = [
            ("LD_LIBRARY_PATH", directory.display().to_string()),
            ("LD_PRELOAD", library),
            ("SHIFTED_CLOCK_FILE", offset.display().to_string()),
        ];
        config.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
        clock
    }

    /// Sets the node's clock `offset_ms` ahead of the machine's. A running node sees the change at once.
    #[expect(clippy::host_endian_bytes, reason = "the node reads it as an integer in its memory")]
    pub fn set_offset_ms(&self, offset_ms: i64) {
        self.file.write_all_at(&offset_ms.to_ne_bytes(), 0).expect("a writable file");
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::process::Process;
    use crate::wait::wait_until;

    const YEAR_MS: i64 = 365 * 86_400_000;

    /// Runs itself in a second process, which ends once it has seen its clock go from ahead to behind.
    #[test]
    fn a_clock_is_set_while_its_process_runs() {
        if let Ok(offset) = std::env::var("SHIFTED_CLOCK_FILE") {
            // File times come from the kernel, whose clock is right.
            let real = fs::metadata(&offset).unwrap().modified().unwrap();
            let months = Duration::from_hours(300 * 24);
            assert!(SystemTime::now() > real + months);
            fs::write(format!("{offset}.seen"), "").unwrap();
            return wait_until("it is set back", || SystemTime::now() < real - months);
        }
        let directory = std::env::current_exe().unwrap().with_file_name("");
        let directory = tempfile::Builder::new().prefix("a clock").tempdir_in(directory).unwrap();
        let mut config = NodeConfig::new("", 1, directory.path());
        let clock = ShiftedClock::install(&mut config, YEAR_MS);
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("a_clock_is_set_while_its_process_runs").envs(&config.environment);
        let mut process = Process::spawn_logged(&mut command, &config.log).unwrap();
        wait_until("it sees a clock that is ahead", || {
            directory.path().join("n1.clock.seen").exists()
        });
        clock.set_offset_ms(-YEAR_MS);
        assert!(process.await_exit().success(), "{:?}", fs::read_to_string(&config.log));
    }
}
