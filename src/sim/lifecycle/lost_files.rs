//! The scenario of an incomplete copy: a member's disk lacks one file, or has an older one.

use sunstar_reactor::{PlacementOperation, ReplicaView};

use super::{LifecycleRun, NodeInstance, lifecycle_failure};
use crate::disk::DiskContents;
use crate::process::SimulatedProcess;
use crate::run_report::Failure;
use crate::world::World;

/// Enough milliseconds for a log's end mark to cover all that came before.
const END_MARK_WAIT_MS: u64 = 1_500;

impl LifecycleRun<'_, '_> {
    /// Starts a member with each such disk in turn. It must refuse, be in doubt, or have all that it had committed.
    /// It goes on with the last disk, or with the whole one if it refuses that.
    pub(super) fn lose_files(&mut self, cluster: usize) -> Result<(), Failure> {
        self.record_event(cluster, "lose-file");
        let node = self.any_member(cluster);
        let sources = [DiskContents::default(), self.world.nodes[&node.host].disk.copy()];
        if self.random.bool() {
            self.edit_map(cluster, &PlacementOperation::Join { groups: 1, lanes: 1 })?;
        }
        self.run_for_millis(END_MARK_WAIT_MS)?;
        self.await_healthy(cluster)?;
        let mut had = self.replicas_of(node);
        self.run_for_millis(END_MARK_WAIT_MS)?;
        let kept = self.replicas_of(node);
        had.retain(|old| kept.iter().any(|it| it.group == old.group && it.is_voter));
        self.kill(node);

        let paths = self.world.nodes[&node.host].disk.file_paths();
        let mut cases: Vec<_> =
            paths.iter().flat_map(|&path| sources.iter().map(move |it| (path, it))).collect();
        self.random.shuffle(&mut cases);
        while let Some((path, source)) = cases.pop() {
            let World { nodes, env, spec, .. } = &mut self.world;
            let machine = nodes.get_mut(&node.host).expect("a host of the pool");
            let whole = machine.copy_disk();
            machine.disk.revert_file(path, source);
            if machine.start(env, spec).is_ok() {
                if let Some(lost) = unnoticed_loss(&had, &self.replicas_of(node)) {
                    let detail = format!("{node:?}, {path:?}: it had {lost:?}");
                    return Err(lifecycle_failure(
                        &self.world,
                        "a lost file goes unnoticed",
                        detail,
                    ));
                }
                if cases.is_empty() {
                    return Ok(());
                }
            }
            self.kill(node);
            self.world.node_mut(node.host).remount(whole);
        }
        self.restart(node);
        Ok(())
    }

    fn replicas_of(&self, node: NodeInstance) -> Vec<ReplicaView> {
        let cores = self.process(node).into_iter().flat_map(SimulatedProcess::cores);
        cores.flat_map(|core| core.reactor.replicas()).collect()
    }
}

/// Returns a replica of `before` that now lacks committed entries, and still counts in quorums.
fn unnoticed_loss<'a>(before: &'a [ReplicaView], now: &[ReplicaView]) -> Option<&'a ReplicaView> {
    before.iter().find(|old| {
        now.iter()
            .any(|it| it.group == old.group && it.is_intact && it.last_index < old.commit_index)
    })
}
