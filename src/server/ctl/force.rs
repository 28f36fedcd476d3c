//! The `--force` flag, which allows a change that the shard master would reject as harmful.

use clap::{Arg, ArgMatches};
use sunstar_cli::bool_flag;

pub(super) fn force_flag() -> Arg {
    let help = "Go on even if a node becomes too full, is away, or a group then survives less";
    bool_flag("force", help)
}

/// Returns whether `--force` was given. False if the command has no `--force` flag.
pub(super) fn is_forced(matches: &ArgMatches) -> bool {
    matches.try_get_one::<bool>("force").ok().flatten() == Some(&true)
}
