//! `sunstar import`: chooses the kind of source, and prints the report however the import ends.

use std::fs;
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};
use sunstar_cli::failure::Failure;
use sunstar_remote::client_port;

use super::options::Options;
use super::report::Report;
use super::{files, live};

/// `sunstar import`.
///
/// # Errors
/// Why the command has failed, with its exit code.
pub fn import(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let mut options = Options::from_arg_matches(matches).map_err(Failure::usage)?;
    let url = options.url().cloned();
    if url.is_some() && options.sources.len() > 1 {
        return Err(Failure::usage(
            "give either files or one URL; for a Redis Cluster, any one node",
        ));
    }
    let mut report = Report::new(&options)?;
    let checked = if options.dry_run { Ok(()) } else { find_target(&mut options) };
    let outcome = checked.and_then(|()| match url {
        Some(url) => live::import(&url.to_string_lossy(), &options, &mut report),
        None => files::import(&options, &mut report),
    });
    let outcome = outcome.and(report.skipped.flush());
    let outcome = outcome.map_err(|failure| with_leftovers(failure, &options, &report));
    report.print(&options, outcome.as_ref().err());
    outcome.map(|()| ExitCode::SUCCESS)
}

fn find_target(options: &mut Options) -> Result<(), Failure> {
    client_port::check(&options.target)?;
    options.cluster = client_port::cluster(&options.target)?;
    Ok(())
}

/// Every remedy ends in another attempt. Adds what that needs because of what this one leaves behind.
fn with_leftovers(mut failure: Failure, options: &Options, report: &Report) -> Failure {
    let needs_empty_target = !(options.flush || options.merge || options.dry_run);
    if report.has_begun && needs_empty_target && !failure.covers_leftovers {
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
