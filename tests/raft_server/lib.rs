//! Empty: a package needs a library for its tests to enable one of its own features.
