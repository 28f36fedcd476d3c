//! Which handler executes each command.

use sunstar_commands::Id;

use super::{
    acl, acl_log, client, client_list, cluster, command, config, connection, databases, eval, feed,
    function, get_keys, help, info, keyspace, latency, memory, once, persistence, pubsub, script,
    script_kill, sentinel, server, slow_log, tracking, transaction, watch,
};
use crate::connection::Connection;
use crate::context::CoreQuery;
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, Verdict, WriteFields};

/// Executes a command whose arity and permissions have been checked.
pub(crate) trait Handler {
    fn run(&self, gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict;
}

/// Most handlers are functions, which return a [`Verdict`] or [`Handled`].
impl<F: Fn(&mut Gateway, &mut Connection, Args<'_>) -> R, R: Into<Handled>> Handler for F {
    fn run(&self, gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
        self(gateway, state, args).into().unwrap_or_else(|exit| state.defer_or_fail_command(exit))
    }
}

/// Handles a command that only broadcasts this request to every core.
impl Handler for CoreQuery {
    fn run(&self, gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
        gateway.run_on_cores(state, self.clone())
    }
}

/// Handles a container command's `HELP`: prints this text between the standard header and footer.
struct Help(&'static str);

impl Handler for Help {
    fn run(&self, _: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
        let name = state.command().container().name.to_ascii_uppercase();
        let first = format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
        let text = [&first, self.0, "HELP", "    Print this help."].join("\n");
        state.reply(|writer| writer.list(text.lines(), |line, writer| writer.simple(line)))
    }
}

/// Where and when a command is executed.
#[derive(Clone, Copy)]
pub(crate) enum ExecutionMode {
    /// The groups of the command's keys execute it.
    RoutedByKeys,
    /// The gateway executes the command at once, and its reply waits for the earlier ones.
    Immediate(&'static dyn Handler),
    /// The gateway executes the command once all earlier ones are answered: it changes or reports the connection's state.
    Exclusive(&'static dyn Handler),
}

#[expect(clippy::too_many_lines, reason = "one arm for each handler")]
#[inline(always)]
pub(crate) const fn execution_mode(id: Id) -> ExecutionMode {
    use ExecutionMode::{Exclusive, Immediate, RoutedByKeys};
    match id {
        Id::ACL_CAT => Exclusive(&acl::categories),
        Id::ACL_DELUSER => Exclusive(&acl::del_user),
        Id::ACL_DRYRUN => Exclusive(&acl::dry_run),
        Id::ACL_GENPASS => Exclusive(&acl::genpass),
        Id::ACL_GETUSER => Exclusive(&acl::get_user),
        Id::ACL_LIST => Exclusive(&acl::acl_list),
        Id::ACL_LOAD => Exclusive(&acl::acl_load),
        Id::ACL_LOG => Exclusive(&acl_log::log),
        Id::ACL_SETUSER => Exclusive(&acl::set_user),
        Id::ACL_USERS => Exclusive(&acl::users),
        Id::ACL_WHOAMI => Exclusive(&acl::who_am_i),
        Id::ASKING => Immediate(&cluster::asking),
        Id::AUTH => Exclusive(&connection::auth),
        Id::BGREWRITEAOF => Immediate(&persistence::bgrewriteaof),
        Id::BGSAVE => Immediate(&persistence::bgsave),
        Id::CLIENT_CACHING => Exclusive(&tracking::caching),
        Id::CLIENT_CAPA => Exclusive(&client::capa),
        Id::CLIENT_GETNAME => Exclusive(&client::get_name),
        Id::CLIENT_GETREDIR => Exclusive(&tracking::get_redirection),
        Id::CLIENT_ID => Exclusive(&client::id),
        Id::CLIENT_INFO => Exclusive(&client_list::info),
        Id::CLIENT_KILL | Id::CLIENT_LIST | Id::CLIENT_UNBLOCK => {
            Exclusive(&client_list::run_client_query)
        }
        Id::CLIENT_NO_EVICT => Exclusive(&client::no_evict),
        Id::CLIENT_NO_TOUCH => Exclusive(&client::no_touch),
        Id::CLIENT_PAUSE => Exclusive(&client::pause),
        Id::CLIENT_REPLY => Exclusive(&client::reply),
        Id::CLIENT_SETINFO => Exclusive(&client::set_info),
        Id::CLIENT_SETNAME => Exclusive(&client::set_name),
        Id::CLIENT_TRACKING => Exclusive(&tracking::tracking),
        Id::CLIENT_TRACKINGINFO => Exclusive(&tracking::tracking_info),
        Id::CLIENT_UNPAUSE => Exclusive(&CoreQuery::PauseClients(None)),
        Id::CLUSTER_COUNTKEYSINSLOT => Exclusive(&keyspace::count_keys_in_slot),
        Id::CLUSTER_GETKEYSINSLOT => Exclusive(&keyspace::get_keys_in_slot),
        Id::CLUSTER_INFO => Exclusive(&cluster::info),
        Id::CLUSTER_KEYSLOT => Exclusive(&cluster::key_slot),
        Id::CLUSTER_LINKS => Exclusive(&cluster::links),
        Id::CLUSTER_MYID | Id::CLUSTER_MYSHARDID => Exclusive(&cluster::my_id),
        Id::CLUSTER_NODES => Exclusive(&cluster::nodes),
        Id::CLUSTER_COUNT_FAILURE_REPORTS | Id::CLUSTER_REPLICAS | Id::CLUSTER_SLAVES => {
            Exclusive(&cluster::replicas_or_failure_reports)
        }
        Id::CLUSTER_SHARDS => Exclusive(&cluster::shards),
        Id::CLUSTER_SLOTS => Exclusive(&cluster::slots),
        Id::COMMAND_COUNT => Exclusive(&command::count),
        Id::COMMAND_DOCS => Exclusive(&command::docs),
        Id::COMMAND_GETKEYS | Id::COMMAND_GETKEYSANDFLAGS => Exclusive(&get_keys::get_keys),
        Id::COMMAND | Id::COMMAND_INFO => Exclusive(&command::info),
        Id::COMMAND_LIST => Exclusive(&command::list),
        Id::CONFIG_GET => Exclusive(&config::get),
        Id::CONFIG_RESETSTAT => Exclusive(&CoreQuery::ResetStatistics),
        Id::CONFIG_REWRITE => Exclusive(&config::config_rewrite),
        Id::CONFIG_SET => Exclusive(&config::set),
        Id::DBSIZE => Immediate(&keyspace::db_size),
        Id::DISCARD => Immediate(&transaction::discard),
        Id::ECHO => Immediate(&connection::echo),
        Id::EVAL | Id::EVAL_RO | Id::EVALSHA | Id::EVALSHA_RO | Id::FCALL | Id::FCALL_RO => {
            Immediate(&eval::run_script)
        }
        Id::EXEC => Immediate(&transaction::exec),
        Id::FEED_READ => Exclusive(&feed::read),
        Id::FLUSHALL | Id::FLUSHDB => Immediate(&keyspace::flush),
        Id::FUNCTION_DELETE => Exclusive(&function::delete),
        Id::FUNCTION_DUMP => Exclusive(&function::dump),
        Id::FUNCTION_FLUSH => Exclusive(&function::flush),
        Id::FUNCTION_KILL | Id::SCRIPT_KILL => Exclusive(&script_kill::kill),
        Id::FUNCTION_LIST => Exclusive(&function::function_list),
        Id::FUNCTION_LOAD => Exclusive(&function::load),
        Id::FUNCTION_RESTORE => Exclusive(&function::restore),
        Id::FUNCTION_STATS => Exclusive(&function::stats),
        Id::HELLO => Exclusive(&connection::hello),
        Id::INFO => Exclusive(&info::info),
        Id::KEYS => Immediate(&keyspace::keys),
        Id::LASTSAVE => Immediate(&persistence::last_save),
        Id::LATENCY_DOCTOR => Exclusive(&latency::doctor),
        Id::LATENCY_GRAPH => Exclusive(&latency::graph),
        Id::LATENCY_HISTOGRAM => Exclusive(&latency::histogram),
        Id::LATENCY_HISTORY => Exclusive(&latency::history),
        Id::LATENCY_LATEST => Exclusive(&latency::latest),
        Id::LATENCY_RESET => Exclusive(&latency::reset),
        Id::LOLWUT => Immediate(&server::lolwut),
        Id::MEMORY_DOCTOR => Exclusive(&memory::doctor),
        Id::MEMORY_MALLOC_STATS => Exclusive(&memory::malloc_stats),
        Id::MEMORY_PURGE => Exclusive(&CoreQuery::PurgeMemory),
        Id::MEMORY_STATS => Exclusive(&memory::statistics),
        Id::MODULE_LIST => Exclusive(&server::modules),
        Id::MONITOR => Exclusive(&server::monitor),
        Id::MULTI => Immediate(&transaction::multi),
        Id::ONCE => Immediate(&once::once),
        Id::PING => Immediate(&connection::ping),
        Id::PSUBSCRIBE | Id::SSUBSCRIBE | Id::SUBSCRIBE => Exclusive(&pubsub::subscribe),
        Id::PUBLISH | Id::SPUBLISH => Immediate(&pubsub::publish),
        Id::PUBSUB_CHANNELS
        | Id::PUBSUB_NUMPAT
        | Id::PUBSUB_NUMSUB
        | Id::PUBSUB_SHARDCHANNELS
        | Id::PUBSUB_SHARDNUMSUB => Exclusive(&pubsub::pubsub_query),
        Id::PUNSUBSCRIBE | Id::SUNSUBSCRIBE | Id::UNSUBSCRIBE => Exclusive(&pubsub::unsubscribe),
        Id::QUIT => Exclusive(&connection::quit),
        Id::RANDOMKEY => Immediate(&keyspace::random_key),
        Id::READONLY => Immediate(&cluster::read_only),
        Id::READWRITE => Immediate(&cluster::read_write),
        Id::REPLCONF => Exclusive(&persistence::replconf),
        Id::RESET => Exclusive(&connection::reset),
        Id::ROLE => Immediate(&server::role),
        Id::SAVE | Id::ACL_SAVE => Exclusive(&persistence::save),
        Id::SCAN => Immediate(&keyspace::scan),
        Id::SCRIPT_DEBUG => Exclusive(&script::debug),
        Id::SCRIPT_EXISTS => Exclusive(&script::exists),
        Id::SCRIPT_FLUSH => Exclusive(&script::flush),
        Id::SCRIPT_LOAD => Exclusive(&script::load),
        Id::SCRIPT_SHOW => Exclusive(&script::show),
        Id::SELECT => Immediate(&databases::select),
        Id::SENTINEL_CKQUORUM => Exclusive(&sentinel::check_quorum),
        Id::SENTINEL_GET_MASTER_ADDR_BY_NAME => Exclusive(&sentinel::master_addr),
        Id::SENTINEL_MASTER => Exclusive(&sentinel::sentinel_master),
        Id::SENTINEL_MASTERS => Exclusive(&sentinel::masters),
        Id::SENTINEL_MYID => Exclusive(&sentinel::my_id),
        Id::SENTINEL_REPLICAS | Id::SENTINEL_SLAVES => Exclusive(&sentinel::replicas),
        Id::SENTINEL_SENTINELS => Exclusive(&sentinel::sentinels),
        Id::SESSION_OPEN => Exclusive(&once::open_session),
        Id::SLOWLOG_GET => Exclusive(&slow_log::get),
        Id::SLOWLOG_LEN => Exclusive(&slow_log::slow_log_len),
        Id::SLOWLOG_RESET => Exclusive(&CoreQuery::ResetSlowLog),
        Id::SWAPDB => Exclusive(&databases::swap_db),
        Id::SYNC => Exclusive(&persistence::sync),
        Id::TIME => Immediate(&server::time),
        Id::UNWATCH => Immediate(&watch::unwatch),
        Id::WAIT | Id::WAITAOF => Immediate(&persistence::wait),
        Id::WATCH => Immediate(&watch::watch),
        // A bare `ACL`, `CLIENT` and so on has already failed the arity check, so only the `HELP` subcommands get here.
        Id::ACL | Id::ACL_HELP => Exclusive(&Help(help::ACL_HELP)),
        Id::CLIENT | Id::CLIENT_HELP => Exclusive(&Help(help::CLIENT_HELP)),
        Id::CLUSTER | Id::CLUSTER_HELP => Exclusive(&Help(help::CLUSTER_HELP)),
        Id::COMMAND_HELP => Exclusive(&Help(help::COMMAND_HELP)),
        Id::CONFIG | Id::CONFIG_HELP => Exclusive(&Help(help::CONFIG_HELP)),
        Id::FEED | Id::FEED_HELP => Exclusive(&Help(help::FEED_HELP)),
        Id::FUNCTION | Id::FUNCTION_HELP => Exclusive(&Help(help::FUNCTION_HELP)),
        Id::LATENCY | Id::LATENCY_HELP => Exclusive(&Help(help::LATENCY_HELP)),
        Id::MEMORY | Id::MEMORY_HELP => Exclusive(&Help(help::MEMORY_HELP)),
        Id::MODULE | Id::MODULE_HELP => Exclusive(&Help(help::MODULE_HELP)),
        Id::OBJECT | Id::OBJECT_HELP => Exclusive(&Help(help::OBJECT_HELP)),
        Id::PUBSUB | Id::PUBSUB_HELP => Exclusive(&Help(help::PUBSUB_HELP)),
        Id::SCRIPT | Id::SCRIPT_HELP => Exclusive(&Help(help::SCRIPT_HELP)),
        Id::SENTINEL | Id::SENTINEL_HELP => Exclusive(&Help(help::SENTINEL_HELP)),
        Id::SESSION | Id::SESSION_HELP => Exclusive(&Help(help::SESSION_HELP)),
        Id::SLOWLOG | Id::SLOWLOG_HELP => Exclusive(&Help(help::SLOWLOG_HELP)),
        Id::XGROUP_HELP => Exclusive(&Help(help::XGROUP_HELP)),
        Id::XINFO_HELP => Exclusive(&Help(help::XINFO_HELP)),
        Id::FEED_CREATE
        | Id::FEED_DROP
        | Id::FEED_INFO
        | Id::FEED_LIST
        | Id::SESSION_CLOSE
        | Id::SESSION_INFO => Exclusive(&run_keyed_subcommand),
        Id::MEMORY_USAGE
        | Id::OBJECT_ENCODING
        | Id::OBJECT_FREQ
        | Id::OBJECT_IDLETIME
        | Id::OBJECT_REFCOUNT
        | Id::Bitmap(_)
        | Id::Generic(_)
        | Id::Geo(_)
        | Id::Hash(_)
        | Id::HyperLogLog(_)
        | Id::List(_)
        | Id::Set(_)
        | Id::SortedSet(_)
        | Id::Stream(_)
        | Id::String(_)
        | Id::Call(_) => RoutedByKeys,
    }
}

fn run_keyed_subcommand(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    gateway.router.run_keyed_subcommand(&mut gateway.cx, state, args)
}
