//! Prints what simulated clusters of several sizes cost their nodes.
//!
//! It is a program of its own, because counting allocations would slow every other simulation.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use clap::Parser;
use sunstar_base::limits::NODES_MAX;
use sunstar_simulation::{ClusterSpec, NodeCosts, measure_costs};

/// Counts messages and memory in clusters with ten groups a node.
#[derive(Parser)]
struct Arguments {
    /// The sizes of the clusters.
    #[arg(required = true, value_parser = clap::value_parser!(u64).range(8..=NODES_MAX as u64))]
    nodes: Vec<u64>,
    /// Every node watches every other.
    #[arg(long)]
    full_mesh: bool,
}

fn main() {
    let arguments = Arguments::parse();
    println!(
        "nodes  node      sockets  idle msg/s  heap KiB  move: msg     KiB  crash: msg     KiB"
    );
    for nodes in arguments.nodes {
        let nodes = u16::try_from(nodes).expect("at most NODES_MAX");
        let shape = ClusterSpec {
            full_mesh_nodes_max: if arguments.full_mesh { usize::MAX } else { 0 },
            segment_bytes: 2 << 20,
            ..ClusterSpec::small(nodes.into(), 10 * u32::from(nodes))
        };
        let counted = measure_costs(1, shape, &|| ALLOCATED.load(Relaxed));
        for (name, costs) in ["ordinary", "master"].into_iter().zip(counted) {
            let NodeCosts {
                sockets_when_idle: sockets,
                idle_messages,
                traffic_per_slot_move: change,
                traffic_per_crash: crash,
                heap_bytes: memory,
            } = costs;
            println!(
                "{nodes:>5}  {name:<8} {sockets:>8} {idle_messages:>11} {:>9} {:>10} {:>7} {:>11} {:>7}",
                memory >> 10,
                change.messages,
                change.bytes >> 10,
                crash.messages,
                crash.bytes >> 10,
            );
        }
    }
}

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(unsafe_code, reason = "only an allocator sees all of the heap")]
// SAFETY: every call goes unchanged to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: `alloc` had the pointer from `System`, with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}
