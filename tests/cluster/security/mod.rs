//! TLS, users and rights on real nodes.

mod sessions;
mod site;
mod tls;
mod users;
