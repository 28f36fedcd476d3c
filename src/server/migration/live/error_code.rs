//! Classifies Redis error replies. No other import code inspects error texts.

use sunstar_client::Reply;

/// The category of a Redis error, determined by its code, or by its wording for two kinds of `ERR`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorCategory {
    /// The server is temporarily unable to serve requests.
    Unavailable,
    /// A replica has lost its primary.
    NoPrimary,
    /// The key's slot is on another server, or is being migrated.
    Redirected,
    NeedsPassword,
    /// The user lacks a permission.
    Denied,
    WrongType,
    /// The server does not have the command, or it was renamed.
    UnknownCommand,
    /// The server is not in cluster mode.
    ClusterDisabled,
    /// An error with the generic code `ERR` that no other variant covers.
    GenericErr,
    Other,
}

impl ErrorCategory {
    pub(super) fn from_message(error: &str) -> Self {
        match error.split(' ').next().unwrap_or_default() {
            "LOADING" | "BUSY" | "CLUSTERDOWN" | "MASTERDOWN" => Self::Unavailable,
            "NOMASTERLINK" => Self::NoPrimary,
            "MOVED" | "ASK" | "TRYAGAIN" => Self::Redirected,
            "NOAUTH" => Self::NeedsPassword,
            "NOPERM" => Self::Denied,
            "WRONGTYPE" => Self::WrongType,
            "ERR" if error.starts_with("ERR unknown command") => Self::UnknownCommand,
            _ if error.contains("cluster support disabled") => Self::ClusterDisabled,
            "ERR" => Self::GenericErr,
            _ => Self::Other,
        }
    }

    /// Classifies an error reply. Returns `None` for other replies.
    pub(super) fn from_reply(reply: &Reply) -> Option<Self> {
        if let Reply::Error(error) = reply { Some(Self::from_message(error)) } else { None }
    }

    pub(super) const fn has_err_prefix(self) -> bool {
        matches!(self, Self::UnknownCommand | Self::ClusterDisabled | Self::GenericErr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_redis_are_told_apart() {
        for (error, code) in [
            ("BUSY Redis is busy running a script", ErrorCategory::Unavailable),
            ("BUSYKEY Target key name already exists.", ErrorCategory::Other),
            ("NOPERM User u has no permissions to run the 'dump' command", ErrorCategory::Denied),
            (
                "ERR unknown command 'DUMP', with args beginning with: ",
                ErrorCategory::UnknownCommand,
            ),
            ("ERR This instance has cluster support disabled", ErrorCategory::ClusterDisabled),
            ("ERR The command has no key arguments", ErrorCategory::GenericErr),
        ] {
            assert_eq!(ErrorCategory::from_message(error), code, "{error}");
            assert_eq!(code.has_err_prefix(), error.starts_with("ERR "), "{error}");
        }
    }
}
