//! The `HELP` text of each container command: Redis' text, limited to the supported subcommands.

pub(super) const ACL_HELP: &str = "\
CAT [<category>]
    List all commands that belong to <category>, or all command categories
    when no category is specified.
DELUSER <username> [<username> ...]
    Delete users and close their connections.
DRYRUN <username> <command> [<arg> ...]
    Returns whether the user can execute the given command without executing the command.
GETUSER <username>
    Get the user's details.
GENPASS [<bits>]
    Generate a secure 256-bit user password. The optional `bits` argument can
    be used to specify a different size.
LIST
    Show users details in config file format.
LOAD
    Fails: there is no ACL file.
LOG [<count> | RESET]
    Show the ACL log entries.
SAVE
    Does nothing: users are always stored.
SETUSER <username> [<rule> ...]
    Create or change a user of the whole cluster.
USERS
    List all the registered usernames.
WHOAMI
    Return the current connection username.";

pub(super) const CLIENT_HELP: &str = "\
CACHING (YES|NO)
    Enable/disable tracking of the keys for next command in OPTIN/OPTOUT modes.
CAPA <capability> [<capability> ...]
    Declare what the client can handle. REDIRECT is recorded, others are ignored.
GETREDIR
    Return the client ID we are redirecting to when tracking is enabled.
GETNAME
    Return the name of the current connection.
ID
    Return the ID of the current connection.
INFO
    Return information about the current client connection.
KILL <ip:port>
    Kill connection made from <ip:port>.
KILL <option> <value> [<option> <value> [...]]
    Kill connections. Options are:
    * ADDR (<ip:port>|<unixsocket>:0)
      Kill connections made from the specified address
    * LADDR (<ip:port>|<unixsocket>:0)
      Kill connections made to specified local address
    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)
      Kill connections by type.
    * USER <username>
      Kill connections authenticated by <username>.
    * SKIPME (YES|NO)
      Skip killing current connection (default: yes).
    * ID <client-id> [<client-id> ...]
      Kill connections with one of these IDs.
    * (MAXAGE|IDLE) <seconds>
      Kill connections that have been open, or silent, for at least so long.
    * (NAME|LIB-NAME|LIB-VER|DB|IP) <value>
      Kill connections that have this value.
    * (FLAGS|CAPA) <letters>
      Kill connections that have all of these flags or capabilities.
    NOT- before an option inverts it, except for SKIPME, MAXAGE and IDLE.
LIST [<option> <value> ...]
    Describe connections. The options are those of KILL; SKIPME defaults to no.
UNPAUSE
    Stop the current client pause, resuming traffic.
PAUSE <timeout> [WRITE|ALL]
    Suspend all, or just write, clients for <timeout> milliseconds.
REPLY (ON|OFF|SKIP)
    Control the replies sent to the current connection.
SETNAME <name>
    Assign the name <name> to the current connection.
SETINFO <option> <value>
    Set client meta attr. Options are:
    * LIB-NAME: the client lib name.
    * LIB-VER: the client lib version.
UNBLOCK <clientid> [TIMEOUT|ERROR]
    Unblock the specified blocked client.
TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]
         [OPTIN] [OPTOUT] [NOLOOP]
    Control server assisted client side caching.
TRACKINGINFO
    Report tracking status for the current connection.
NO-EVICT (ON|OFF)
    Protect current client connection from eviction.
NO-TOUCH (ON|OFF)
    Will not touch LRU/LFU stats when this mode is on.";

pub(super) const CLUSTER_HELP: &str = "\
COUNT-FAILURE-REPORTS <node-id>
    Return number of failure reports for <node-id>.
COUNTKEYSINSLOT <slot>
    Return the number of keys in <slot>.
GETKEYSINSLOT <slot> <count>
    Return key names stored by current node in a slot.
INFO
    Return information about the cluster.
KEYSLOT <key>
    Return the hash slot for <key>.
MYID
    Return the node id.
MYSHARDID
    Return the node's shard id.
NODES
    Return cluster configuration seen by node. Output format:
    <id> <ip:port@bus-port[,hostname]> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...
REPLICAS <node-id>
    Return <node-id> replicas.
SLOTS
    Return information about slots range mappings. Each range is made of:
    start, end, master and replicas IP addresses, ports and ids
SHARDS
    Return information about slot range mappings and the nodes associated with them.
LINKS
    Return information about all network links between this node and its peers.
    Output format is an array where each array element is a map containing attributes of a link";

pub(super) const COMMAND_HELP: &str = "\
(no subcommand)
    Return details about all Redis commands.
COUNT
    Return the total number of commands in this Redis server.
LIST
    Return a list of all commands in this Redis server.
INFO [<command-name> ...]
    Return details about multiple Redis commands.
    If no command names are given, documentation details for all
    commands are returned.
DOCS [<command-name> ...]
    Return documentation details about multiple Redis commands.
    If no command names are given, documentation details for all
    commands are returned.
GETKEYS <full-command>
    Return the keys from a full Redis command.
GETKEYSANDFLAGS <full-command>
    Return the keys and the access flags from a full Redis command.";

pub(super) const CONFIG_HELP: &str = "\
GET <pattern>
    Return parameters matching the glob-like <pattern> and their values.
SET <directive> <value>
    Set the configuration <directive> to <value>.
RESETSTAT
    Reset statistics reported by the INFO command.
REWRITE
    Rewrite the configuration file.";

pub(super) const FEED_HELP: &str = "\
CREATE <prefix> [MAXBYTES <bytes>]
    Start keeping the changes to the keys that begin with <prefix>, which must
    contain a {tag}. The history has 4 MiB by default.
DROP <prefix>
    Remove the feed. Its keys stay.
