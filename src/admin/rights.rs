//! The rights that routes take, and who holds them.

use std::net::SocketAddr;

use sunstar_acl::{Demand, LoginError, User};
use sunstar_client::Credentials;
use sunstar_commands::Id;
use sunstar_commands::rights::KeyAccess;

/// What a user must be allowed in order to use a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Reading status and metrics.
    Look,
    /// A change to this node only, which works while the node is cut off, perhaps by an expired certificate.
    Manage,
    /// A change to the cluster.
    Change,
    /// A change that has nodes write all keys to a place of the caller's choice, or delete backups.
    BackUp,
    /// Reading what may show the names of keys.
    SeeKeys,
    /// Reading the table of users.
    ListUsers,
    /// Changing the table of users.
    EditUsers,
}

/// A request that core 0 is to judge.
pub struct Admission {
    /// The user and password of its Basic authentication, if it has any.
    pub credentials: Option<Credentials>,
    /// The client's address.
    pub from: SocketAddr,
    /// The right that its route takes.
    pub right: Right,
    /// The request's method and path.
    pub route: String,
}

/// Why a request is not admitted.
pub enum Denied {
    /// The client is not authenticated.
    Login(LoginError),
    /// The user lacks this right.
    Right(Right),
    /// The node cannot tell whether the user still has the right.
    CutOff,
}

impl Right {
    /// Whether `user` has this right.
    pub fn is_held_by(self, user: &User) -> bool {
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

    /// The ACL rule that grants this right.
    pub(super) const fn rule(self) -> &'static str {
        match self {
            Self::Look => "+info",
            Self::Manage | Self::Change => "+@admin",
            Self::SeeKeys | Self::BackUp => "+@admin %R~*",
            Self::ListUsers => "+acl|list",
            Self::EditUsers => "+acl|setuser",
        }
    }

    /// Whether a route that takes this right changes more than the node that serves it.
    pub const fn changes_cluster(self) -> bool {
        matches!(self, Self::Change | Self::BackUp | Self::EditUsers)
    }
}
