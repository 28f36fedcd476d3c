//! Time and chance, which a simulation replaces.

use sunstar_base::{Time, WallTime};

/// A host's clocks, and its only source of randomness.
pub trait Clock: 'static {
    /// The monotonic time. For leases it must also count while the machine is suspended.
    fn now(&self) -> Time;

    /// A monotonic time that is cheap to read, and may advance in steps of some milliseconds. The host reads it after
    /// each command, and reads [`now`](Self::now) only if it has changed.
    fn coarse(&self) -> Time {
        self.now()
    }

    /// The date. It only stamps entries, so it may be wrong or jump.
    fn wall(&self) -> WallTime;

    /// Completes once [`now`](Self::now) has reached `deadline`.
    ///
    /// A busy host passes a deadline that is over, to let others work. The runtime must then poll its I/O and its other
    /// tasks once before this completes.
    fn sleep_until(&self, deadline: Time) -> impl Future<Output = ()>;

    /// A random number that no other start of any host gets. The host calls this once. It tells answers to this start
    /// from answers to an earlier one by it, so a constant is unsafe.
    fn seed(&self) -> u64;
}
