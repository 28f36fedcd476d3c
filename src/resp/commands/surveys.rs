//! Commands that the brokers of Pub/Sub carry to every gateway of the cluster (`schema/pubsub.md`, request 7).
//!
//! Programs before cluster version 6 take each for a form of `CLIENT`. The words of the others are none that these accept.

use sunstar_wire::pubsub::{Answer, Batch, Request};
use sunstar_wire::resp::{Protocol, RequestParser, Writer};

use super::client_list::serve_clients;
use crate::access::Access;
use crate::blocking::Blocking;
use crate::context::Context;
use crate::gateway::Gateway;
use crate::node_wide::Sentinel;
use crate::protocol::{Args, LIMITS};

/// What a gateway needs to answer.
pub(crate) struct Surveyed<'a> {
    pub(crate) access: &'a Access,
    pub(crate) blocking: &'a mut Blocking,
    pub(crate) sentinel: &'a mut Sentinel,
}

impl Surveyed<'_> {
    /// This core's answer to a command of the client `asker`, whose node has checked it.
    pub(crate) fn answer(&mut self, cx: &mut Context, asker: u64, command: &[u8]) -> Answer {
        let mut parser = RequestParser::default();
        let is_whole = parser.step(command, &LIMITS).is_ok();
        let args = Args::new(&parser, command);
        if !is_whole || args.len() < 2 {
            Answer::default()
        } else if args.is(0, "client") {
            serve_clients((cx, self.blocking), self.access.guard().users(), asker, args)
        } else {
            if args.is(0, "sentinel") && args.len() == 4 {
                self.sentinel.remember(&args.text(3));
            }
            Answer::default()
        }
    }
}

/// A client asks one Sentinel for its master, and may listen to any other.
pub(super) fn share_master_names(gateway: &mut Gateway, names: &[String]) {
    if names.is_empty() || !gateway.cx.version.lists_all_clients() {
        return;
    }
    let mut batch = Batch::default();
    for name in names {
        batch.push(Request::Clients(0, &command_of(&["SENTINEL", "ASKED", "FOR", name])));
    }
    gateway.pubsub.tell_all(&mut gateway.cx, batch);
}

fn command_of(words: &[&str]) -> Vec<u8> {
    let mut command = Vec::new();
    let mut writer = Writer::new(&mut command, Protocol::Resp2);
    writer.array(words.len());
    for word in words {
        writer.text(word);
    }
    command
}
