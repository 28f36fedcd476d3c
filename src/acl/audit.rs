//! The audit log, which records each change with its author and outcome.

/// Logs that `author` has asked for `action`, which must hold no secret.
pub fn audit(author: &str, action: &str, outcome: &str) {
    tracing::info!(target: "sunstar::audit", by = author, action, outcome, "audit");
}
