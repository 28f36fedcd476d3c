//! TLS, users and rights on real nodes.

mod site;
mod tls;
mod users;
