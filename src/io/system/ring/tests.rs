//! Tests of the behavior that all backends share.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use sunstar_base::Micros;
use sunstar_testbed::machine::{directory_on_disk, or_stand_aside};
use sunstar_wal::BLOCK;

use super::*;
use crate::system::{AlignedBuffer, direct_io};

impl Ring {
    /// Creates an `io_uring` with the `wanted` features, falling back to `epoll`.
    pub(crate) fn for_test(wanted: Features) -> Self {
        Self::io_uring(8, wanted).or_else(|_| Self::epoll()).unwrap()
    }

    /// Waits up to `timeout` for an event, and returns all completions.
    pub(crate) fn wait_for_completions(&mut self, timeout: Micros) -> Vec<Completion> {
        self.wait_blocking(WaitParams { min_events: 1, timeout });
        let mut completions = Vec::new();
        self.take_completions(&mut completions);
        completions
    }

    fn next_completions(&mut self) -> Vec<Completion> {
        while !self.wait_blocking(WaitParams { min_events: 1, timeout: Micros(300) }) {}
        let mut completions = Vec::new();
        self.take_completions(&mut completions);
        completions
    }
}

fn all_backends() -> impl Iterator<Item = Ring> {
    let on_io_uring = [Ring::io_uring(8, Features::ALL), Ring::glommio()].map(or_stand_aside);
    [Ring::epoll().unwrap()].into_iter().chain(on_io_uring.into_iter().flatten())
}

#[test]
fn read_and_write_watches_complete_once_and_independently() {
    for mut ring in all_backends() {
        let (near, mut far) = UnixStream::pair().unwrap();
        ring.watch_fd(7, &near, Interest::Readable);
        ring.watch_fd(7, &near, Interest::Writable);
        assert!(matches!(ring.next_completions()[..], [Completion::Writable(7)]));
        far.write_all(b"never read").unwrap();
        assert!(matches!(ring.next_completions()[..], [Completion::Readable(7)]));
        assert!(!ring.wait_blocking(WaitParams { min_events: 1, timeout: Micros(1_500) }));
    }
}

#[test]
fn cancelled_watch_stays_silent_even_if_the_socket_was_cloned() {
    for mut ring in all_backends() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let _copy = near.try_clone().unwrap();
        ring.watch_fd(7, &near, Interest::Readable);
        ring.cancel(7, Interest::Readable);
        ring.close(near.into());
        while ring.next_completions().is_empty() {}
        let (next, _silent) = UnixStream::pair().unwrap();
        ring.watch_fd(8, &next, Interest::Readable);
        far.write_all(b"late").unwrap();
        assert!(!ring.wait_blocking(WaitParams::NON_BLOCKING));
    }
}

#[test]
fn each_of_many_transfers_completes_with_its_own_result() {
    for mut ring in all_backends() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let files = [named.reopen(), File::open(&named)].map(|file| Arc::new(file.unwrap()));
        for number in 0..=40_u8 {
            let (mut buffer, tag) = (AlignedBuffer::default(), number.into());
            buffer.ensure_len(1);
            buffer[..1][0] = number;
            let file = files[usize::from(number % 2)].clone();
            ring.submit_file_io(FileIo {
                tag,
                is_write: true,
                file,
                offset: tag,
                buffer,
                length: 1,
            });
        }
        for completion in std::iter::repeat_with(|| ring.next_completions()).flatten().take(41) {
            let Completion::FileIoDone(transfer, result) = completion else { panic!("unasked") };
            assert_eq!(result.ok(), (transfer.tag % 2 == 0).then_some(1), "odd ones may only read");
        }
        let expected = (0..=40).map(|number| if number % 2 == 0 { number } else { 0 });
        assert!(std::fs::read(&named).unwrap().into_iter().eq(expected));
    }
}

