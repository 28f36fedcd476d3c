//! Parses the log level and log filters.

use sunstar_cli::suggestions::closest_name;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Parses a level, or filters such as `info,sunstar::io=debug`.
///
/// # Errors
/// A message that names the invalid part. A bare word must be a level, because treating it as a module name would
/// silence all logging.
pub(crate) fn parse_filter(text: &str) -> Result<EnvFilter, String> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (module, level) = part.rsplit_once('=').unwrap_or(("", part));
        let is_module = module.is_empty() && (part.contains("::") || part == "sunstar");
        if !is_module && !part.contains('[') && level.parse::<LevelFilter>().is_err() {
            let near = closest_name(&level.to_ascii_lowercase(), LEVELS.into_iter())
                .filter(|known| level.to_ascii_lowercase().starts_with(&known[..1]));
            let hint = near.map_or_default(|known| format!("; did you mean `{known}`?"));
            return Err(format!(
                "`{level}` is no level: write error, warn, info, debug or trace{hint}"
            ));
        }
    }
    // Rewrite `sunstar::io` to `sunstar_io` and so on, because log events carry the name of their own crate.
    let text = ["admin", "client", "io", "peering", "reactor", "resp"]
        .iter()
        .fold(text.to_owned(), |text, name| {
            text.replace(&format!("sunstar::{name}"), &format!("sunstar_{name}"))
        });
    EnvFilter::try_new(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_paths_map_to_crate_names() {
        for module in ["reactor", "io::ring"] {
            let filter = parse_filter(&format!("sunstar::{module}=debug")).expect("a filter");
            assert_eq!(filter.to_string(), format!("sunstar_{module}=debug"));
        }
    }

    #[test]
    fn levels_and_filters_are_read_and_other_words_are_not() {
        for text in
            ["info", "WARN", "off", "info,sunstar::io=debug", "sunstar=trace", "sunstar::io"]
        {
            assert!(parse_filter(text).is_ok(), "{text}");
        }
        for (text, cause) in [
            ("verbose", "`verbose` is no level"),
            ("inof", "did you mean `info`?"),
            ("info,sunstar::io=dbug", "did you mean `debug`?"),
        ] {
            let error = parse_filter(text).expect_err(text);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
