//! Chooses the CPUs of pinned cores.
//!
//! Two hyperthreads of one physical core do little more than one, so every physical core comes before any second
//! thread. Cores exchange messages, so one NUMA node is filled before the next.
//!
//! A node claims each of its CPUs by an abstract socket. The other nodes of its network namespace see those, whoever
//! runs them, and the kernel frees them however the process ends.

use std::collections::BTreeSet;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use glommio::{CpuLocation, CpuSet};
use sunstar_base::collections::ColdSort;

/// Where the CPUs that a node may use lie in the machine.
#[derive(Debug)]
pub struct Topology(Vec<Cpu>);

#[derive(Clone, Copy, Debug)]
struct Cpu {
    number: usize,
    /// `None` if the kernel does not say, as in some containers.
    physical_core: Option<usize>,
    numa_node: usize,
}

/// The CPUs of a node's cores. Other nodes avoid them until this is dropped.
#[derive(Debug)]
pub struct PinnedCpus {
    /// The CPU of each core, and then the other CPUs that the node may use.
    pub order: Vec<usize>,
    /// How many cores are on a CPU of another node.
    shared_count: usize,
    _claims: Vec<UnixDatagram>,
}

impl Topology {
    /// Looks up `cpus`.
    pub fn read(cpus: &[usize]) -> Self {
        let online: Vec<CpuLocation> = CpuSet::online().into_iter().flatten().collect();
        let locate = |&number: &usize| {
            let found = online.iter().find(|it| it.cpu == number);
            let numa_node = found.map_or(0, |it| it.numa_node);
            Cpu { number, physical_core: found.map(|it| it.core), numa_node }
        };
        Self(cpus.iter().map(locate).collect())
    }

    /// Counts the CPUs, their physical cores and their NUMA nodes.
    pub fn describe(&self) -> String {
        let physical = self.0.iter().filter(|it| self.thread_rank(it) == 0).count();
        let numa = self.0.iter().map(|it| it.numa_node).collect::<BTreeSet<_>>().len();
        format!("CPUs: {}, physical cores: {physical}, NUMA nodes: {numa}", self.0.len())
    }

    /// Takes the best CPUs for `core_count` cores. Those of other nodes are taken last.
    pub fn claim(&self, core_count: usize) -> PinnedCpus {
        self.claim_under("sunstar/cpu", core_count)
    }

    fn claim_under(&self, prefix: &str, core_count: usize) -> PinnedCpus {
        let mut best_first = self.0.clone();
        best_first.cold_sort_by_key(|it| (self.thread_rank(it), it.numa_node, it.number));
        let (mut order, mut of_others, mut claims) = (Vec::new(), Vec::new(), Vec::new());
        for Cpu { number, .. } in best_first {
            let name = SocketAddr::from_abstract_name(format!("{prefix}/{number}"));
            let claim = (order.len() < core_count).then(|| UnixDatagram::bind_addr(&name?));
            match claim.transpose() {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => of_others.push(number),
                // A sandbox that forbids the socket hides the other nodes too.
                claim => {
                    order.push(number);
                    claims.extend(claim.ok().flatten());
                }
            }
        }
        let shared_count = core_count.saturating_sub(order.len());
        order.extend(of_others);
        PinnedCpus { order, shared_count, _claims: claims }
    }

    /// How many of the CPUs are earlier threads of the physical core of `cpu`.
    fn thread_rank(&self, cpu: &Cpu) -> usize {
        let siblings = self.0.iter().filter(|it| it.physical_core == cpu.physical_core);
        siblings.filter(|it| it.physical_core.is_some() && it.number < cpu.number).count()
    }
}

impl PinnedCpus {
    /// Returns a warning if another node has pinned a core to one of these CPUs.
    pub fn warning(&self) -> Option<String> {
        let count = self.shared_count;
        (count > 0).then(|| {
            format!(
                "Another node of this host runs on {count} of this node's CPUs, which slows both: lower --smp, \
                 give each its own --cpuset, or give both --overprovisioned"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes a machine by the physical core and NUMA node of each CPU.
    fn machine(cpus: impl IntoIterator<Item = (usize, usize)>) -> Topology {
        let cpu =
            |(number, (core, numa_node))| Cpu { number, physical_core: Some(core), numa_node };
        Topology(cpus.into_iter().enumerate().map(cpu).collect())
    }

    fn claim(machine: &Topology, test: &str, core_count: usize) -> PinnedCpus {
        machine.claim_under(&format!("sunstar/test/{}/{test}", std::process::id()), core_count)
    }

    #[test]
    fn physical_cores_come_first_and_one_numa_node_before_the_next() {
        let order = |machine: &Topology| claim(machine, "order", 0).order;
        let adjacent_threads = machine((0..8).map(|cpu| (cpu / 2, 0)));
        assert_eq!(order(&adjacent_threads), [0, 2, 4, 6, 1, 3, 5, 7]);
        let alternating_sockets = machine((0..8).map(|cpu| (cpu % 4, cpu % 2)));
        assert_eq!(order(&alternating_sockets), [0, 2, 1, 3, 4, 6, 5, 7]);
        assert_eq!(alternating_sockets.describe(), "CPUs: 8, physical cores: 4, NUMA nodes: 2");
        let hybrid = machine([0, 0, 1, 1, 2, 3].map(|core| (core, 0)));
        assert_eq!(order(&hybrid), [0, 2, 4, 5, 1, 3]);
        // A second thread is as good as a first one that the node may not use.
        assert_eq!(order(&Topology(adjacent_threads.0[1..5].to_vec())), [1, 2, 4, 3]);
    }

    #[test]
    fn cpus_that_the_kernel_does_not_list_keep_their_order() {
        let unknown = Topology::read(&[100_000, 100_001]);
        assert_eq!(claim(&unknown, "unknown", 1).order, [100_000, 100_001]);
        assert_eq!(unknown.describe(), "CPUs: 2, physical cores: 2, NUMA nodes: 1");
    }

    #[test]
    fn a_node_avoids_the_cpus_of_others_or_warns() {
        let machine = machine((0..4).map(|cpu| (cpu / 2, 0)));
        let [first, second, third] = [1, 2, 2].map(|cores| claim(&machine, "nodes", cores));
        assert_eq!([&first.order[..1], &second.order[..2]], [&[0][..], &[2, 1]]);
        assert_eq!([first.warning(), second.warning()], [None, None]);
        assert_eq!(third.order[..2], [3, 0]);
        assert!(third.warning().unwrap().contains("runs on 1 of"));
    }
}
