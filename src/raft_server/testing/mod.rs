//! Parts in memory, with seeded faults, for tests of your state machine.
