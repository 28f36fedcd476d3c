//! Counts the work of a call, and suspends it between slices.
//!
//! Every replica executes every call, on a core that also serves other groups. So a call must end at the same point
//! everywhere if it takes too long, and must yield to the core's other work meanwhile. No clock can decide either.
//!
//! ```text
//! host:  begin_slice ─▶ Task::start ─────────────▶ Suspended ─ … ─ begin_slice ─▶ Task::resume ─────▶ Done
//! call:                  begin_call  charge  charge ─┘                               └─ charge  is_exhausted?
//! ```
//!
//! Work is counted in *instructions* of about 5 ns, those of the Lua interpreter. It is charged where it is done, by
//! iterators and matchers that know nothing of calls. So the meter belongs to the thread, and nobody has to pass it on.
//!
//! What is [charged](charge) must follow from the replicated state and the call alone. Work whose amount may differ
//! between replicas is [ticked](tick): it fills slices, and counts towards no limit.

mod task;

use std::cell::Cell;

pub use task::{Task, TimeSliceResult, pause, with_pause_hook};

/// The number of bytes copied, compared or hashed per metered instruction.
const BYTES_PER_INSTRUCTION: u64 = 16;

/// The chunk size for processing long byte strings. A time slice may end between chunks.
pub const BYTES_BETWEEN_YIELD_CHECKS: usize = 64 << 10;

/// The size limits and CPU cost rules for each command of the running request. They are thread-local, because the
/// low-level code that checks them has no reference to the request.
#[derive(Clone, Copy, Debug)]
pub struct CommandWorkLimits {
    /// The maximum number of elements that one command may process.
    pub elements_max: usize,
    /// The maximum total size of the elements that one command may process.
    pub bytes_max: usize,
    /// Whether the instructions passed to [`charge_version_gated`] count against the call's limit.
    pub counts_version_gated_work: bool,
}

impl CommandWorkLimits {
    /// No limits on elements or bytes, for commands that must not fail, such as a committed transaction's writes.
    pub const UNLIMITED: Self =
        Self { elements_max: usize::MAX, bytes_max: usize::MAX, counts_version_gated_work: false };
}

struct WorkMeter {
    /// The total instructions counted on this thread so far. Never decreases.
    total_work: Cell<u64>,
    /// The value of `total_work` at which the current time slice ends.
    work_at_slice_end: Cell<u64>,
    /// The baseline that is subtracted from `total_work` to get the current call's instruction count.
    work_at_call_start: Cell<u64>,
    work_max: Cell<u64>,
    work_limits: Cell<&'static CommandWorkLimits>,
    /// The extra bytes that the current call has produced by unpacking compact values: decoded size minus stored size.
    unpacked_bytes: Cell<usize>,
    is_cancelled: Cell<bool>,
}

thread_local! {
    static METER: WorkMeter = const {
        WorkMeter {
            total_work: Cell::new(0),
            work_at_slice_end: Cell::new(u64::MAX),
            work_at_call_start: Cell::new(0),
            work_max: Cell::new(u64::MAX),
            work_limits: Cell::new(&CommandWorkLimits::UNLIMITED),
            unpacked_bytes: Cell::new(0),
            is_cancelled: Cell::new(false),
        }
    };
}

/// Starts a time slice: tasks are suspended after `work` more instructions.
pub fn begin_time_slice(work: u64) {
    METER.with(|meter| meter.work_at_slice_end.set(meter.total_work.get().saturating_add(work)));
}

/// Returns whether the time slice is used up, so that a task would be suspended when it next counts instructions.
#[inline]
pub fn is_time_slice_over() -> bool {
    METER.with(|meter| meter.total_work.get() >= meter.work_at_slice_end.get())
}

/// Starts metering a new call with a limit of `work_max` instructions.
#[inline]
pub fn begin_call(work_max: u64) {
    METER.with(|meter| {
        meter.work_at_call_start.set(meter.total_work.get());
        meter.work_max.set(work_max);
        meter.unpacked_bytes.set(0);
    });
}

/// Sets the metering policy of the current call.
#[inline]
pub fn set_work_limits(policy: &'static CommandWorkLimits) {
    METER.with(|meter| meter.work_limits.set(policy));
}

/// Returns the metering policy of the current call.
#[inline]
pub fn work_limits() -> &'static CommandWorkLimits {
    METER.with(|meter| meter.work_limits.get())
}

/// Raises the current call's instruction limit by `work`.
pub fn raise_work_limit(work: u64) {
    METER.with(|meter| meter.work_max.set(meter.work_max.get().saturating_add(work)));
}

/// Records that the current call has decoded packed data, which takes `bytes` more memory than its stored form.
#[inline]
pub fn add_unpacked_bytes(bytes: usize) {
    METER.with(|meter| meter.unpacked_bytes.update(|sum| sum.saturating_add(bytes)));
}

/// Returns the current call's total of [`add_unpacked_bytes`]. Limits based on the stored data size grow by it.
#[inline]
pub fn unpacked_bytes() -> usize {
    METER.with(|meter| meter.unpacked_bytes.get())
}

/// Returns the total instructions counted on this thread, including those not charged to any call.
#[inline]
pub fn thread_total_work() -> u64 {
    METER.with(|meter| meter.total_work.get())
}

/// Returns the instructions charged to the current call so far.
#[inline]
pub fn used() -> u64 {
    METER.with(|meter| meter.total_work.get() - meter.work_at_call_start.get())
}

/// Returns whether the running command is over its work limit or cancelled. Only polling this stops a command.
#[inline]
pub fn is_over_limit() -> bool {
    METER.with(|meter| used() > meter.work_max.get() || meter.is_cancelled.get())
}

/// Charges `work` instructions to the current call. Suspends the running [`Task`] if its time slice is over.
#[inline]
pub fn charge(work: u64) {
    let is_over = METER.with(|meter| {
        // At one instruction per nanosecond, the counter wraps after 584 years.
        let spent = meter.total_work.get().wrapping_add(work);
        meter.total_work.set(spent);
        spent >= meter.work_at_slice_end.get()
    });
    if is_over {
        pause();
    }
}

/// Charges `work` plus the cost of one pass over `bytes` bytes.
#[inline]
pub fn charge_bytes(work: u64, bytes: usize) {
    charge(work + bytes as u64 / BYTES_PER_INSTRUCTION);
}

/// Charges `work` instructions. In older cluster versions they use up the time slice, but not the call's limit.
#[inline]
pub fn charge_version_gated(work: u64) {
    if work_limits().counts_version_gated_work { charge(work) } else { tick(work) }
}

/// Counts `work` towards the time slice, but not against the call's limit.
#[inline]
pub fn tick(work: u64) {
    METER.with(|meter| meter.work_at_call_start.set(meter.work_at_call_start.get() + work));
    charge(work);
}

/// Appends `bytes` to `out`, in chunks between which the task may yield.
#[inline]
pub fn append_with_yields(out: &mut Vec<u8>, bytes: &[u8]) {
    if bytes.len() <= BYTES_BETWEEN_YIELD_CHECKS {
        out.extend_from_slice(bytes);
    } else {
        append_in_chunks(out, bytes);
    }
}

#[cold]
fn append_in_chunks(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(bytes.len());
    for step in bytes.chunks(BYTES_BETWEEN_YIELD_CHECKS) {
        tick(step.len() as u64 / BYTES_PER_INSTRUCTION);
        out.extend_from_slice(step);
    }
}

#[cfg(test)]
mod tests;
