//! Counts the work of a call, and suspends it between slices.
//!
//! Every replica executes every call, on a core that also serves other groups. So a call must end at the same point
//! everywhere if it takes too long, and must let the core go on meanwhile. No clock can decide either.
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
//! between replicas is [paced](pace): it fills slices, and counts towards no limit.

mod task;

use std::cell::Cell;

pub use task::{Progress, Task, around_pauses, pause};

/// Bytes that are copied, compared or hashed in the time of one instruction.
const BYTES_PER_INSTRUCTION: u64 = 16;

/// A long run of bytes is worked on in steps of so many, between which a slice may end.
pub const STEP_BYTES: usize = 64 << 10;

/// What the rules of a call say about its work, besides the total. The code that does the work asks here, because it
/// knows nothing of calls.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// Elements that one command may work on.
    pub elements_max: usize,
    /// Their bytes.
    pub bytes_max: usize,
    /// Whether a [`surcharge`] counts.
    pub has_surcharges: bool,
}

impl Terms {
    /// Those of work that nothing may refuse.
    pub const UNLIMITED: Self =
        Self { elements_max: usize::MAX, bytes_max: usize::MAX, has_surcharges: false };
}

struct Meter {
    /// All work of this thread so far. Increases.
    spent: Cell<u64>,
    /// The slice ends when `spent` reaches it.
    slice_end: Cell<u64>,
    /// What `spent` would have been at the start of the current call, had nothing else run or been paced since.
    call_start: Cell<u64>,
    /// The limit of the current call.
    work_max: Cell<u64>,
    terms: Cell<&'static Terms>,
    /// The bytes by which packed data has grown as the current call read it.
    unpacked: Cell<usize>,
    /// Nobody wants the result of the running task any more.
    is_cancelled: Cell<bool>,
}

thread_local! {
    static METER: Meter = const {
        Meter {
            spent: Cell::new(0),
            slice_end: Cell::new(u64::MAX),
            call_start: Cell::new(0),
            work_max: Cell::new(u64::MAX),
            terms: Cell::new(&Terms::UNLIMITED),
            unpacked: Cell::new(0),
            is_cancelled: Cell::new(false),
        }
    };
}

/// Tasks are suspended once so much more work is done.
pub fn begin_slice(work: u64) {
    METER.with(|meter| meter.slice_end.set(meter.spent.get().saturating_add(work)));
}

/// Whether a task would be suspended at its next charge.
#[inline]
pub fn is_slice_over() -> bool {
    METER.with(|meter| meter.spent.get() >= meter.slice_end.get())
}

/// What is charged from now on belongs to a call that may take `work_max`.
#[inline]
pub fn begin_call(work_max: u64) {
    METER.with(|meter| {
        meter.call_start.set(meter.spent.get());
        meter.work_max.set(work_max);
        meter.unpacked.set(0);
    });
}

/// The current call has these terms.
#[inline]
pub fn set_terms(terms: &'static Terms) {
    METER.with(|meter| meter.terms.set(terms));
}

/// The terms of the current call.
#[inline]
pub fn terms() -> &'static Terms {
    METER.with(|meter| meter.terms.get())
}

/// The current call may take so much more.
pub fn extend_call(work: u64) {
    METER.with(|meter| meter.work_max.set(meter.work_max.get().saturating_add(work)));
}

/// Notes that the current call has read data which is `bytes` larger than it is stored.
#[inline]
pub fn note_unpacked(bytes: usize) {
    METER.with(|meter| meter.unpacked.update(|sum| sum.saturating_add(bytes)));
}

/// The sum of [`note_unpacked`] in the current call. Limits that follow from the size of stored data grow by it.
#[inline]
pub fn unpacked() -> usize {
    METER.with(|meter| meter.unpacked.get())
}

/// All work of this thread so far, charged or paced.
#[inline]
pub fn spent() -> u64 {
    METER.with(|meter| meter.spent.get())
}

/// The work of the current call so far.
#[inline]
pub fn used() -> u64 {
    METER.with(|meter| meter.spent.get() - meter.call_start.get())
}

/// Whether the current call is to stop. Nothing stops it but its own asking.
#[inline]
pub fn is_exhausted() -> bool {
    METER.with(|meter| used() > meter.work_max.get() || meter.is_cancelled.get())
}

/// Counts work of the current call. Within a [`Task`], it is suspended here if the slice is over.
#[inline]
pub fn charge(work: u64) {
    let is_over = METER.with(|meter| {
        // At one instruction a nanosecond, it wraps after 584 years.
        let spent = meter.spent.get().wrapping_add(work);
        meter.spent.set(spent);
        spent >= meter.slice_end.get()
    });
    if is_over {
        pause();
    }
}

/// Counts `work`, and one pass over so many bytes.
#[inline]
pub fn charge_bytes(work: u64, bytes: usize) {
    charge(work + bytes as u64 / BYTES_PER_INSTRUCTION);
}

/// Charges work that was free under earlier rules, whose calls must replay as they ran. There it is paced.
#[inline]
pub fn surcharge(work: u64) {
    if terms().has_surcharges { charge(work) } else { pace(work) }
}

/// Counts work towards the slice only.
#[inline]
pub fn pace(work: u64) {
    METER.with(|meter| meter.call_start.set(meter.call_start.get() + work));
    charge(work);
}

/// Appends bytes. Very many are copied in steps, which are paced.
#[inline]
pub fn extend(out: &mut Vec<u8>, bytes: &[u8]) {
    if bytes.len() <= STEP_BYTES {
        return out.extend_from_slice(bytes);
    }
    out.reserve(bytes.len());
    for step in bytes.chunks(STEP_BYTES) {
        pace(step.len() as u64 / BYTES_PER_INSTRUCTION);
        out.extend_from_slice(step);
    }
}

#[cfg(test)]
mod tests;
