//! The bodies of the fuzz targets, for the binaries beside them.

mod bodies;

/// Returns the body of the target called `name`.
pub fn body(name: &str) -> fn(&[u8]) {
    bodies::target(name).body
}

/// Every target's name and valid inputs.
pub fn seeds() -> impl Iterator<Item = (&'static str, Vec<Vec<u8>>)> {
    bodies::TARGETS.iter().map(|target| (target.name, (target.seeds)()))
}
