//! Carries a gateway's edits of users and settings to the shard master, and the stored table back, as a node's cores do.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar::acl::{Editor, EditorOutput, Guard, Policy};
use sunstar::base::{Freshness, NodeId};
use sunstar::reactor::{AdminOutcome, Input, MasterRequest};
use sunstar::resp::catalogue;

use super::Door;

/// What stands between a gateway and its node's table. It ends with the gateway.
pub(super) struct Keeper {
    guard: Rc<RefCell<Guard>>,
    pub(super) editor: Editor<u64>,
}

impl Default for Keeper {
    fn default() -> Self {
        let guard = Rc::new(Guard::new(Policy::default(), Freshness::Current).into());
        Self { guard, editor: Editor::new(catalogue, [7; 32]) }
    }
}

impl Door {
    pub(super) fn keep_users(&mut self, at: NodeId) {
        let (now, mut keeper) = (self.cluster.now, self.keepers.remove(&at).unwrap_or_default());
        let known = keeper.guard.borrow().users().version();
        if let Some((table, _)) = self.cluster.users.get(&at).filter(|it| it.0.version > known) {
            keeper.guard.borrow_mut().update(table, Freshness::Current);
            self.at(at).follow_guard(&keeper.guard);
        }
        // A ticket is the node, and then the editor's number.
        for it in self.cluster.admin_answers.extract_if(.., |it| it.ticket >> 32 == at.0) {
            let AdminOutcome::Placement(answer) = it.answer else { panic!("no group is asked") };
            let answer = answer.map(drop).map_err(|refusal| refusal.message);
            keeper.editor.answered(it.ticket ^ at.0 << 32, answer, now);
        }
        while let Some(output) = keeper.editor.poll(&keeper.guard.borrow(), now) {
            match output {
                EditorOutput::Propose(attempt, table) => {
                    let request = Box::new(MasterRequest::SetUsers(table));
                    self.cluster
                        .step(at, Input::AskMaster { ticket: at.0 << 32 | attempt, request });
                }
                EditorOutput::Answer(ticket, answer) => {
                    self.at(at).users_edited(ticket, answer, now);
                }
            }
        }
        self.keepers.insert(at, keeper);
    }
}
