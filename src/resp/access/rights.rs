//! What each command demands of a user. It all follows from the command's row, so a new command is covered too.

use std::cell::LazyCell;
use std::sync::LazyLock;

use sunstar_acl::{Categories, Channel, Demand, Denial, Event, KeyAccess, Reason, User};
use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::grants::Grants;
use sunstar_base::scope::unscoped;

use crate::protocol::INNER;
use crate::table::{COMMANDS, Called, Run, find, find_called};

/// Commands of Redis 7.2 that rules may name even where they are not served, so that existing rules can be kept.
const OF_REDIS: &str = "\
    bgrewriteaof bgsave cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|delslots \
    cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget cluster|meet cluster|replicate \
    cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot debug failover migrate module|load \
    module|loadex module|unload pfselftest psync replconf replicaof restore-asking save shutdown slaveof sync waitaof \
    xack xadd xautoclaim xclaim xdel xgroup xgroup|create xgroup|createconsumer xgroup|delconsumer \
    xgroup|destroy xgroup|help xgroup|setid xinfo xinfo|consumers xinfo|groups xinfo|help xinfo|stream xlen \
    xpending xrange xread xreadgroup xrevrange xsetid xtrim";

/// By position in [`COMMANDS`].
static CATEGORIES: LazyLock<Vec<Categories>> = LazyLock::new(|| {
    COMMANDS.iter().map(|it| Categories::of(&Called::from(it).categories())).collect()
});

/// The commands of which a script's grants speak, by their names.
static OF_SCRIPTS: LazyLock<Vec<(String, Demand<'static>)>> = LazyLock::new(|| {
    let all = COMMANDS.iter().flat_map(Called::with_words);
    let named = |called: Called| {
        let demand = Demand {
            command: called.command.name,
            first_argument: called.word.map(|word| word.name.as_bytes()),
            categories: Categories::of(&called.categories()),
        };
        (called.to_string(), demand)
    };
    all.filter(|it| it.word.is_none() || !it.keys().is_empty()).map(named).collect()
});

const UNDECIDED: &str = "The user's patterns take too long to compare with this command: send fewer or shorter \
                         names, or begin the patterns with fixed text";

/// A command that a user may not run.
#[derive(Debug)]
pub(crate) struct Refusal {
    reason: Reason,
    /// The command's name, the key or the channel.
    object: Vec<u8>,
    /// No rule denies it: the check was given up.
    is_undecided: bool,
}

/// The commands that rules may name: a [`sunstar_acl::Catalogue`].
pub fn catalogue(name: &[u8]) -> Option<bool> {
    if let Some(called) = find_called(name) {
        return Some(called.word.is_none() && matches!(called.command.run, Run::Words(_)));
    }
    let rests = || OF_REDIS.split(' ').filter_map(|known| known.as_bytes().strip_prefix(name));
    rests().any(<[u8]>::is_empty).then(|| rests().any(|rest| rest.starts_with(b"|")))
}

/// The command or subcommand that these arguments call.
pub(crate) fn called_by(args: &[&[u8]]) -> Option<Called> {
    let command = find(args.first()?)?;
    match (command.run, args.get(1)) {
        (Run::Words(_), Some(word)) => find_called(&[args[0], word].join(&b'|')),
        _ => Some(command.into()),
    }
}

/// Checks a command and, for `ONCE`, the command inside.
pub(crate) fn check(user: &User, called: Called, args: &[&[u8]]) -> Result<(), Refusal> {
    if called.command.group == "connection" && called.has("no_auth") {
        return Ok(());
    }
    let categories = match called.word {
        None => CATEGORIES[called.command.position()],
        Some(_) => Categories::of(&called.categories()),
    };
    let demand =
        Demand { command: called.command.name, first_argument: args.get(1).copied(), categories };
    let keys = called.keys().iter().flat_map(|keys| {
        let access = access_of(keys.access_in(args));
        keys.find(args.len(), |at| args[at]).map(move |at| (args[at], access))
    });
    let channels = |count, is_pattern| {
        args.iter().skip(1).take(count).map(move |name| Channel { name, is_pattern })
    };
    let checked = match called.command.name {
        "publish" | "spublish" => user.check_channels(demand, &channels(1, false)),
        "subscribe" | "ssubscribe" => user.check_channels(demand, &channels(args.len(), false)),
        "psubscribe" => user.check_channels(demand, &channels(args.len(), true)),
        _ => user.check(demand, &keys),
    };
    checked.map_err(|denial| match denial {
        Denial::Command => Refusal::command(called.to_string().as_bytes()),
        Denial::Key(_, key) => Refusal::of(Reason::Key, key),
        Denial::Channel(_, name) => Refusal::of(Reason::Channel, name),
        Denial::Undecided(name) => {
            let reason = if called.has("pubsub") { Reason::Channel } else { Reason::Key };
            Refusal { is_undecided: true, ..Refusal::of(reason, name) }
        }
    })?;
    // Which keys a pattern of `SORT` reads is known only when it runs.
    if let Some(pattern) = called.keys().iter().find_map(|keys| keys.pattern(args))
        && !user.permits(demand, Some(KeyAccess::READ))
    {
        return Err(Refusal::of(Reason::Key, pattern));
    }
    match args.get(INNER..) {
        Some(inner @ [_, ..]) if called.command.name == "once" => check_inner(user, inner),
        _ => Ok(()),
    }
}

