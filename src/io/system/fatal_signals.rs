//! A last report before a fault or an abort ends the process.
//!
//! `signal-hook` refuses these signals, and its handlers would not run once a stack has overflowed.

#![expect(unsafe_code, reason = "no safe wrapper among our libraries handles faults")]

use std::sync::OnceLock;
use std::{io, mem, ptr};

use libc::{SIGABRT, SIGALRM, SIGBUS, SIGFPE, SIGILL, SIGSEGV, c_int, c_void};

/// The signals that trigger a crash report. Panics and failed allocations raise `SIGABRT`.
const SIGNALS: [c_int; 5] = [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV];

/// The size of each thread's signal stack. The Rust runtime's own is too small for logging.
const SIGNAL_STACK_BYTES: usize = 256 << 10;

/// The timeout of a crash report in seconds, since it may deadlock on a lock held at the crash.
const CRASH_REPORT_TIMEOUT_S: u32 = 5;

static HANDLER_STATE: OnceLock<SignalHandlerState> = OnceLock::new();

struct SignalHandlerState {
    report_crash: fn(c_int),
    /// The previously installed signal actions, in the order of [`SIGNALS`].
    previous_actions: [libc::sigaction; SIGNALS.len()],
}

/// Installs handlers that call `report_crash` on the crashing thread. The signal then ends the process as usual.
pub(crate) fn install_crash_handler(report_crash: fn(c_int)) {
    let install = |signal| {
        // SAFETY: zeros are a valid `sigaction`, both structs outlive the call, and `handle_signal` has the signature that
        // `SA_SIGINFO` demands.
        unsafe {
            let [mut action, mut before]: [libc::sigaction; 2] = mem::zeroed();
            action.sa_sigaction = handle_signal as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            let result = libc::sigaction(signal, &raw const action, &raw mut before);
            assert_eq!(result, 0, "signal {signal} can be caught");
            before
        }
    };
    HANDLER_STATE.get_or_init(|| SignalHandlerState {
        report_crash,
        previous_actions: SIGNALS.map(install),
    });
}

/// Installs an alternate signal stack for this thread. It is never freed, and unused until a crash.
pub(crate) fn reserve_signal_stack() -> io::Result<()> {
    let memory = Box::leak(Box::<[u8]>::new_uninit_slice(SIGNAL_STACK_BYTES));
    let stack = libc::stack_t {
        ss_sp: memory.as_mut_ptr().cast(),
        ss_flags: 0,
        ss_size: SIGNAL_STACK_BYTES,
    };
    // SAFETY: the memory lives for ever, and nothing else refers to it.
    let result = unsafe { libc::sigaltstack(&raw const stack, ptr::null_mut()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn handle_signal(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: both calls are async-signal-safe (signal-safety(7)), and `end_process` has a handler's signature.
    unsafe {
        libc::signal(SIGALRM, end_process as *const () as usize);
        libc::alarm(CRASH_REPORT_TIMEOUT_S);
    }
    let before = HANDLER_STATE.get().and_then(|state| {
        (state.report_crash)(signal);
        state.previous_actions.get(SIGNALS.iter().position(|&it| it == signal)?)
    });
    // SAFETY: the kernel passes a valid `info`, `before` is an action that it gave us, and the call is safe in a handler.
    unsafe {
        if let Some(before) = before.filter(|_| signal == SIGSEGV && (*info).si_code > 0) {
            // Restore the Rust runtime's handler, which reports a stack overflow when the fault recurs.
            libc::sigaction(signal, before, ptr::null_mut());
        } else {
            end_process(signal);
        }
    }
}

/// Ends the process as `signal` does by default, once the handler returns.
extern "C" fn end_process(signal: c_int) {
    // SAFETY: none of the calls takes a pointer, and all are safe in a handler.
    unsafe {
        // The kernel drops such a signal to a container's first process.
        if libc::getpid() == 1 {
            libc::_exit(128 + signal);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}
