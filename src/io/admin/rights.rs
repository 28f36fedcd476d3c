//! The rights that routes take, and who holds them.

use std::net::SocketAddr;

use sunstar_acl::{Categories, Demand, LoginError, User};
use sunstar_client::Credentials;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Look,
    /// Concerns this node only, so it works while the node is cut off, perhaps by an expired certificate.
    Manage,
    Change,
    ListUsers,
    EditUsers,
}

/// A request that core 0 is to judge.
pub(crate) struct Admission {
    pub(crate) credentials: Option<Credentials>,
    pub(crate) from: SocketAddr,
    pub(crate) right: Right,
    /// Method and path.
    pub(crate) route: String,
}

pub(crate) enum Denied {
    Login(LoginError),
    Right(Right),
    /// The node cannot tell whether the user still has the right.
    CutOff,
}

impl Right {
    pub(crate) fn is_held_by(self, user: &User) -> bool {
        let acl = |word| Demand {
            command: "acl",
            first_argument: Some(word),
            ..Demand::administration()
        };
        let info = Demand {
            command: "info",
            first_argument: None,
            categories: Categories::of(&["@dangerous", "@slow"]),
        };
        match self {
            Self::Look => user.permits(info, None) || Self::Manage.is_held_by(user),
            Self::Manage | Self::Change => user.permits(Demand::administration(), None),
            Self::ListUsers => user.permits(acl(b"list"), None),
            Self::EditUsers => user.permits(acl(b"setuser"), None),
        }
    }

    /// The rule that grants it.
    pub(super) const fn rule(self) -> &'static str {
        match self {
            Self::Look => "+info",
            Self::Manage | Self::Change => "+@admin",
            Self::ListUsers => "+acl|list",
            Self::EditUsers => "+acl|setuser",
        }
    }

    pub(crate) const fn changes_cluster(self) -> bool {
        matches!(self, Self::Change | Self::EditUsers)
    }
}
