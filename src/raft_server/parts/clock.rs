//! Time and randomness, which a simulation can replace.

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

    /// The wall-clock time. It is used only to stamp entries, so it may be wrong or jump.
    fn wall(&self) -> WallTime;

    /// Completes once [`now`](Self::now) has reached `deadline`.
    ///
    /// A busy host passes an expired deadline to yield. The runtime must then poll its I/O and its other tasks once
    /// before this completes.
    fn sleep_until(&self, deadline: Time) -> impl Future<Output = ()>;

    /// Returns a random number that is unique to this start of this host. Called once. A constant is unsafe, because
    /// the host uses the seed to recognize responses meant for an earlier start.
    fn seed(&self) -> u64;
}
