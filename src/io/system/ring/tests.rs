//! Tests of the behavior that the `io_uring` and `epoll` backends share.

use std::fs::File;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use sunstar_base::Micros;
use sunstar_testbed::machine::or_stand_aside;

use super::*;
use crate::system::AlignedBuffer;

impl Ring {
    /// Creates an `io_uring` with the `wanted` features, falling back to `epoll`.
    pub(crate) fn for_test(wanted: Features) -> Self {
        Self::io_uring(8, wanted).or_else(|_| Self::epoll()).unwrap()
    }

    /// Waits up to `timeout` for an event, and returns all completions.
    pub(crate) fn wait_for_completions(&mut self, timeout: Micros) -> Vec<Completion> {
        self.wait(WaitParams { min_events: 1, timeout });
        let mut completions = Vec::new();
        self.take_completions(&mut completions);
        completions
    }

    fn next_completions(&mut self) -> Vec<Completion> {
        while !self.wait(WaitParams { min_events: 1, timeout: Micros(300) }) {}
        let mut completions = Vec::new();
        self.take_completions(&mut completions);
        completions
    }
}

fn all_backends() -> impl Iterator<Item = Ring> {
    [Ring::epoll().unwrap()].into_iter().chain(or_stand_aside(Ring::io_uring(8, Features::ALL)))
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
        assert!(!ring.wait(WaitParams { min_events: 1, timeout: Micros(1_500) }));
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
        assert!(!ring.wait(WaitParams::NON_BLOCKING));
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
