//! The state of one core's gateway: the shared context and the state of each subsystem.

use sunstar_base::{CoreId, PeerCore, SessionOwner, WallTime};
use sunstar_pool::Pool;
use sunstar_wire::resp::Writer;

use crate::access::AccessControl;
use crate::blocking::{PUSH_BACK_TIMEOUT, PoppedElementDelivery};
use crate::connection::Connection;
use crate::context::{Context, CoreQuery, CoreReply};
use crate::feeds::FeedReaders;
use crate::node::{Parameter, Settings, TopologyView};
use crate::node_wide::{Broadcasts, Monitors, Sentinel};
use crate::plan::{AccessMode, Steps};
use crate::protocol::Verdict;
use crate::pubsub::PubSub;
use crate::routing::{MultiStepJob, Router};
use crate::scripts::Scripts;
use crate::tracking::{InvalidationBarriers, KeyTracker};

/// One core's gateway for Redis clients.
///
/// Call order:
/// - **Events**: `on_connect`, `admit_input`, `on_input`, `input_ended`, `output_ended`,
///   `set_unsent_bytes`, `on_reply_written`, `on_close` for
///   clients; `on_native_*` for the connections that the gateway asked for; `on_message` for the node's other cores;
///   `tick`; `begin_turn`; `update_topology` when the view of the cluster changed; `on_keys_changed` after the replies of a
///   reactor turn, and `end_turn` after every core has done so.
/// - **Outputs**, after any of these: `poll` until `None`. Then wait for events, until `deadline` at most.
#[derive(Debug)]
pub struct Gateway {
    pub(crate) cx: Context,
    pub(crate) acl: AccessControl,
    pub(crate) scripts: Scripts,
    pub(crate) broadcasts: Broadcasts,
    pub(crate) monitors: Monitors,
    pub(crate) sentinel: Sentinel,
    pub(crate) tracker: KeyTracker,
    pub(crate) invalidation_barriers: InvalidationBarriers,
    pub(crate) pop_delivery: PoppedElementDelivery,
    pub(crate) feed_readers: FeedReaders,
    pub(crate) router: Router,
    pub(crate) pubsub: PubSub,
}

impl Gateway {
    /// A gateway without connections.
    pub fn new(settings: Settings, view: TopologyView) -> Self {
        let pool = Pool::new(settings.memory_max, settings.core_count);
        Self::with_pool(settings, view, pool)
    }

    /// A gateway without connections, whose driver uses the same `pool` for its sockets and its reactor.
    pub fn with_pool(settings: Settings, view: TopologyView, pool: Pool) -> Self {
        let mut cx = Context::new(settings, view, pool);
        let Settings { core, wall_clock_offset_us, started_at, .. } = cx.settings;
        let started = WallTime(wall_clock_offset_us.saturating_add(started_at.0));
        let own = PeerCore { node: cx.topology.node, core: CoreId(cx.settings.core) };
        cx.calls.client.limit_links(own, cx.settings.core_count);
        cx.calls.client.set_owner(SessionOwner {
            node: cx.topology.node,
            core: core.into(),
            started,
        });
        cx.calls.client.linger_for(PUSH_BACK_TIMEOUT);
        let keepalive_seconds = cx.settings.keepalive_seconds.into();
        cx.stats.node_parameters.set_initial(Parameter::KeepaliveSeconds, keepalive_seconds);
        Self {
            router: Router::new(&cx),
            cx,
            acl: AccessControl::default(),
            scripts: Scripts::default(),
            broadcasts: Broadcasts::default(),
            monitors: Monitors::default(),
            sentinel: Sentinel::default(),
            tracker: KeyTracker::default(),
            invalidation_barriers: InvalidationBarriers::default(),
            pop_delivery: PoppedElementDelivery::default(),
            feed_readers: FeedReaders::default(),
            pubsub: PubSub::default(),
        }
    }

    /// Whether many clients wait for the pool, so that what they send piles up in the kernel.
    pub fn has_waiting_crowd(&self) -> bool {
        self.cx.admission.short.has_crowd() || self.cx.admission.long.has_crowd()
    }

    /// Sends a request to every core of the node; `compose` writes the reply once all have responded.
    pub(crate) fn query_all_cores(
        &mut self,
        state: &mut Connection,
        query: CoreQuery,
        compose: impl FnOnce(&Context, Vec<CoreReply>, &mut Writer<'_>) + 'static,
    ) -> Verdict {
        let reply = state.begin_exclusive_command(self.cx.now);
        self.broadcasts.enqueue(reply, query, Box::new(compose));
        Verdict::InFlight
    }

    /// Sends a request to every core, and replies `+OK` once all have executed it.
    pub(crate) fn run_on_cores(&mut self, state: &mut Connection, query: CoreQuery) -> Verdict {
        self.query_all_cores(state, query, |_, _, writer| writer.ok())
    }

    /// Starts a multi-step command. `start` submits its first steps.
    pub(crate) fn begin_multi_step_command(
        &mut self,
        state: &mut Connection,
        mode: AccessMode,
        job: impl MultiStepJob + 'static,
        start: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        self.router.begin_multi_step_command(&mut self.cx, state, mode, job, start)
    }
}
