//! Metrics and health rules.
