//! The state of one core's gateway: what its topics share, and each topic's own.

use sunstar_base::{SessionOwner, WallTime};
use sunstar_wire::resp::Writer;

use crate::access::Access;
use crate::blocking::{Blocking, RETURN_TIMEOUT};
use crate::connection::Connection;
use crate::context::{Context, Part, Question};
use crate::node::{Parameter, Settings, View};
use crate::node_wide::{Inquiries, Monitors, Sentinel};
use crate::plan::{Steps, Way};
use crate::protocol::Verdict;
use crate::pubsub::PubSub;
use crate::routing::{MultiStep, Router};
use crate::scripts::Scripts;
use crate::tracking::{Barriers, Tracker};

/// One core's gateway for Redis clients.
///
/// Call order:
/// - **Events**: `connected`, `received`, `ended`, `unsent`, `written`, `closed` for clients; `core_*` for the connections that the
///   gateway asked for; `heard` for the node's other cores; `tick`; `begin_turn`; `see` when the view of the cluster changed;
///   `changed` behind the replies of a turn of the reactor's, and `end_turn` behind that of every core.
/// - **Outputs**, after any of these: `poll` until `None`. Then wait for events, until `deadline` at most.
#[derive(Debug)]
pub struct Gateway {
    pub(crate) cx: Context,
    pub(crate) access: Access,
    pub(crate) scripts: Scripts,
    pub(crate) inquiries: Inquiries,
    pub(crate) monitors: Monitors,
    pub(crate) sentinel: Sentinel,
    pub(crate) tracker: Tracker,
    pub(crate) barriers: Barriers,
    pub(crate) blocking: Blocking,
    pub(crate) router: Router,
    pub(crate) pubsub: PubSub,
}

impl Gateway {
    /// A gateway without connections.
    pub fn new(settings: Settings, view: View) -> Self {
        let mut cx = Context::new(settings, view);
        cx.calls.core.set_owner(SessionOwner {
            node: cx.view.node,
            core: cx.settings.core.into(),
            started: WallTime(cx.settings.wall_offset.saturating_add(cx.settings.started.0)),
        });
        cx.calls.core.linger_for(RETURN_TIMEOUT);
        cx.stats
            .parameters
            .preset(Parameter::KeepaliveSeconds, cx.settings.keepalive_seconds.into());
        Self {
            router: Router::new(&cx),
            cx,
            access: Access::default(),
            scripts: Scripts::default(),
            inquiries: Inquiries::default(),
            monitors: Monitors::default(),
            sentinel: Sentinel::default(),
            tracker: Tracker::default(),
            barriers: Barriers::default(),
            blocking: Blocking::default(),
            pubsub: PubSub::default(),
        }
    }

    /// Sends a question to every core of the node; `compose` writes the reply once all have answered.
    pub(crate) fn ask(
        &mut self,
        state: &mut Connection,
        question: Question,
        compose: impl FnOnce(&Context, Vec<Part>, &mut Writer<'_>) + 'static,
    ) -> Verdict {
        self.inquiries.ask(state.begin_alone(self.cx.now), question, Box::new(compose));
        Verdict::Begun
    }

    /// Has every core do something, and then answers `+OK`.
    pub(crate) fn broadcast(&mut self, state: &mut Connection, question: Question) -> Verdict {
        self.ask(state, question, |_, _, writer| writer.ok())
    }

    /// Begins a multi-step command, whose first steps `ask` asks for.
    pub(crate) fn begin_steps(
        &mut self,
        state: &mut Connection,
        way: Way,
        job: impl MultiStep + 'static,
        ask: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        self.router.begin_steps(&mut self.cx, state, way, job, ask)
    }
}
