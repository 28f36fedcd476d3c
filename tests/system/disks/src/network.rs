//! Network namespaces, which let several clusters use the same loopback addresses.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::{Result, at, programs};

/// A network namespace with a loopback; gone when dropped and left by all.
#[derive(Debug)]
pub struct Network {
    name: String,
}

impl Network {
    /// Creates a namespace. `name` must be unique.
    ///
    /// # Errors
    /// If a system operation fails.
    pub fn create(name: &str) -> Result<Self> {
        programs::run("ip", &["netns", "add", name])?;
        let network = Self { name: name.to_owned() };
        programs::run("ip", &["-n", name, "link", "set", "lo", "up"])?;
        Ok(network)
    }

    /// Returns the namespace's name for `ip netns`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the namespace's path under `/run/netns`.
    pub fn path(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.name)
    }

    /// Moves the calling thread into the namespace, with its future connections and child processes.
    ///
    /// # Errors
    /// If a system operation fails.
    pub fn enter(&self) -> Result<()> {
        let path = self.path();
        let namespace = File::open(&path).map_err(at("open", &path))?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(|error| at("enter", &path)(error.into()))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Err(error) = programs::run("ip", &["netns", "delete", &self.name]) {
            eprintln!("the network {} stays: {error}", self.name);
        }
    }
}
