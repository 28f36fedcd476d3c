//! The permissions that routes require, and their mapping to ACL rules.

use std::net::SocketAddr;

use sunstar_acl::{CommandRequest, LoginError, User};
use sunstar_client::Credentials;
use sunstar_commands::Id;
use sunstar_commands::rights::KeyAccess;

/// The permission that a user needs for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Reading status and metrics.
    ReadStatus,
    /// Changing only this node. Works even while the node is partitioned, for example by an expired certificate.
    ManageNode,
    /// Permission to make administrative changes to the cluster.
    ChangeCluster,
    /// Making nodes write all keys to a location chosen by the caller, or delete backups.
    BackUp,
    /// Reading data that may reveal key names.
    ReadKeyNames,
    /// Reading the table of users.
    ListUsers,
    /// Changing the table of users.
    EditUsers,
}

/// The details of an HTTP request that core 0 needs to authorize it.
pub struct AuthRequest {
    /// The request's Basic authentication credentials, if any.
    pub credentials: Option<Credentials>,
    /// The client's address.
    pub client: SocketAddr,
    /// The permission that the request's route requires.
    pub permission: Permission,
    /// Whether a user without a password will not do, because a foreign page may have sent the request.
    pub needs_password: bool,
    /// The request's method and path.
    pub route: String,
}

/// Why a request is not admitted.
pub enum AuthError {
    /// The client is not authenticated.
    LoginFailed(LoginError),
    /// The user lacks this permission.
    MissingPermission(Permission),
    /// The request is addressed to a foreign name, and its user has no password.
    ForeignName,
    /// The node reaches no majority, so it cannot confirm that the user still has the permission.
    NoQuorum,
}

impl Permission {
    /// Whether `user` has this permission.
    pub fn is_held_by(self, user: &User) -> bool {
        let may_run = |id: Id| user.permits(CommandRequest::by_name(id.command()), None);
        match self {
            Self::ReadStatus => may_run(Id::INFO) || Self::ManageNode.is_held_by(user),
            Self::ManageNode | Self::ChangeCluster => {
                user.permits(CommandRequest::for_admin(), None)
            }
            Self::ReadKeyNames | Self::BackUp => {
                user.permits(CommandRequest::for_admin(), Some(KeyAccess::READ))
            }
            Self::ListUsers => may_run(Id::ACL_LIST),
            Self::EditUsers => may_run(Id::ACL_SETUSER),
        }
    }

    pub(super) const fn acl_rule(self) -> &'static str {
        match self {
            Self::ReadStatus => "+info",
            Self::ManageNode | Self::ChangeCluster => "+@admin",
            Self::ReadKeyNames | Self::BackUp => "+@admin %R~*",
            Self::ListUsers => "+acl|list",
            Self::EditUsers => "+acl|setuser",
        }
    }

    /// Whether routes that require this permission change cluster-wide state.
    pub const fn changes_cluster(self) -> bool {
        matches!(self, Self::ChangeCluster | Self::BackUp | Self::EditUsers)
    }
}
