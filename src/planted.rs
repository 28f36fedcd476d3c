//! Lists all crates' deliberate bugs (`base::planted`), for the tools that check that tests catch them.

const BY_CRATE: &[&[&str]] = &[
    sunstar_wal::PLANTED_BUGS,
    sunstar_reactor::PLANTED_BUGS,
    sunstar_merge::PLANTED_BUGS,
    sunstar_store::PLANTED_BUGS,
    sunstar_kv::PLANTED_BUGS,
    sunstar_client::PLANTED_BUGS,
    sunstar_txn::PLANTED_BUGS,
    sunstar_resp::PLANTED_BUGS,
    sunstar_peering::PLANTED_BUGS,
];

/// The name of each bug, once, crate by crate.
pub fn names() -> Vec<&'static str> {
    let (mut names, mut seen) = (BY_CRATE.concat(), std::collections::BTreeSet::new());
    names.retain(|&name| seen.insert(name));
    names
}

/// Stops a program that was asked for an unknown bug: its run would seem to show that the bug does no harm.
///
/// # Panics
/// If `SUNSTAR_MISTAKE` names no bug, in a build that has planted ones.
pub fn check_choice() {
    if let Some(name) = sunstar_base::planted::chosen() {
        assert!(names().contains(&name), "SUNSTAR_MISTAKE={name}: no such mistake");
    }
}
