//! The job and result types of `POST /reload`.

use serde::Serialize;

/// A job that reloads the node's settings and returns the unapplied ones. It blocks, so no core may run it.
pub type ReloadJob = Box<dyn FnOnce() -> Result<Vec<UnappliedSetting>, String> + Send>;

/// A setting that a reload did not apply.
#[derive(Clone, Debug, Serialize)]
pub struct UnappliedSetting {
    /// The setting's name, as `section.key`.
    pub setting: &'static str,
    /// Why the setting was not applied, and the remedy.
    pub reason: String,
}

impl UnappliedSetting {
    /// Returns the notice that the password setting has no effect once the default user has a password.
    pub fn password_ignored_notice() -> Self {
        let reason = "it gives only the first password, and the default user has one: \
                      change it with `sunstar ctl user set`";
        Self { setting: "security.password_file", reason: reason.to_owned() }
    }

    /// Warns in the log that the setting stays as it was.
    pub fn log(&self) {
        let Self { setting, reason } = self;
        tracing::warn!(setting, "not changed by the reload: {reason}");
    }
}
