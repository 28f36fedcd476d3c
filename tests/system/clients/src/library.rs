//! Fetches the client libraries that lock files pin, and runs their test programs.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::layout::Layout;
use crate::programs::{Trouble, run};

/// One way in which a library connects.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) name: &'static str,
    kind: Kind,
    /// The argument that selects this connection type in the test program.
    way: &'static str,
    pub(crate) layout: Layout,
}

/// A library; its program is in the folder of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    RedisPy,
    IoRedis,
    NodeRedis,
    RedisRs,
}

const fn client(name: &'static str, kind: Kind, way: &'static str, layout: Layout) -> Client {
    Client { name, kind, way, layout }
}

/// All tested combinations of library and connection type.
pub(crate) const CLIENTS: &[Client] = &[
    client("redis-py", Kind::RedisPy, "plain", Layout::Forwarding),
    client("ioredis", Kind::IoRedis, "plain", Layout::Forwarding),
    client("node-redis", Kind::NodeRedis, "plain", Layout::Forwarding),
    client("redis-rs", Kind::RedisRs, "sync", Layout::Forwarding),
    client("redis-rs async", Kind::RedisRs, "async", Layout::Forwarding),
    client("redis-py cluster", Kind::RedisPy, "cluster", Layout::Cluster),
    client("ioredis cluster", Kind::IoRedis, "cluster", Layout::Cluster),
    client("node-redis cluster", Kind::NodeRedis, "cluster", Layout::Cluster),
    client("redis-rs cluster", Kind::RedisRs, "cluster", Layout::Cluster),
    client("redis-rs cluster async", Kind::RedisRs, "cluster-async", Layout::Cluster),
];

impl Kind {
    const fn folder(self) -> &'static str {
        match self {
            Self::RedisPy => "redis-py",
            Self::IoRedis => "ioredis",
            Self::NodeRedis => "node-redis",
            Self::RedisRs => "redis-rs",
        }
    }

    /// Returns the directory of the library's test program and lock file.
    fn source(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(self.folder())
    }
}

/// Libraries that were fetched.
#[derive(Debug)]
pub(crate) struct Libraries {
    /// The installation directory. It lies beside this binary, so that `cargo clean` removes it.
    room: PathBuf,
    /// The CA certificate. If set, programs connect with TLS, as the user of `restricted`.
    pub(crate) authority: Option<PathBuf>,
}

impl Libraries {
    /// Fetches what the clients need.
    ///
    /// # Errors
    /// If a registry or a compiler refuses.
    pub(crate) fn fetch(clients: &[&Client]) -> Result<Self, Trouble> {
        let us = std::env::current_exe().expect("the kernel knows");
        let libraries = Self { room: us.with_file_name("clients-of-redis"), authority: None };
        for kind in [Kind::RedisPy, Kind::IoRedis, Kind::NodeRedis, Kind::RedisRs] {
            if clients.iter().any(|client| client.kind == kind) {
                println!("fetching {}", kind.folder());
                libraries.fetch_one(kind)?;
            }
        }
        Ok(libraries)
    }

    pub(crate) fn trusting(&self, authority: PathBuf) -> Self {
        Self { room: self.room.clone(), authority: Some(authority) }
    }

    fn fetch_one(&self, kind: Kind) -> Result<(), Trouble> {
        let (room, source) = (self.room.join(kind.folder()), kind.source());
        match kind {
            Kind::RedisPy => {
                if !room.join("bin/pip").exists() {
                    run(Command::new("python3").args(["-m", "venv"]).arg(&room))?;
                }
                let mut pip = Command::new(room.join("bin/pip"));
                pip.args(["install", "--quiet", "--disable-pip-version-check", "--requirement"]);
                run(pip.arg(source.join("requirements.txt")))?;
            }
            Kind::IoRedis | Kind::NodeRedis => {
                let copy = |name| std::fs::copy(source.join(name), room.join(name)).map(drop);
                std::fs::create_dir_all(&room)
                    .and_then(|()| copy("package.json"))
                    .and_then(|()| copy("package-lock.json"))
                    .map_err(|source| Trouble::NotRun { command: "npm ci".to_owned(), source })?;
                let mut npm = Command::new("npm");
                npm.args(["ci", "--no-audit", "--no-fund", "--prefix"]).arg(&room);
                run(npm.current_dir(&room))?;
            }
            Kind::RedisRs => {
                let mut cargo = Command::new("cargo");
                cargo.args(["build", "--quiet", "--locked", "--target-dir"]).arg(&room);
                run(cargo.current_dir(&source))?;
            }
        }
        Ok(())
    }

    /// The program of a client, which is to connect to `address`.
    pub(crate) fn program(&self, client: &Client, address: &str) -> Command {
        let (room, source) = (self.room.join(client.kind.folder()), client.kind.source());
        let mut program = match client.kind {
            Kind::RedisPy => {
                let mut python = Command::new(room.join("bin/python"));
                // No compiled copies beside the source.
                python.arg("-B").arg(source.join("check.py"));
                python
            }
            Kind::IoRedis | Kind::NodeRedis => {
                let mut node = Command::new("node");
                node.env("NODE_PATH", room.join("node_modules")).arg(source.join("check.js"));
                node
            }
            Kind::RedisRs => Command::new(room.join("debug/sunstar-clients-redis-rs")),
        };
        program.args([client.way, address]);
        if let Some(file) = &self.authority {
            program.env("RESTRICTED", "1");
            program.env("SSL_CERT_FILE", file).env("NODE_EXTRA_CA_CERTS", file);
        }
        program
    }
}

#[cfg(test)]
mod tests {
    /// The recipes in the documentation must be the code that the test programs run.
    #[test]
    fn recipes_are_those_of_the_programs() {
        let programs = [
            include_str!("../redis-py/check.py"),
            include_str!("../ioredis/check.js"),
            include_str!("../node-redis/check.js"),
            include_str!("../redis-rs/src/main.rs"),
        ];
        let blocks = include_str!("../../../../docs/recipes.md").split("```").skip(1).step_by(2);
        let recipes: Vec<&str> = blocks
            .filter_map(|block| block.split_once('\n'))
            .filter(|(language, _)| ["python", "js", "rust"].contains(language))
            .map(|(_, recipe)| recipe)
            .collect();
        assert_eq!(recipes.len(), programs.len());
        for (recipe, program) in recipes.iter().zip(programs) {
            assert!(program.contains(recipe.trim_end()), "not in its program:\n{recipe}");
        }
    }
}
