//! `sunstar import`: chooses the kind of source, and prints the report however the import ends.
//!
//! Function libraries are stored before the keys. If the target refuses one, as when together they exceed 1 MiB, no key
//! is changed, but other libraries may have been replaced. A dry run does not detect that.

use std::fs;
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};
use sunstar_cli::failure::Failure;
use sunstar_remote::client_port;

use super::options::Options;
use super::report::Report;
use super::{files, live};

/// Runs `sunstar import`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn import(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let mut options = Options::from_arg_matches(matches).map_err(Failure::usage)?;
    let url = options.source_url().cloned();
    if url.is_some() && options.sources.len() > 1 {
        return Err(Failure::usage(
            "give either files or one URL; for a Redis Cluster, any one node",
        ));
    }
    let mut report = Report::new(&options)?;
    let checked = if options.dry_run { Ok(()) } else { identify_target(&mut options) };
    let outcome = checked.and_then(|()| match url {
        Some(url) => live::import(&url.to_string_lossy(), &options, &mut report),
        None => files::import(&options, &mut report),
    });
    let outcome = outcome.and(report.skipped.flush());
    let outcome = outcome.map_err(|failure| with_cleanup_hints(failure, &options, &report));
    report.print(&options, outcome.as_ref().err());
    outcome.map(|()| ExitCode::SUCCESS)
}

fn identify_target(options: &mut Options) -> Result<(), Failure> {
    client_port::check_targets(&options.target)?;
    options.cluster = client_port::fetch_cluster_id(&options.target)?;
    Ok(())
}

/// Adds advice on cleaning up the keys and the skipped-keys file that a failed import leaves, before a retry.
fn with_cleanup_hints(mut failure: Failure, options: &Options, report: &Report) -> Failure {
    let needs_empty_target = !(options.flush || options.merge || options.dry_run);
    if report.may_have_written_keys && needs_empty_target && !failure.has_cleanup_hint {
        failure.text += ". The target may now hold some of the keys, so also add --flush";
    }
    if let Some(list) = &options.skipped_file {
        let is_empty = fs::metadata(list).is_ok_and(|found| found.len() == 0);
        if !is_empty || fs::remove_file(list).is_err() {
            let (text, list) = (failure.text, list.display());
            failure.text =
                format!("{text}. {list} lists what was skipped: remove it before the next attempt");
        }
    }
    failure
}