INFO <prefix>
    Show the size of the feed's history, and its oldest and newest cursors.
LIST <prefix>
    Return a cursor, and the keys with their values at that cursor.
READ <prefix> <cursor> [COUNT <count>] [BLOCK <milliseconds>]
    Return the next cursor and the revisions after <cursor>. BLOCK waits for one,
    and 0 means for ever. After the error GAP, start again with LIST.";

pub(super) const FUNCTION_HELP: &str = "\
LOAD [REPLACE] <code>
    Store a library for the whole cluster.
DELETE <library>
    Delete a library.
LIST [LIBRARYNAME <pattern>] [WITHCODE]
    List the libraries and their functions.
STATS
    Count them.
KILL
    Wait until a function that runs too long is stopped at its limit.
FLUSH [ASYNC|SYNC]
    Delete all libraries.
DUMP
    Serialize all libraries.
RESTORE <payload> [FLUSH|APPEND|REPLACE]
    Store the libraries of a DUMP.";

pub(super) const LATENCY_HELP: &str = "\
DOCTOR
    Return a human readable latency analysis report.
GRAPH <event>
    Return an ASCII latency graph for the <event> class.
HISTORY <event>
    Return time-latency samples for the <event> class.
LATEST
    Return the latest latency samples for all events.
RESET [<event> ...]
    Reset latency data of one or more <event> classes.
    (default: reset all data for all event classes)
HISTOGRAM [COMMAND ...]
    Return a cumulative distribution of latencies in the format of a histogram for the specified command names.
    If no commands are specified then all histograms are replied.";

pub(super) const MEMORY_HELP: &str = "\
DOCTOR
    Return memory problems reports.
MALLOC-STATS
    Return internal statistics report from the memory allocator.
PURGE
    Attempt to purge dirty pages for reclamation by the allocator.
STATS
    Return information about the memory usage of the server.
USAGE <key> [SAMPLES <count>]
    Return memory in bytes used by <key> and its value. Nested values are
    sampled up to <count> times (default: 5, 0 means sample all).";

pub(super) const MODULE_HELP: &str = "\
LIST
    Return a list of loaded modules.";

pub(super) const OBJECT_HELP: &str = "\
ENCODING <key>
    Return the kind of internal representation used in order to store the value
    associated with a <key>.
FREQ <key>
    Return the access frequency index of the <key>. The returned integer is
    proportional to the logarithm of the recent access frequency of the key.
IDLETIME <key>
    Return the idle time of the <key>, that is the approximated number of
    seconds elapsed since the last access to the key.
REFCOUNT <key>
    Return the number of references of the value associated with the specified
    <key>.";

pub(super) const PUBSUB_HELP: &str = "\
CHANNELS [<pattern>]
    List the channels that have subscribers, all or those matching <pattern>.
NUMPAT
    Count the patterns that have subscribers.
NUMSUB [<channel> ...]
    Count the subscribers of each <channel>, without those of patterns.
SHARDCHANNELS [<pattern>]
    Like CHANNELS, for shard channels.
SHARDNUMSUB [<shardchannel> ...]
    Like NUMSUB, for shard channels.";

pub(super) const SCRIPT_HELP: &str = "\
DEBUG NO
    Does nothing: there is no debugger.
EXISTS <sha1> [<sha1> ...]
    Say which of these scripts the cluster has.
FLUSH [ASYNC|SYNC]
    Remove all scripts.
KILL
    Wait until a script that runs too long is stopped at its limit.
LOAD <script>
    Store a script for the whole cluster.
SHOW <sha1>
    Return the source of a script.";

pub(super) const SENTINEL_HELP: &str = "\
CKQUORUM <master-name>
    Check that this node reaches a majority.
GET-MASTER-ADDR-BY-NAME <master-name>
    Return the address of a node that serves every key.
MASTER <master-name>
    Describe that node.
MASTERS
    Describe it under each name in the setting sentinel-master-names.
MYID
    Return the ID of this node.
REPLICAS <master-name>
    Describe the nodes other than the master, which serve reads too.
SENTINELS <master-name>
    Describe the other nodes.";

pub(super) const SESSION_HELP: &str = "\
OPEN
    Open a session for ONCE, which is good for 24 hours.
INFO <key> <session>
    Return what is remembered of a session in the slot of <key>.
CLOSE <key> <session>
    Forget a session in the slot of <key>, and refuse it there from then on.";

pub(super) const SLOWLOG_HELP: &str = "\
GET [<count>]
    Return top <count> entries from the slowlog (default: 10, -1 mean all).
    Entries are made of:
    id, timestamp, time in microseconds, arguments array, client IP and port,
    client name
LEN
    Return the length of the slowlog.
RESET
    Reset the slowlog.";

pub(super) const XGROUP_HELP: &str = "\
CREATE <key> <groupname> <id|$> [MKSTREAM] [ENTRIESREAD <count>]
    Add a consumer group that reads after the ID. MKSTREAM also creates the stream.
CREATECONSUMER <key> <groupname> <consumer>
    Add a consumer to the group.
DELCONSUMER <key> <groupname> <consumer>
    Remove a consumer. Its entries are no longer pending.
DESTROY <key> <groupname>
    Remove the group, with its consumers and its list of pending entries.
SETID <key> <groupname> <id|$> [ENTRIESREAD <count>]
    Have the group read after the ID.";

pub(super) const XINFO_HELP: &str = "\
CONSUMERS <key> <groupname>
    List the consumers of a group.
GROUPS <key>
    List the consumer groups of a stream.
STREAM <key> [FULL [COUNT <count>]]
    Describe a stream. FULL adds its entries, groups and pending entries.";
