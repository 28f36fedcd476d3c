//! `redis.call`: which commands a script may run, and what each adds to its count of instructions.
//!
//! From cluster version 4 on that is nothing, because commands pay the meter of the call themselves. Before, it is an
//! estimate by the command's name.

use std::mem;

use sunstar_base::grants::{Grants, Need};
use sunstar_base::limits::{CALL_MAX, VALUE_MAX};
use sunstar_base::signature::{accepts, is_readonly};

use super::builtins;
use crate::calls::failure::{ELSEWHERE, Failure, fixed, fixed_limit, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::whole;
use crate::commands::dispatch::{self, Row};

/// Instructions that take about as long as a simple command, and as work on one element.
const COMMAND_COST: u64 = 100;
pub(super) const ELEMENT_COST: u64 = 30;

/// Bytes that are copied or hashed in the time of one instruction.
const BYTES_PER_INSTRUCTION: u64 = 8;

const NON_LOCAL: Failure =
    fixed("ERR Script attempted to access a non local key in a cluster node");
const UNKNOWN: Failure = fixed("ERR Unknown Redis command called from script");
const NOT_ALLOWED: Failure = fixed("ERR This Redis command is not allowed from script");

/// These concern a connection or a node, which replicas do not share.
const OF_GATEWAYS: &str = "ACL AUTH CLIENT CLUSTER COMMAND CONFIG DISCARD EVAL EVALSHA EVALSHA_RO EVAL_RO EXEC FCALL \
    FCALL_RO FUNCTION HELLO INFO LASTSAVE LATENCY MODULE MONITOR MULTI ONCE PFSELFTEST PSUBSCRIBE PUBSUB PUNSUBSCRIBE QUIT RESET ROLE \
    SCRIPT SESSION SLOWLOG SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE SWAPDB UNSUBSCRIBE UNWATCH WAIT WATCH";

pub(super) struct Host<'h, 'k> {
    pub(super) space: &'h mut Keyspace<'k>,
    /// `None`: everything is permitted.
    pub(super) grants: Option<Grants<'h>>,
    /// Their size: each key is compared with all of them.
    pub(super) grants_bytes: usize,
    pub(super) may_write: bool,
    /// The limit that a command has met, which has ended the script.
    pub(super) limit: Option<Failure>,
}

impl sunstar_lua::Host for Host<'_, '_> {
    fn call(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> u64 {
        let (mut reply, mut work) = (Reply::reusing(mem::take(out)), COMMAND_COST);
        let (held, is_whole) = (self.space.tables().nominal_bytes(), self.space.is_whole());
        let mut outcome = self.execute(args, &mut reply, &mut work);
        if is_whole && !outcome.as_ref().is_err_and(Failure::is_limit) {
            outcome = whole::check_running(self.space, reply.len()).and(outcome);
        }
        if let Err(failure) = outcome {
            if is_whole && failure.is_limit() {
                self.limit = Some(failure);
                return u64::MAX;
            }
            work += reply.len() as u64;
            reply.truncate(0);
            // The script may have written already, so no client must be invited to send it again.
            reply.error(if failure == ELSEWHERE { NON_LOCAL } else { failure }.text());
        }
        *out = reply.into_bytes();
        let grown = u64::try_from(self.space.tables().nominal_bytes() - held).unwrap_or(0);
        if is_whole { 0 } else { work + (grown + out.len() as u64) / BYTES_PER_INSTRUCTION }
    }

    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String> {
        let name = args[0].to_ascii_uppercase();
        let args = [&[&name[..]], &args[1..]].concat();
        match self.row_of(&args) {
            Ok(row) => Ok(self.check_rights(row, &args).is_ok()),
            Err(failure) if failure == NOT_ALLOWED => Ok(false),
            Err(_) => Err("ERR Invalid command passed to redis.acl_check_cmd()".to_owned()),
        }
    }
}

impl Host<'_, '_> {
    fn execute(
        &mut self,
        args: &[&[u8]],
        reply: &mut Reply,
        work: &mut u64,
    ) -> Result<(), Failure> {
        let row = self.row_of(args)?;
        self.check_rights(row, args)?;
        if !self.may_write && !is_readonly(row.flags) {
            return Err(fixed("ERR Write commands are not allowed from read-only scripts."));
        }
        let bytes: usize = args.iter().map(|argument| argument.len()).sum();
        if bytes > CALL_MAX || row.name != "RESTORE" && args.iter().any(|it| it.len() > VALUE_MAX) {
            return Err(Failure::TooLarge);
        }
        if row.keys(args).any(<[u8]>::is_empty) && row.flags.contains("denyoom") {
            return Err(fixed_limit("ERR empty keys are not supported"));
        }
        if !self.space.is_whole() {
            *work += bytes as u64 / BYTES_PER_INSTRUCTION + self.work_of(row, args);
        }
        // The scope is not restored: `SELECT` lasts until the script ends.
        let slot = self.space.slot;
        let outcome = dispatch::run_row(self.space, row, args, reply);
        self.space.slot = slot;
        outcome
    }

    fn row_of(&self, args: &[&[u8]]) -> Result<&'static Row, Failure> {
        let row = Row::in_force(self.space, args[0])
            .filter(|row| row.is_scriptable && row.name != "PFSELFTEST");
        match row.or_else(|| builtins::ROWS.iter().find(|row| row.name.as_bytes() == args[0])) {
            Some(row) if accepts(row.arity, args.len()) => Ok(row),
            Some(_) => Err(fixed("ERR Wrong number of args calling Redis command from script")),
            None if OF_GATEWAYS.split(' ').any(|name| name.as_bytes() == args[0]) => {
                Err(NOT_ALLOWED)
            }
            None => Err(UNKNOWN),
        }
    }

    fn check_rights(&self, row: &Row, args: &[&[u8]]) -> Result<(), Failure> {
        let Some(grants) = &self.grants else { return Ok(()) };
        let names = if matches!(row.name, "MEMORY" | "OBJECT") { 2 } else { 1 };
        let (name, mut needs) = (args[..names].join(&b'|').to_ascii_lowercase(), Vec::new());
        for keys in row.keys {
            let (access, positions) = (keys.access_in(args), keys.find(args.len(), |at| args[at]));
            needs.extend(positions.map(|at| Need::Key(args[at], access)));
            needs.extend(keys.pattern(args).map(|_| Need::AllKeys));
        }
        if row.name.ends_with("PUBLISH") {
            needs = vec![Need::Channel(args[1])];
        }
        sunstar_meter::charge_bytes(0, self.grants_bytes * (1 + needs.len()));
        grants.check(&name, &needs).map_err(|unmet| {
            let [user, name] = [grants.user, &name].map(String::from_utf8_lossy);
            let reason = match unmet {
                None => &format!("User {user} has no permissions to run the '{name}' command"),
                Some(Need::Channel(_)) => "No permissions to access a channel",
                Some(_) => "No permissions to access a key",
            };
            worded(format!("ERR ACL failure in script: {reason}"))
        })
    }

    /// Work that shows neither in the arguments nor in the reply, estimated from the content alone.
    fn work_of(&self, row: &Row, args: &[&[u8]]) -> u64 {
        let space = &*self.space;
        // What a collection's element costs, and how many bytes of a string cost one instruction.
        let (element_cost, bytes) = match row.name.as_bytes() {
            b"DBSIZE" | b"FLUSHALL" | b"FLUSHDB" | b"KEYS" | b"RANDOMKEY" | b"SCAN" => {
                return builtins::work_of(space, args);
            }
            b"LCS" => {
                let lengths = row.keys(args).map(|key| space.length(key).unwrap_or(0) as u64);
                return lengths.product::<u64>() / 2;
            }
            b"PFCOUNT" | b"PFDEBUG" | b"PFMERGE" => return 10_000 * args.len() as u64,
            b"LINSERT" | b"LPOS" | b"LREM" => (1, u64::MAX),
            b"SDIFF" | b"SDIFFSTORE" | b"SORT" | b"SORT_RO" | b"SUNION" | b"SUNIONSTORE"
            | b"ZDIFF" | b"ZDIFFSTORE" | b"ZUNION" | b"ZUNIONSTORE" => (ELEMENT_COST, u64::MAX),
            // These seldom look at every element.
            b"SINTER"
            | b"SINTERCARD"
            | b"SINTERSTORE"
            | b"ZINTER"
            | b"ZINTERCARD"
            | b"ZINTERSTORE"
            | b"ZRANGESTORE"
            | b"GEORADIUS"
            | b"GEORADIUSBYMEMBER"
            | b"GEORADIUSBYMEMBER_RO"
            | b"GEORADIUS_RO"
            | b"GEOSEARCH"
            | b"GEOSEARCHSTORE" => (ELEMENT_COST / 4, u64::MAX),
            b"BITCOUNT" | b"BITOP" | b"BITPOS" | b"COPY" | b"EXPIRE" | b"EXPIREAT" | b"MOVE"
            | b"PERSIST" | b"PEXPIRE" | b"PEXPIREAT" | b"PFADD" | b"RENAME" | b"RENAMENX" => {
                (0, BYTES_PER_INSTRUCTION)
            }
            _ => return 0,
        };
        let entries = row.keys(args).filter_map(|key| space.entry(key));
        let cost = entries.map(|entry| match entry.collection() {
            Some(elements) => elements.len() as u64 * element_cost,
            None => entry.value().len() as u64 / bytes,
        });
        cost.sum()
    }
}