/// Checks a call as groups execute it (`schema/values.md`). One that stands for no Redis command is rejected.
pub(super) fn check_call(user: &User, args: &[&[u8]]) -> Result<(), Refusal> {
    let name: &[u8] = match args[0] {
        b"EXEC" => return check_transaction(user, args),
        b"BLOCK"
            if let [_, _, _, name, ..] = *args
                && name != b"BLOCK" =>
        {
            return check_call(user, &args[3..]);
        }
        b"COUNTSLOT" | b"COUNTSLOTS" => b"dbsize",
        b"FLUSHSLOT" => b"flushall",
        b"KEYSSLOT" => b"keys",
        b"RANDOMSLOT" => b"randomkey",
        b"SCANSLOT" | b"SCANSLOTS" => b"scan",
        b"VERSION" => b"watch",
        b"UNWATCH" => return check_watched(user, &args[1..]),
        _ => {
            let called = called_by(args)
                .filter(|it| !it.keys().is_empty() || it.publishes() || args.len() <= 2);
            return check(user, called.ok_or_else(|| Refusal::command(args[0]))?, args);
        }
    };
    check(user, find(name).expect("in the table").into(), args)
}

/// Checks calls that the gateway composed earlier. Restricted native clients cannot send their scope.
pub(crate) fn check_again(
    user: &User,
    calls: impl IntoIterator<Item: AsRef<[u8]>>,
) -> Result<(), Refusal> {
    let present = LazyCell::new(|| grants_of(user));
    calls.into_iter().try_for_each(|call| {
        match unscoped(&arguments_of(call.as_ref()).expect("the gateway wrote it")) {
            [b"RUN" | b"RUN_RO", _, grants, ..] if *grants == *present => Ok(()),
            [b"RUN" | b"RUN_RO", ..] => Err(Refusal::command(b"eval")),
            args => check_call(user, args),
        }
    })
}

/// A user's rights as a script carries them. Nothing for a user who may do everything.
pub(super) fn grants_of(user: &User) -> Vec<u8> {
    if user.has_all_rights() {
        return Vec::new();
    }
    let ((root, others), mut grants) = (user.selectors(), call_of([user.name()]));
    for selector in [root].into_iter().chain(others) {
        let (mut allowed, mut denied) = (Vec::new(), Vec::new());
        for (name, demand) in &*OF_SCRIPTS {
            let names = if selector.permits(*demand) { &mut allowed } else { &mut denied };
            names.push(name.clone());
        }
        let patterns = [selector.key_rules(), selector.channel_rules()].concat();
        Grants::push_selector(&mut grants, &allowed, &denied, &patterns);
    }
    grants
}

/// Checks the calls that a transaction has queued.
fn check_queued(user: &User, calls: &[&[u8]]) -> Result<(), Refusal> {
    calls.iter().try_for_each(|call| {
        check_inner(user, &arguments_of(call).ok_or_else(|| Refusal::command(b"exec"))?)
    })
}

/// `EXEC count (key sign)* call*`.
fn check_transaction(user: &User, args: &[&[u8]]) -> Result<(), Refusal> {
    check(user, find(b"exec").expect("in the table").into(), &args[..1])?;
    let count = args.get(1).and_then(|count| str::from_utf8(count).ok()?.parse::<usize>().ok());
    let parts = count.and_then(|count| args[2..].split_at_checked(count.checked_mul(2)?));
    let (watched, calls) = parts.ok_or_else(|| Refusal::command(b"exec"))?;
    check_watched(user, watched)?;
    check_queued(user, calls)
}

fn check_watched(user: &User, pairs: &[&[u8]]) -> Result<(), Refusal> {
    pairs.iter().step_by(2).try_for_each(|key| check_call(user, &[b"WATCH", key]))
}

/// Commands that hold others do not nest, which bounds the recursion.
fn check_inner(user: &User, args: &[&[u8]]) -> Result<(), Refusal> {
    if ["block", "exec", "once"].iter().any(|name| args[0].eq_ignore_ascii_case(name.as_bytes())) {
        return Err(Refusal::command(args[0]));
    }
    check_call(user, args)
}

fn access_of(flags: &str) -> KeyAccess {
    KeyAccess { read: flags.contains("access"), write: !flags.starts_with("RO") }
}

impl Refusal {
    pub(super) fn command(name: &[u8]) -> Self {
        Self::of(Reason::Command, &name.to_ascii_lowercase())
    }

    fn of(reason: Reason, object: &[u8]) -> Self {
        Self { reason, object: object.to_vec(), is_undecided: false }
    }

    /// What `ACL DRYRUN` says.
    pub(crate) fn explanation(&self, user: &User) -> String {
        if self.is_undecided {
            return UNDECIDED.to_owned();
        }
        let [name, object] = [user.name(), &self.object].map(String::from_utf8_lossy);
        let verb = if self.reason == Reason::Command { "run" } else { "access" };
        let noun = self.reason.name();
        format!("User {name} has no permissions to {verb} the '{object}' {noun}")
    }

    /// What the client is told.
    pub(super) fn error(&self, user: &User) -> String {
        match self.reason {
            Reason::Key | Reason::Channel if !self.is_undecided => {
                format!("NOPERM No permissions to access a {}", self.reason.name())
            }
            _ => format!("NOPERM {}", self.explanation(user)),
        }
    }

    pub(super) fn into_event(self, user: &User, context: &'static str) -> Event {
        Event { reason: self.reason, context, object: self.object, user: user.name().to_vec() }
    }
}
