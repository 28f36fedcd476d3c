//! Drives a core's [`Peering`](sunstar_peering::Peering), which makes every decision about other nodes.

use sunstar_base::CoreId;
use sunstar_peering::{IncarnationFile, Output, PeerIncarnationTable, ReachedNode};
use sunstar_reactor::{Input, PeerSend};

use super::disk::{Disk, FileName};
use super::event_loop::IoContext;
use super::inbox::InboxItem;
use super::packet::Packet;
use super::process::SimulatedProcess;
use super::sockets::SocketRole;

impl SimulatedProcess {
    /// Performs the I/O that the core's `Peering` requests. Must be called after every change to the `Peering`.
    pub(super) fn pump_peering(&mut self, core: CoreId, io: &mut IoContext<'_>) {
        let (me, now) = (self.node, io.now);
        while let Some(output) = self.core(core).peering.poll() {
            let out = &mut *io.env;
            match output {
                Output::Dial(dial, address) => {
                    let wire = self.dial(out, core, &address, SocketRole::Peering);
                    self.core(core).peering.handle_dial(now, dial, Some(wire));
                }
                Output::Send(wire, bytes) => {
                    self.sent_traffic.handshakes_and_pings.add(&bytes);
                    self.send_bytes(out, wire, &bytes);
                }
                Output::Close(wire, ending) => {
                    out.trace.log(out.now, || format!("{me} closes {wire:?}: {ending}"));
                    self.close_socket_silently(out, wire);
                }
                Output::Broadcast(update) => {
                    out.trace.log(out.now, || format!("{me} announces {update:?}"));
                    for other in (0..self.core_count()).map(CoreId).filter(|&other| other != core) {
                        let item = InboxItem::PeerUpdate(update.clone());
                        out.send_to_core(self.address(other), item);
                    }
                }
                Output::NodeUp(ReachedNode {
                    node,
                    incarnation,
                    is_first_incarnation,
                    core_count,
                }) => {
                    let is_original_disk = is_first_incarnation;
                    self.core(core).step(
                        now,
                        Input::NodeUp {
                            node,
                            incarnation,
                            is_first_incarnation: is_original_disk,
                            core_count,
                        },
                    );
                }
                Output::NodeDown(node) => self.core(core).step(now, Input::NodeDown { node }),
                Output::LinkReset(peer) => self.core(core).step(now, Input::PeerLinkReset { peer }),
                Output::MapReceived(epoch, bytes) => {
                    self.core(core).step(now, Input::MapFromHandshake { epoch, bytes: &bytes });
                }
                Output::RivalClusterFound(rival) => self.rival_cluster = Some(rival),
            }
        }
    }

    pub(super) fn send_to_peer(&mut self, core: CoreId, io: &mut IoContext<'_>, send: PeerSend) {
        self.sent_traffic.message_batches.add(&send.bytes);
        if let Some((wire, bytes)) = self.core(core).peering.route(io.now, send.to, send.bytes) {
            self.send(io.env, wire, Packet::Batch(bytes));
        }
        self.pump_peering(core, io);
    }
}

impl IncarnationFile for Disk {
    fn store(&mut self, text: &str) -> bool {
        if self.is_full() {
            return false;
        }
        self.write_root_file(FileName::PeerIncarnations, text.as_bytes());
        self.sync_root();
        true
    }
}

pub(super) fn stored_incarnations(disk: &Disk) -> PeerIncarnationTable {
    let bytes = disk.read_root_file(FileName::PeerIncarnations).unwrap_or_default();
    let text = String::from_utf8(bytes).expect("written as text");
    PeerIncarnationTable::parse(&text).expect("as it was written")
}
