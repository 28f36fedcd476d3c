//! What the errors of a Redis server mean. No other code of the import reads their texts.

use sunstar_client::Reply;

/// An error's meaning, by its first word. Two that have only the general code `ERR` are known by their wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorCode {
    /// The server cannot answer now.
    Unavailable,
    /// A replica has lost its primary.
    NoPrimary,
    /// The key's slot is at another server, or on its way there.
    Redirected,
    NeedsPassword,
    /// The user lacks a right.
    Denied,
    WrongType,
    /// The command does not exist there, or was renamed.
    UnknownCommand,
    /// The server is not in cluster mode.
    NoCluster,
    /// Any other `ERR`.
    General,
    /// Any other code.
    Other,
}

impl ErrorCode {
    pub(super) fn of(error: &str) -> Self {
        match error.split(' ').next().unwrap_or_default() {
            "LOADING" | "BUSY" | "CLUSTERDOWN" | "MASTERDOWN" => Self::Unavailable,
            "NOMASTERLINK" => Self::NoPrimary,
            "MOVED" | "ASK" | "TRYAGAIN" => Self::Redirected,
            "NOAUTH" => Self::NeedsPassword,
            "NOPERM" => Self::Denied,
            "WRONGTYPE" => Self::WrongType,
            "ERR" if error.starts_with("ERR unknown command") => Self::UnknownCommand,
            _ if error.contains("cluster support disabled") => Self::NoCluster,
            "ERR" => Self::General,
            _ => Self::Other,
        }
    }

    /// `None` if the reply is no error.
    pub(super) fn in_reply(reply: &Reply) -> Option<Self> {
        if let Reply::Error(error) = reply { Some(Self::of(error)) } else { None }
    }

    /// Whether Redis gives this error the code `ERR`.
    pub(super) const fn is_general(self) -> bool {
        matches!(self, Self::UnknownCommand | Self::NoCluster | Self::General)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_redis_are_told_apart() {
        for (error, code) in [
            ("BUSY Redis is busy running a script", ErrorCode::Unavailable),
            ("BUSYKEY Target key name already exists.", ErrorCode::Other),
            ("NOPERM User u has no permissions to run the 'dump' command", ErrorCode::Denied),
            ("ERR unknown command 'DUMP', with args beginning with: ", ErrorCode::UnknownCommand),
            ("ERR This instance has cluster support disabled", ErrorCode::NoCluster),
            ("ERR The command has no key arguments", ErrorCode::General),
        ] {
            assert_eq!(ErrorCode::of(error), code, "{error}");
            assert_eq!(code.is_general(), error.starts_with("ERR "), "{error}");
        }
    }
}
