//! The rights that routes take, and who holds them.

use std::net::SocketAddr;

use sunstar_acl::{Demand, LoginError, User};
use sunstar_client::Credentials;
use sunstar_commands::Id;
use sunstar_commands::rights::KeyAccess;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Look,
    /// Concerns this node only, so it works while the node is cut off, perhaps by an expired certificate.
    Manage,
    Change,
    /// A change that has nodes write all keys to a place of the caller's choice, or delete backups.
    BackUp,
    SeeKeys,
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
        let may_run = |id: Id| user.permits(Demand::of(id.command()), None);
        match self {
            Self::Look => may_run(Id::INFO) || Self::Manage.is_held_by(user),
            Self::Manage | Self::Change => user.permits(Demand::administration(), None),
            Self::SeeKeys | Self::BackUp => {
                user.permits(Demand::administration(), Some(KeyAccess::READ))
            }
            Self::ListUsers => may_run(Id::ACL_LIST),
            Self::EditUsers => may_run(Id::ACL_SETUSER),
        }
    }

    /// The rule that grants it.
    pub(super) const fn rule(self) -> &'static str {
        match self {
            Self::Look => "+info",
            Self::Manage | Self::Change => "+@admin",
            Self::SeeKeys | Self::BackUp => "+@admin %R~*",
            Self::ListUsers => "+acl|list",
            Self::EditUsers => "+acl|setuser",
        }
    }

    pub(crate) const fn changes_cluster(self) -> bool {
        matches!(self, Self::Change | Self::BackUp | Self::EditUsers)
    }
}
