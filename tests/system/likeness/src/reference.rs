//! The reference servers, whose replies count as correct.

/// A server to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reference {
    /// Redis 7.4, the version that a node reports. It decides wherever it has the command.
    Redis7,
    Redis8,
    Valkey9,
}

impl Reference {
    pub(crate) const ALL: [Self; 3] = [Self::Redis7, Self::Redis8, Self::Valkey9];

    /// The server that prints `text` for `--version`.
    pub(crate) fn of_version(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reference| {
            text.starts_with(match reference {
                Self::Redis7 => "Redis server v=7.4.",
                Self::Redis8 => "Redis server v=8.8.",
                Self::Valkey9 => "Valkey server v=9.",
            })
        })
    }

    /// Returns the server's label in `commands.txt`.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Redis7 => "redis7",
            Self::Redis8 => "redis8",
            Self::Valkey9 => "valkey9",
        }
    }
}
