//! Default settings beside one group and beside a group on every core, on nodes with many cores.

use std::num::NonZeroUsize;
use std::str::FromStr;

use super::contest;
use super::contestant::{Contestant, Via};
use super::results::Results;
use crate::error::BenchError;
use crate::nodes::Shape;
use crate::rig::{self, Load, Rig};

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Clusters as nodes x cores, one after the other.
    #[arg(long, value_delimiter = ',', default_value = "3x4,1x16")]
    layouts: Vec<Layout>,
    #[command(flatten)]
    rig: rig::Options,
}

/// The size of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) nodes: usize,
    /// Of each node.
    pub(crate) cores: usize,
}

impl Layout {
    fn shape(self) -> Shape {
        Shape { nodes: self.nodes, cores: self.cores, ..Shape::forwarding() }
    }
}

impl FromStr for Layout {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let count = |text: &str| text.parse().ok().filter(|&count| count > 0);
        text.split_once('x')
            .and_then(|(nodes, cores)| Some(Self { nodes: count(nodes)?, cores: count(cores)? }))
            .ok_or("write nodes and cores as in 3x4, each at least 1")
    }
}

/// Measures and prints.
pub(super) fn run(options: &Options) -> Result<(), BenchError> {
    options.rig.valkey.version()?;
    let rig = Rig::new(&options.rig)?;
    for &layout in &options.layouts {
        rig.interrupt.explain(measure(&rig, layout))?.print(layout.shape());
    }
    Ok(())
}

/// Measures clusters of one size that differ in their groups.
///
/// # Errors
/// If a cluster does not start, or a command fails.
pub(crate) fn measure(rig: &Rig, layout: Layout) -> Result<Results, BenchError> {
    let with_groups = |count| Shape { groups: NonZeroUsize::new(count), ..layout.shape() };
    let spread = with_groups(layout.nodes * layout.cores);
    let start = |name, shape| Contestant::sunstar(rig, &rig.sunstar, name, shape, Via::Leader);
    let mut contestants = [
        start("One group", with_groups(1))?,
        start("Default", layout.shape())?,
        start("Spread", spread)?,
        start("Spread, unordered", Shape { unordered: true, ..spread })?,
    ];
    let loads = [Load::set(), Load::set().pipelined(), Load::get().pipelined(), Load::mset()];
    contest::run(rig, &mut contestants, loads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_has_nodes_and_cores() {
        assert_eq!("3x4".parse(), Ok(Layout { nodes: 3, cores: 4 }));
        for text in ["3", "0x4", "3x0", "3x4x5"] {
            assert!(text.parse::<Layout>().is_err(), "{text}");
        }
    }
}
