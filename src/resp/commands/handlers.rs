//! Which handler executes each command.

use sunstar_commands::Id;

use super::{
    acl, acl_log, client, client_list, cluster, command, config, connection, databases, eval,
    function, get_keys, help, info, keyspace, latency, memory, once, pubsub, saving, script,
    script_kill, sentinel, server, slow_log, tracking, transaction, watch,
};
use crate::connection::Connection;
use crate::context::Question;
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, Verdict, WriteFields};

/// Executes a command whose arity and rights are checked.
pub(crate) trait Handler {
    fn run(&self, gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict;
}

/// Most handlers are functions, which return a [`Verdict`] or [`Handled`].
impl<F: Fn(&mut Gateway, &mut Connection, Args<'_>) -> R, R: Into<Handled>> Handler for F {
    fn run(&self, gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
        self(gateway, state, args).into().unwrap_or_else(|unresolved| state.give_up(unresolved))
    }
}

/// An order handles the command that only gives it to every core.
impl Handler for Question {
    fn run(&self, gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
        gateway.broadcast(state, self.clone())
    }
}

/// A container's `HELP`, with its lines between a first and a last that all have.
struct Help(&'static str);

impl Handler for Help {
    fn run(&self, _: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
        let name = state.called().container().name.to_ascii_uppercase();
        let first = format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
        let text = [&first, self.0, "HELP", "    Print this help."].join("\n");
        state.reply(|writer| writer.list(text.lines(), |line, writer| writer.simple(line)))
    }
}

/// Where and when a command is executed.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// The groups of the command's keys execute it.
    Keyed,
    /// The gateway executes the command at once, and its reply waits for the earlier ones.
    Here(&'static dyn Handler),
    /// The gateway executes the command once all earlier ones are answered: it changes or reports the connection's state.
    Alone(&'static dyn Handler),
}

#[expect(clippy::too_many_lines, reason = "one arm for each handler")]
#[inline]
pub(crate) const fn run_of(id: Id) -> Run {
    use Run::{Alone, Here, Keyed};
    match id {
        Id::ACL_CAT => Alone(&acl::categories),
        Id::ACL_DELUSER => Alone(&acl::delete),
        Id::ACL_DRYRUN => Alone(&acl::dry_run),
        Id::ACL_GENPASS => Alone(&acl::password),
        Id::ACL_GETUSER => Alone(&acl::user),
        Id::ACL_LIST => Alone(&acl::rules),
        Id::ACL_LOAD => Alone(&acl::load),
        Id::ACL_LOG => Alone(&acl_log::log),
        Id::ACL_SETUSER => Alone(&acl::set_user),
        Id::ACL_USERS => Alone(&acl::users),
        Id::ACL_WHOAMI => Alone(&acl::who_am_i),
        Id::ASKING => Here(&cluster::asking),
        Id::AUTH => Alone(&connection::auth),
        Id::BGREWRITEAOF => Here(&saving::rewrite),
        Id::BGSAVE => Here(&saving::save_later),
        Id::CLIENT_CACHING => Alone(&tracking::caching),
        Id::CLIENT_CAPA => Alone(&client::capa),
        Id::CLIENT_GETNAME => Alone(&client::get_name),
        Id::CLIENT_GETREDIR => Alone(&tracking::get_redirection),
        Id::CLIENT_ID => Alone(&client::id),
        Id::CLIENT_INFO => Alone(&client_list::info),
        Id::CLIENT_KILL | Id::CLIENT_LIST | Id::CLIENT_UNBLOCK => Alone(&client_list::run),
        Id::CLIENT_NO_EVICT => Alone(&client::no_evict),
        Id::CLIENT_NO_TOUCH => Alone(&client::no_touch),
        Id::CLIENT_PAUSE => Alone(&client::pause),
        Id::CLIENT_REPLY => Alone(&client::reply),
        Id::CLIENT_SETINFO => Alone(&client::set_info),
        Id::CLIENT_SETNAME => Alone(&client::set_name),
        Id::CLIENT_TRACKING => Alone(&tracking::tracking),
        Id::CLIENT_TRACKINGINFO => Alone(&tracking::tracking_info),
        Id::CLIENT_UNPAUSE => Alone(&Question::Pause(None)),
        Id::CLUSTER_COUNTKEYSINSLOT => Alone(&keyspace::count_keys),
        Id::CLUSTER_GETKEYSINSLOT => Alone(&keyspace::get_keys),
        Id::CLUSTER_INFO => Alone(&cluster::info),
        Id::CLUSTER_KEYSLOT => Alone(&cluster::key_slot),
        Id::CLUSTER_LINKS => Alone(&cluster::links),
        Id::CLUSTER_MYID | Id::CLUSTER_MYSHARDID => Alone(&cluster::my_id),
        Id::CLUSTER_NODES => Alone(&cluster::nodes),
        Id::CLUSTER_COUNT_FAILURE_REPORTS | Id::CLUSTER_REPLICAS | Id::CLUSTER_SLAVES => {
            Alone(&cluster::about_node)
        }
        Id::CLUSTER_SHARDS => Alone(&cluster::shards),
        Id::CLUSTER_SLOTS => Alone(&cluster::slots),
        Id::COMMAND_COUNT => Alone(&command::count),
        Id::COMMAND_DOCS => Alone(&command::docs),
        Id::COMMAND_GETKEYS | Id::COMMAND_GETKEYSANDFLAGS => Alone(&get_keys::get_keys),
        Id::COMMAND | Id::COMMAND_INFO => Alone(&command::info),
        Id::COMMAND_LIST => Alone(&command::list),
        Id::CONFIG_GET => Alone(&config::get),
        Id::CONFIG_RESETSTAT => Alone(&Question::ForgetStatistics),
        Id::CONFIG_REWRITE => Alone(&config::rewrite),
        Id::CONFIG_SET => Alone(&config::set),
        Id::DBSIZE => Here(&keyspace::size),
        Id::DISCARD => Here(&transaction::discard),
        Id::ECHO => Here(&connection::echo),
        Id::EVAL | Id::EVAL_RO | Id::EVALSHA | Id::EVALSHA_RO | Id::FCALL | Id::FCALL_RO => {
            Here(&eval::run)
        }
        Id::EXEC => Here(&transaction::exec),
        Id::FLUSHALL | Id::FLUSHDB => Here(&keyspace::flush),
        Id::FUNCTION_DELETE => Alone(&function::delete),
        Id::FUNCTION_DUMP => Alone(&function::dump),
        Id::FUNCTION_FLUSH => Alone(&function::flush),
        Id::FUNCTION_KILL | Id::SCRIPT_KILL => Alone(&script_kill::kill),
        Id::FUNCTION_LIST => Alone(&function::list),
        Id::FUNCTION_LOAD => Alone(&function::load),
        Id::FUNCTION_RESTORE => Alone(&function::restore),
        Id::FUNCTION_STATS => Alone(&function::stats),
        Id::HELLO => Alone(&connection::hello),
        Id::INFO => Alone(&info::info),
        Id::KEYS => Here(&keyspace::keys),
        Id::LASTSAVE => Here(&saving::last_save),
        Id::LATENCY_DOCTOR => Alone(&latency::doctor),
        Id::LATENCY_GRAPH => Alone(&latency::graph),
        Id::LATENCY_HISTOGRAM => Alone(&latency::histogram),
        Id::LATENCY_HISTORY => Alone(&latency::history),
        Id::LATENCY_LATEST => Alone(&latency::latest),
        Id::LATENCY_RESET => Alone(&latency::reset),
        Id::LOLWUT => Here(&server::lolwut),
        Id::MEMORY_DOCTOR => Alone(&memory::doctor),
        Id::MEMORY_MALLOC_STATS => Alone(&memory::allocator),
        Id::MEMORY_PURGE => Alone(&Question::Purge),
        Id::MEMORY_STATS => Alone(&memory::statistics),
        Id::MODULE_LIST => Alone(&server::modules),
        Id::MONITOR => Alone(&server::monitor),
        Id::MULTI => Here(&transaction::multi),
        Id::ONCE => Here(&once::once),
        Id::PING => Here(&connection::ping),
        Id::PSUBSCRIBE | Id::SSUBSCRIBE | Id::SUBSCRIBE => Alone(&pubsub::subscribe),
        Id::PUBLISH | Id::SPUBLISH => Here(&pubsub::publish),
        Id::PUBSUB_CHANNELS
        | Id::PUBSUB_NUMPAT
        | Id::PUBSUB_NUMSUB
        | Id::PUBSUB_SHARDCHANNELS
        | Id::PUBSUB_SHARDNUMSUB => Alone(&pubsub::query),
        Id::PUNSUBSCRIBE | Id::SUNSUBSCRIBE | Id::UNSUBSCRIBE => Alone(&pubsub::unsubscribe),
        Id::QUIT => Alone(&connection::quit),
        Id::RANDOMKEY => Here(&keyspace::random),
        Id::READONLY => Here(&cluster::read_only),
        Id::READWRITE => Here(&cluster::read_write),
        Id::REPLCONF => Alone(&saving::configure_sync),
        Id::RESET => Alone(&connection::reset),
        Id::ROLE => Here(&server::role),
        Id::SAVE | Id::ACL_SAVE => Alone(&saving::save),
        Id::SCAN => Here(&keyspace::scan),
        Id::SCRIPT_DEBUG => Alone(&script::debug),
        Id::SCRIPT_EXISTS => Alone(&script::exists),
        Id::SCRIPT_FLUSH => Alone(&script::flush),
        Id::SCRIPT_LOAD => Alone(&script::load),
        Id::SCRIPT_SHOW => Alone(&script::show),
        Id::SELECT => Here(&databases::select),
        Id::SENTINEL_CKQUORUM => Alone(&sentinel::quorum),
        Id::SENTINEL_GET_MASTER_ADDR_BY_NAME => Alone(&sentinel::address),
        Id::SENTINEL_MASTER => Alone(&sentinel::master),
        Id::SENTINEL_MASTERS => Alone(&sentinel::masters),
        Id::SENTINEL_MYID => Alone(&sentinel::my_id),
        Id::SENTINEL_REPLICAS | Id::SENTINEL_SLAVES => Alone(&sentinel::replicas),
        Id::SENTINEL_SENTINELS => Alone(&sentinel::sentinels),
        Id::SESSION_OPEN => Alone(&once::open),
        Id::SLOWLOG_GET => Alone(&slow_log::get),
        Id::SLOWLOG_LEN => Alone(&slow_log::length),
        Id::SLOWLOG_RESET => Alone(&Question::ForgetSlowCommands),
        Id::SWAPDB => Alone(&databases::swap),
        Id::SYNC => Alone(&saving::sync),
        Id::TIME => Here(&server::time),
        Id::UNWATCH => Here(&watch::unwatch),
        Id::WAIT | Id::WAITAOF => Here(&saving::wait),
        Id::WATCH => Here(&watch::watch),
        // A container without a subcommand is rejected for its arity, so only its `HELP` runs.
        Id::ACL | Id::ACL_HELP => Alone(&Help(help::ACL)),
        Id::CLIENT | Id::CLIENT_HELP => Alone(&Help(help::CLIENT)),
        Id::CLUSTER | Id::CLUSTER_HELP => Alone(&Help(help::CLUSTER)),
        Id::COMMAND_HELP => Alone(&Help(help::COMMAND)),
        Id::CONFIG | Id::CONFIG_HELP => Alone(&Help(help::CONFIG)),
        Id::FUNCTION | Id::FUNCTION_HELP => Alone(&Help(help::FUNCTION)),
        Id::LATENCY | Id::LATENCY_HELP => Alone(&Help(help::LATENCY)),
        Id::MEMORY | Id::MEMORY_HELP => Alone(&Help(help::MEMORY)),
        Id::MODULE | Id::MODULE_HELP => Alone(&Help(help::MODULE)),
        Id::OBJECT | Id::OBJECT_HELP => Alone(&Help(help::OBJECT)),
        Id::PUBSUB | Id::PUBSUB_HELP => Alone(&Help(help::PUBSUB)),
        Id::SCRIPT | Id::SCRIPT_HELP => Alone(&Help(help::SCRIPT)),
        Id::SENTINEL | Id::SENTINEL_HELP => Alone(&Help(help::SENTINEL)),
        Id::SESSION | Id::SESSION_HELP => Alone(&Help(help::SESSION)),
        Id::SLOWLOG | Id::SLOWLOG_HELP => Alone(&Help(help::SLOWLOG)),
        Id::XGROUP_HELP => Alone(&Help(help::XGROUP)),
        Id::XINFO_HELP => Alone(&Help(help::XINFO)),
        Id::MEMORY_USAGE
        | Id::OBJECT_ENCODING
        | Id::OBJECT_FREQ
        | Id::OBJECT_IDLETIME
        | Id::OBJECT_REFCOUNT
        | Id::SESSION_CLOSE
        | Id::SESSION_INFO => Alone(&keyed_subcommand),
        Id::Bitmap(_)
        | Id::Generic(_)
        | Id::Geo(_)
        | Id::Hash(_)
        | Id::HyperLogLog(_)
        | Id::List(_)
        | Id::Set(_)
        | Id::SortedSet(_)
        | Id::Stream(_)
        | Id::String(_)
        | Id::Call(_) => Keyed,
    }
}

fn keyed_subcommand(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    gateway.router.keyed_subcommand(&mut gateway.cx, state, args)
}
