//! The simulated network and disks, which perform the nodes' effects and deliver the results.

use sunstar::base::checksum::crc32c_append;
use sunstar::base::{CoreId, Micros, NodeId, PeerCore, Time};
use sunstar::reactor::{Effects, Input, ShardMapWrite};
use sunstar::wire::pubsub::ToGateway;

use super::super::disk::Completion;
use super::{Cluster, Faults, Flight, ROUND, for_each_frame};

impl Cluster {
    pub(super) fn deliver(&mut self) {
        let now = self.now;
        for (&id, node) in &mut self.nodes {
            if self.held.contains(&id) {
                continue;
            }
            let disk = self.disks.get_mut(&id).expect("every node has a disk");
            for (_, completion) in node.completions.extract_if(.., |(due, _)| *due <= now) {
                if let Completion::Log(write) = &completion {
                    disk.write(write, |_| true);
                }
                let bytes = disk.read(&completion);
                node.reactor.step(now, completion.input(&bytes));
            }
        }
        let cut = |flight: &Flight| self.cuts.contains(&(flight.from.node, flight.to.node));
        self.network.retain(|flight| !cut(flight));
        for Flight { from, to, bytes, .. } in self.network.extract_if(.., |f| f.due <= now) {
            if let Some(node) = self.nodes.get_mut(&to.node) {
                for_each_frame(&bytes, |frame| {
                    node.reactor.step(now, Input::PeerFrame { from, frame });
                });
            }
        }
        for (id, connection, bytes) in std::mem::take(&mut self.inbox) {
            if let Some(node) = self.nodes.get_mut(&id) {
                for_each_frame(&bytes, |frame| {
                    node.reactor.step(now, Input::ClientFrame { connection, frame });
                });
            }
        }
    }

    /// Takes the frames that are on their way to a node out of the network.
    pub(crate) fn intercept(&mut self, id: NodeId) -> Vec<u8> {
        self.network.extract_if(.., |it| it.to.node == id).flat_map(|it| it.bytes).collect()
    }

    /// Draws the completion time of an operation that starts now.
    fn due(&mut self) -> Time {
        self.now + Micros(ROUND.0 * self.random.u64(0..=self.faults.delay_max))
    }

    fn fly(&mut self, from: PeerCore, to: PeerCore, bytes: &[u8]) {
        if let Some(speed) = self.link_bytes_per_ms {
            let free_at = self.link_free_at.entry((from.node, to.node)).or_default();
            return for_each_frame(bytes, |frame| {
                *free_at = self.now.max(*free_at) + Micros(frame.len() as u64 * 1_000 / speed);
                self.network.push(Flight { due: *free_at, from, to, bytes: frame.to_vec() });
            });
        }
        let chance = self.random.u32(0..100);
        let Faults { lost_percent, doubled_percent, .. } = self.faults;
        let copies = match chance {
            chance if chance < lost_percent => 0,
            chance if chance < lost_percent + doubled_percent => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let due = self.due() + self.link_delay;
            self.network.push(Flight { due, from, to, bytes: bytes.to_vec() });
        }
    }

    pub(super) fn perform(&mut self, id: NodeId, effects: Effects) {
        if effects.log_unreadable.is_some() {
            return self.crash(id);
        }
        for send in effects.peer_sends {
            self.trace = crc32c_append(self.trace, &send.bytes);
            *self.sent.entry((id, send.to.node)).or_default() += send.bytes.len() as u64;
            self.fly(PeerCore { node: id, core: CoreId(0) }, send.to, &send.bytes);
        }
        let delay = self.write_delays.get(&id).copied().unwrap_or_default();
        let due: Vec<Time> = effects.log_writes.iter().map(|_| self.due() + delay).collect();
        let now = self.now;
        let disk = self.disks.get_mut(&id).expect("every node has a disk");
        let node = self.nodes.get_mut(&id).expect("it runs");
        let full = self.full.contains(&id);
        self.hurried.extend(effects.segment_awaited_by_log.map(|segment| (id, segment)));
        for prepare in effects.segments_to_create {
            if full {
                self.no_room += 1;
                self.without_room.insert(id, prepare.segment);
                node.completions.push((now, Completion::NoSegment(prepare.segment)));
                continue;
            }
            disk.log.files.insert(prepare.segment, vec![0; self.segment_bytes]);
            node.completions.push((now, Completion::Segment(prepare.segment)));
        }
        for segment in effects.segment_removals {
            self.removed_segments += 1;
            *self.room.entry(id).or_default() += if self.crowded { 0 } else { self.segment_bytes };
            disk.log.files.remove(&segment).expect("only what is there is removed");
        }
        for (due, write) in due.into_iter().zip(effects.log_writes) {
            self.trace = crc32c_append(self.trace, &write.bytes);
            node.completions.push((due, Completion::Log(write)));
        }
        for read in effects.log_read_requests {
            node.completions.push((now, Completion::Read(read)));
        }
        for write in effects.snapshot_writes {
            let room = self.room.entry(id).or_default();
            let fits = *room >= write.bytes.len();
            *room = room.saturating_sub(write.bytes.len());
            if full && !fits {
                self.no_room += 1;
                disk.unfinished.remove(&write.snapshot);
                node.completions.push((now, Completion::NoSnapshot(write.snapshot)));
                continue;
            }
            let file = disk.unfinished.entry(write.snapshot).or_default();
            assert_eq!(file.len() as u64, write.offset);
            file.extend_from_slice(&write.bytes);
            if write.last {
                let file = disk.unfinished.remove(&write.snapshot).expect("inserted above");
                let replicas = node.reactor.status(false).groups;
                let replica = replicas.iter().find(|replica| replica.group == write.group);
                let older = replica.is_some_and(|replica| replica.snapshot_index > write.index);
                assert!(!older, "{id}, {}: takes the place of a later snapshot", write.group);
                disk.snapshots.insert(write.group, (write.index.0, file));
            }
            node.completions.push((now, Completion::Snapshot(write.snapshot)));
        }
        for task in effects.spool_tasks {
            node.completions.extend(disk.run_spool_task(task, full).map(|done| (now, done)));
        }
        self.admin_answers.extend(effects.admin_answers);
        self.changes.entry(id).or_default().extend(effects.invalidations);
        if let Some(ShardMapWrite { epoch, bytes }) = effects.shard_map_write
            && !self.keep_no_map.contains(&id)
        {
            disk.map = Some(bytes);
            node.completions.push((now, Completion::Map(epoch)));
        }
        self.users.extend(effects.user_table.map(|users| (id, users)));
        if let Some(table) = effects.user_table_write.filter(|_| !self.keep_no_map.contains(&id)) {
            node.completions.push((now, Completion::Users(table.version)));
            disk.users = table;
        }
        for group in effects.snapshot_removals {
            disk.snapshots.remove(&group);
            node.completions.push((now, Completion::Removal(group)));
        }
        for reply in effects.replies {
            self.trace = crc32c_append(self.trace, &reply.bytes);
            self.replies.entry(reply.connection).or_default().extend_from_slice(&reply.bytes);
        }
        assert!(effects.connections_to_close.is_empty(), "{:?}", effects.connections_to_close);
        assert!(effects.core_sends.is_empty() || self.loading.contains(&id), "one core only");
        self.pass_to_gateway(id, effects.pubsub);
    }

    fn pass_to_gateway(&mut self, id: NodeId, messages: Vec<ToGateway>) {
        if let Some(inbox) = self.gateways.get_mut(&id) {
            return inbox.extend(messages);
        }
        for answer in messages.iter().filter_map(ToGateway::empty_response) {
            self.step(id, Input::PubSub(answer));
        }
    }
}
