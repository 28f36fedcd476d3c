//! `--force`: a change that the shard master would refuse as harmful.

use clap::{Arg, ArgAction, ArgMatches};

pub(super) fn force() -> Arg {
    Arg::new("force")
        .long("force")
        .action(ArgAction::SetTrue)
        .help("Go on even if a node becomes too full, is away, or a group then survives less")
}

/// False for a command that has no such flag.
pub(super) fn is_forced(matches: &ArgMatches) -> bool {
    matches.try_get_one::<bool>("force").ok().flatten() == Some(&true)
}
