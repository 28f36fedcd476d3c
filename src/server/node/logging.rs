//! Sets up logging, which writes each `tracing` event as one line to standard error.

use std::io::{IsTerminal, Write};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use crate::server::config::log_filter::parse_filter;
use crate::server::config::settings::Settings;

pub(super) type LogFilterSetter = Box<dyn Fn(&str) + Send + Sync>;

/// Sends events that pass the filter of `settings` through `writer` to standard error from now on.
///
/// # Panics
/// If the filter is invalid, which the configuration check rules out, or a subscriber is already installed.
pub(super) fn init<W: Write + 'static>(settings: &Settings, writer: fn() -> W) -> LogFilterSetter {
    let filter = parse_filter(&settings.log_level).expect("checked with the configuration");
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(BoxMakeWriter::new(writer))
        // The library would report a failed write by a macro that panics.
        .log_internal_errors(false)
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
