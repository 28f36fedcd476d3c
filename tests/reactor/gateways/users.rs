//! Carries a gateway's edits of users and settings to the shard master, and the stored table back, as a node's cores do.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar::acl::{Acl, Edit, EditorOutput, LoginPolicy, UsersEditor};
use sunstar::base::settings::ClusterSettings;
use sunstar::base::{Freshness, NodeId, UserTable};
use sunstar::reactor::{AdminOutcome, Input, MasterRequest};
use sunstar::resp::has_subcommands;

use super::Gateways;

/// The ACL and the editor that connect a gateway to its node's user table. They are dropped with the gateway.
pub(super) struct Keeper {
    guard: Rc<RefCell<Acl>>,
    pub(super) editor: UsersEditor<u64>,
    /// Whether updates of the user table are withheld from the gateway.
    lags: bool,
}

impl Default for Keeper {
    fn default() -> Self {
        let guard = Rc::new(Acl::new(LoginPolicy::default(), Freshness::Current).into());
        Self { guard, editor: UsersEditor::new(has_subcommands, [7; 32]), lags: false }
    }
}

impl Gateways {
    /// Sets whether updates of the user table are withheld from a node's gateway.
    pub(crate) fn set_lagging(&mut self, at: NodeId, lags: bool) {
        self.keepers.entry(at).or_default().lags = lags;
    }

    /// Has a setting stored without any check, as earlier releases did for `POST /users`.
    pub(crate) fn store_unchecked(&mut self, name: &str, value: &str) {
        let (at, mut settings) = (NodeId(1), ClusterSettings::default());
        settings.set(name, value);
        let guard = self.keepers.entry(at).or_default().guard.clone();
        let version = guard.borrow().users().version() + 1;
        let edited =
            guard.borrow().users().apply(&Edit::ConfigSet(settings), has_subcommands, [7; 32]);
        let table = UserTable { version, bytes: edited.expect("it fits").0 };
        let request = Box::new(MasterRequest::SetUsers(table));
        self.cluster.step(at, Input::AskMaster { ticket: at.0 << 32, request });
        self.pass(100);
        assert_eq!(guard.borrow().users().settings().get(name), Some(value));
    }

    pub(super) fn keep_users(&mut self, at: NodeId) {
        let (now, mut keeper) = (self.cluster.now, self.keepers.remove(&at).unwrap_or_default());
        let known = keeper.guard.borrow().users().version();
        let newer = self.cluster.users.get(&at).filter(|it| it.0.version > known);
        if let Some((table, _)) = newer.filter(|_| !keeper.lags) {
            keeper.guard.borrow_mut().update_users(table, Freshness::Current);
            self.at(at).set_acl(&keeper.guard);
        }
        // A ticket has the node ID in its high half and the editor's attempt number in its low half.
        for it in self.cluster.admin_answers.extract_if(.., |it| it.ticket >> 32 == at.0) {
            let AdminOutcome::ShardMaster(answer) = it.answer else { panic!("no group is asked") };
            let answer = answer.map(drop).map_err(|refusal| refusal.message);
            keeper.editor.handle_result(it.ticket ^ at.0 << 32, answer, now);
        }
        while let Some(output) = keeper.editor.poll(&keeper.guard.borrow(), now) {
            match output {
                EditorOutput::ProposeUsers(attempt, table) => {
                    let request = Box::new(MasterRequest::SetUsers(table));
                    self.cluster
                        .step(at, Input::AskMaster { ticket: at.0 << 32 | attempt, request });
                }
                EditorOutput::Answer(ticket, answer) => {
                    self.at(at).on_users_edited(ticket, answer, now);
                }
            }
        }
        self.keepers.insert(at, keeper);
    }
}