/// Returns the flags of each descriptor that this process has for `path`.
fn flags_of_descriptors(path: &Path) -> Vec<String> {
    let entries = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let flags = |entry: std::fs::DirEntry| {
        entry.path().read_link().ok().filter(|target| target == path)?;
        let info = std::fs::read_to_string(Path::new("/proc/self/fdinfo").join(entry.file_name()));
        info.ok()?.lines().find(|line| line.starts_with("flags:")).map(str::to_owned)
    };
    entries.filter_map(flags).collect()
}

#[test]
fn a_file_stays_direct_and_synchronous_and_closes_with_its_owner() {
    const LENGTH: usize = 40 * BLOCK;
    for mut ring in all_backends() {
        let directory = directory_on_disk();
        let path = directory.path().canonicalize().unwrap().join("log");
        let options = &mut File::options();
        let file =
            direct_io::open(options.read(true).write(true).create(true), libc::O_DSYNC, &path);
        let file = Arc::new(file.unwrap());
        // The reads reach past the file's end.
        for (is_write, offset) in [(true, 0), (false, BLOCK), (false, LENGTH)] {
            let (file, buffer) =
                (file.clone(), AlignedBuffer::from_vec(vec![is_write.into(); LENGTH]));
            ring.submit_file_io(FileIo {
                tag: 1,
                is_write,
                file,
                offset: offset as u64,
                buffer,
                length: LENGTH,
            });
            let Completion::FileIoDone(transfer, result) = ring.next_completions().remove(0) else {
                panic!("unasked")
            };
            assert!(transfer.buffer[..result.unwrap()] == vec![1; LENGTH - offset], "at {offset}");
        }
        let mut flags = flags_of_descriptors(&path);
        flags.dedup();
        assert_eq!(flags.len(), 1, "{flags:?}");
        drop(file);
        sunstar_testbed::wait_until("the file is closed", || {
            ring.wait_blocking(WaitParams::NON_BLOCKING);
            flags_of_descriptors(&path).is_empty()
        });
    }
}

#[test]
fn more_watches_than_a_ring_holds_all_end_once_and_free_their_sockets() {
    const COUNT: u64 = 300;
    for mut ring in all_backends() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let assert_all_end = |ring: &mut Ring, end: &mut dyn FnMut(&mut Ring, u64)| {
            let copies: Vec<_> = (0..COUNT).map(|tag| (tag, near.try_clone().unwrap())).collect();
            for (tag, copy) in &copies {
                ring.watch_fd(*tag, copy, Interest::Readable);
            }
            ring.wait_blocking(WaitParams::NON_BLOCKING);
            (0..COUNT).for_each(|tag| end(ring, tag));
            let mut open: std::collections::BTreeSet<_> = (0..COUNT).collect();
            while !open.is_empty() {
                for completion in ring.next_completions() {
                    assert!(matches!(completion, Completion::Readable(tag) if open.remove(&tag)));
                }
            }
        };
        assert_all_end(&mut ring, &mut |_, tag| {
            far.write_all(&b"x"[..usize::from(tag == 0)]).unwrap();
        });
        (&near).read_exact(&mut [0]).unwrap();
        assert_all_end(&mut ring, &mut |ring, tag| ring.cancel(tag, Interest::Readable));
        drop(near);
        far.set_nonblocking(true).unwrap();
        // The last cancellations may reach the kernel only with the next wait, which a core always has.
        ring.wait_blocking(WaitParams::NON_BLOCKING);
        sunstar_testbed::wait_until("the socket is closed", || matches!(far.read(&mut [0]), Ok(0)));
    }
}

#[test]
fn cancelled_watches_leave_no_memory_behind() {
    for mut ring in all_backends() {
        let (near, _far) = UnixStream::pair().unwrap();
        let kept = allocation_counter::measure(|| {
            for tag in 0..1_000 {
                ring.watch_fd(tag, &near, Interest::Readable);
                ring.wait_blocking(WaitParams::NON_BLOCKING);
                ring.cancel(tag, Interest::Readable);
                while ring.next_completions().is_empty() {}
            }
        });
        assert!(kept.count_current < 100, "{}: {kept:?}", ring.backend());
    }
}
