//! Sets up logging, which writes each `tracing` event as one line to standard error.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;

use crate::server::config::log_filter::parse_filter;
use crate::server::config::settings::Settings;

pub(super) type LogFilterSetter = Box<dyn Fn(&str) + Send + Sync>;

/// Sends events that pass the filter of `settings` to standard error from now on.
///
/// # Panics
/// If the filter is invalid, which the configuration check rules out, or a subscriber is already installed.
pub(super) fn init(settings: &Settings) -> LogFilterSetter {
    let filter = parse_filter(&settings.log_level).expect("checked with the configuration");
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    if settings.logs_json {
        let builder = builder.json().flatten_event(true).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.init();
        Box::new(move |filter| apply_filter(filter, |filter| handle.reload(filter)))
    } else {
        let builder = builder.with_target(false).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.init();
        Box::new(move |filter| apply_filter(filter, |filter| handle.reload(filter)))
    }
}

fn apply_filter<E>(text: &str, reload: impl FnOnce(EnvFilter) -> Result<(), E>) {
    match parse_filter(text) {
        // Reloading fails only if the subscriber has been dropped.
        Ok(filter) => _ = reload(filter),
        Err(error) => tracing::error!(%error, "the log level stays as it was"),
    }
}
