//! What `POST /reload` runs, and what it answers.

use serde::Serialize;

/// The name by which log filters know the warnings of a reload.
const LOG_TARGET: &str = "sunstar_io::reloading";

/// Reloads the node's settings, and returns those that stay, or why all do. It blocks, so no core may run it.
pub type ReloadJob = Box<dyn FnOnce() -> Result<Vec<Unchanged>, String> + Send>;

/// A setting that a reload did not apply.
#[derive(Clone, Debug, Serialize)]
pub struct Unchanged {
    /// `section.key`.
    pub setting: &'static str,
    /// Cause and remedy.
    pub reason: String,
}

impl Unchanged {
    /// Says that the password of a running cluster is not a setting.
    pub fn password() -> Self {
        let reason = "it gives only the first password, and the cluster has stored its users: \
                      change the password with `sunstar ctl user set`";
        Self { setting: "security.password_file", reason: reason.to_owned() }
    }

    /// Warns in the log that the setting stays as it was.
    pub fn log(&self) {
        let Self { setting, reason } = self;
        tracing::warn!(target: LOG_TARGET, setting, "not changed by the reload: {reason}");
    }
}
