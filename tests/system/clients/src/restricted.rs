//! Enables TLS on running nodes, and creates a user with few permissions.

use std::fs;
use std::path::PathBuf;

use sunstar_test_authority::Authority;

use crate::layout::Nodes;
use crate::programs::{Trouble, run};

/// The families that the user may run. `rights` tries what it may not.
pub(crate) const FAMILIES: [&str; 7] =
    ["strings", "numbers", "bits", "lifetimes", "pipelines", "transactions", "rights"];

/// Every program knows the name and the password. ioredis asks `INFO` whether a node is ready.
const USER: &str = "app on >app-secret ~{* ~pipelines:* %R~public \
    +@read +@write +@transaction +@connection +cluster -@dangerous +info";

/// Requires TLS and creates the user. Returns the authority's certificate.
///
/// # Errors
/// If a node refuses a step.
pub(crate) fn lock(nodes: &Nodes) -> Result<PathBuf, Trouble> {
    let authority = Authority::new(nodes.cluster.directory(), "ca");
    let certificate = authority.issue("node", &["127.0.0.1"]);
    // The rules of a user take up the rest of the line, so they stand behind the options.
    let ctl = |words: &[&str], rest: &str| {
        run(nodes.cluster.ctl().command(words).args(rest.split_whitespace()))
    };
    for mode in ["allow", "prefer", "require"] {
        let settings = format!(
            "[tls]\nmode = '{mode}'\nplain_ports = 'admin'\ncert_file = '{}'\nca_file = '{}'\n",
            certificate.display(),
            authority.file.display()
        );
        fs::write(&nodes.config, settings).expect("a writable directory");
        ctl(&["reload"], "")?;
    }
    ctl(&["user", "set"], USER)?;
    // The check itself reads the nodes' status, in the clear and without a login.
    ctl(&["user", "set"], "default -@all +info")?;
    Ok(authority.file)
}
