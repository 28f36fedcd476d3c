//! `sunstar import`: chooses the kind of source, and prints the report however the import ends.

use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};

use super::options::Options;
use super::report::Report;
use super::{files, live};
use crate::server::failure::Failure;

pub(crate) fn import(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let options = Options::from_arg_matches(matches).map_err(Failure::usage)?;
    let url = options.sources.iter().find(|source| is_url(source));
    if url.is_some() && options.sources.len() > 1 {
        return Err(Failure::usage(
            "give either files or one URL; for a Redis Cluster, any one node",
        ));
    }
    let mut report = Report::new(&options)?;
    let outcome = match url {
        Some(url) => live::import(&url.to_string_lossy(), &options, &mut report),
        None => files::import(&options, &mut report),
    };
    let outcome = outcome.and(report.skipped.flush());
    report.print(&options, outcome.as_ref().err());
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Mistyped URLs count too, because an error about a missing file would print their password.
fn is_url(source: &Path) -> bool {
    source.to_string_lossy().contains([':', '@']) && !source.exists()
}
