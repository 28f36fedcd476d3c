//! Drives a core's [`Peering`](sunstar_peering::Peering), which makes every decision about other nodes.

use sunstar_base::CoreId;
use sunstar_peering::{Incarnations, Output, Reached, Store};
use sunstar_reactor::{Input, PeerSend};

use super::disk::{Disk, FileName};
use super::letter::Letter;
use super::packet::Packet;
use super::process::Process;
use super::sockets::Role;
use super::turn::Reach;

impl Process {
    /// Performs the peering's outputs. This follows every call that changes it.
    pub(super) fn pump_peering(&mut self, core: CoreId, reach: &mut Reach<'_>) {
        let (me, now) = (self.node, reach.now);
        while let Some(output) = self.core(core).peering.poll() {
            let out = &mut *reach.out;
            match output {
                Output::Dial(dial, address) => {
                    let wire = self.dial(out, core, &address, Role::Peering);
                    self.core(core).peering.dialled(now, dial, Some(wire));
                }
                Output::Send(wire, bytes) => {
                    self.sent.peering.add(&bytes);
                    self.send_bytes(out, wire, &bytes);
                }
                Output::Close(wire, ending) => {
                    out.trace.say(out.now, || format!("{me} closes {wire:?}: {ending}"));
                    self.hang_up(out, wire);
                }
                Output::Broadcast(news) => {
                    out.trace.say(out.now, || format!("{me} announces {news:?}"));
                    for other in (0..self.smp()).map(CoreId).filter(|&other| other != core) {
                        out.post(self.place(other), Letter::News(news.clone()));
                    }
                }
                Output::NodeUp(Reached { node, incarnation, first, smp }) => {
                    self.core(core).step(now, Input::NodeUp { node, incarnation, first, smp });
                }
                Output::NodeDown(node) => {
                    self.core(core).step(now, Input::NodeDown { node });
                }
                Output::LinkReset(peer) => self.core(core).step(now, Input::PeerLinkReset { peer }),
                Output::MapTold(epoch, bytes) => {
                    self.core(core).step(now, Input::MapTold { epoch, bytes: &bytes });
                }
                Output::Rival(rival) => self.rival = Some(rival),
            }
        }
    }

    pub(super) fn send_to_peer(&mut self, core: CoreId, reach: &mut Reach<'_>, send: PeerSend) {
        self.sent.batches.add(&send.bytes);
        if let Some((wire, bytes)) = self.core(core).peering.route(reach.now, send.to, send.bytes) {
            self.send(reach.out, wire, Packet::Batch(bytes));
        }
        self.pump_peering(core, reach);
    }
}

impl Store for Disk {
    fn store(&mut self, text: &str) -> bool {
        if self.is_full() {
            return false;
        }
        self.put(FileName::Peers, text.as_bytes());
        self.sync_root();
        true
    }
}

/// The incarnations that a node has accepted.
pub(super) fn stored(disk: &Disk) -> Incarnations {
    let bytes = disk.get(FileName::Peers).unwrap_or_default();
    let text = String::from_utf8(bytes).expect("written as text");
    Incarnations::parse(&text).expect("as it was written")
}
