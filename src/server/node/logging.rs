//! Where `tracing` events go: standard error, one line each.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;

use crate::server::config::log_filter::read_filter;
use crate::server::config::settings::Settings;

/// Has events pass another filter from now on.
pub(super) type Refilter = Box<dyn Fn(&str) + Send + Sync>;

/// Sends events that pass the filter of `settings` to standard error from now on.
///
/// # Panics
/// If the filter is not one, or a destination was set before: the configuration is checked, and this
/// is called once.
pub(super) fn start(settings: &Settings) -> Refilter {
    let filter = read_filter(&settings.log_level).expect("checked with the configuration");
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    if settings.logs_json {
        let builder = builder.json().flatten_event(true).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.init();
        Box::new(move |filter| take(filter, |filter| handle.reload(filter)))
    } else {
        let builder = builder.with_target(false).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.init();
        Box::new(move |filter| take(filter, |filter| handle.reload(filter)))
    }
}

fn take<E>(text: &str, reload: impl FnOnce(EnvFilter) -> Result<(), E>) {
    match read_filter(text) {
        // It fails only where nothing logs any more.
        Ok(filter) => _ = reload(filter),
        Err(error) => tracing::error!(%error, "the log level stays as it was"),
    }
}
