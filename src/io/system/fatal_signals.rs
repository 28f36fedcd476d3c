//! A last report before a fault or an abort ends the process.
//!
//! `signal-hook` refuses these signals, and its handlers would not run once a stack has overflowed.

#![expect(unsafe_code, reason = "no safe wrapper among our libraries handles faults")]

use std::sync::OnceLock;
use std::{io, mem, ptr};

use libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, c_int, c_void};

/// The signals that get a report. A panic and a failed allocation end in `SIGABRT`.
const SIGNALS: [c_int; 5] = [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV];

/// Bytes of each thread's stack for signals. The runtime's is too small for writing to the log.
const STACK_BYTES: usize = 256 << 10;

/// The seconds after which a report is cut short, since it may hang on a lock that the crash left
/// behind.
const REPORT_SECONDS_MAX: u32 = 5;

static HANDLING: OnceLock<Handling> = OnceLock::new();

struct Handling {
    report: fn(c_int),
    /// The earlier actions, in the order of [`SIGNALS`].
    before: [libc::sigaction; SIGNALS.len()],
}

/// Has the thread that gets a fatal signal call `report`. The signal then ends the process as it would have.
pub(crate) fn on_fatal_signal(report: fn(c_int)) {
    let install = |signal| {
        // SAFETY: zeros are a valid `sigaction`, both live through the call, and `handle` has the signature that
        // `SA_SIGINFO` demands.
        unsafe {
            let [mut action, mut before]: [libc::sigaction; 2] = mem::zeroed();
            action.sa_sigaction = handle as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            let result = libc::sigaction(signal, &raw const action, &raw mut before);
            assert_eq!(result, 0, "signal {signal} can be caught");
            before
        }
    };
    HANDLING.get_or_init(|| Handling { report, before: SIGNALS.map(install) });
}

/// Gives this thread a stack for a report. The memory is never freed, and not touched before a
/// crash.
pub(crate) fn reserve_signal_stack() -> io::Result<()> {
    let memory = Box::leak(Box::<[u8]>::new_uninit_slice(STACK_BYTES));
    let stack =
        libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: STACK_BYTES };
    // SAFETY: the memory lives for ever, and nothing else refers to it.
    let result = unsafe { libc::sigaltstack(&raw const stack, ptr::null_mut()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: it takes no pointer, and is safe in a handler (signal-safety(7)).
    unsafe { libc::alarm(REPORT_SECONDS_MAX) };
    let before = HANDLING.get().and_then(|handling| {
        (handling.report)(signal);
        handling.before.get(SIGNALS.iter().position(|&it| it == signal)?)
    });
    // SAFETY: the kernel passes a valid `info`, `before` is an action that it gave us, and all three calls are safe in
    // a handler.
    unsafe {
        if let Some(before) = before.filter(|_| signal == SIGSEGV && (*info).si_code > 0) {
            // The fault repeats, and the runtime's handler says so if a stack has overflowed.
            libc::sigaction(signal, before, ptr::null_mut());
        } else {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
    }
}
