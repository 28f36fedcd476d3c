//! `ACL`.

use std::fmt::Write as _;

use sunstar_acl::{Categories, Edit, Selector, User};
use sunstar_base::decimal::read as integer;
use sunstar_wire::resp::Writer;

use super::acl_log::log;
use crate::access::{called_by, check};
use crate::connection::Connection;
use crate::context::{Part, Question};
use crate::gateway::Gateway;
use crate::protocol::{Args, NOT_AN_INTEGER, Verdict, too_many, wrong_arity};
use crate::table::{COMMANDS, Called, Word, accepts};

const PLAIN: &str = "noscript loading stale";
const ADMIN: &str = "admin noscript loading stale";

pub(crate) static ACL: &[Word] = &[
    Word::new(
        "cat",
        -2,
        PLAIN,
        "6.0.0",
        "Lists the ACL categories, or the commands inside a category.",
        categories,
    ),
    Word::new(
        "deluser",
        -3,
        ADMIN,
        "6.0.0",
        "Deletes users and closes their connections.",
        delete_users,
    ),
    Word::new(
        "dryrun",
        -4,
        ADMIN,
        "7.0.0",
        "Simulates the execution of a command by a user, without executing the command.",
        dry_run,
    ),
    Word::new(
        "genpass",
        -2,
        PLAIN,
        "6.0.0",
        "Generates a pseudorandom, secure password that can be used to identify ACL users.",
        password,
    ),
    Word::new("getuser", 3, ADMIN, "6.0.0", "Lists the ACL rules of a user.", user),
    Word::new("list", 2, ADMIN, "6.0.0", "Dumps the effective rules in ACL file format.", rules),
    Word::new("load", 2, ADMIN, "6.0.0", "Fails: there is no ACL file.", load),
    Word::new(
        "log",
        -2,
        ADMIN,
        "6.0.0",
        "Lists recent security events generated due to ACL rules.",
        log,
    ),
    Word::new("save", 2, ADMIN, "6.0.0", "Does nothing: users are always stored.", save),
    Word::new("setuser", -3, ADMIN, "6.0.0", "Creates or changes a user of the cluster.", set_user),
    Word::new("users", 2, ADMIN, "6.0.0", "Lists all ACL users.", users),
    Word::new(
        "whoami",
        2,
        PLAIN,
        "6.0.0",
        "Returns the authenticated username of the current connection.",
        who_am_i,
    ),
    Word::help("6.0.0"),
];

/// Bits of a password that is asked for without saying how many.
const PASSWORD_BITS: i64 = 256;

const PASSWORD_BITS_MAX: i64 = 4_096;

fn who_am_i(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let name = state.user_name().to_vec();
    state.reply(|writer| writer.bulk(&name))
}

fn set_user(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    edit_users(
        gateway,
        state,
        Edit::Set(args.at(2).to_vec(), args.from(3).map(Vec::from).collect()),
    )
}

fn delete_users(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    edit_users(gateway, state, Edit::Delete(args.from(2).map(Vec::from).collect()))
}

/// Scripts call it after `SETUSER`, which has stored the users already.
fn save(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.ok()
}

fn load(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.fail(
        "ERR There is no ACL file: the cluster stores its users. Send each line as ACL SETUSER",
    )
}

fn users(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| texts(gateway.access.guard().users().iter().map(User::name), writer))
}

fn rules(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| texts(gateway.access.guard().users().iter().map(User::line), writer))
}

fn user(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.reply(|writer| match gateway.access.guard().users().get(args.at(2)) {
        Some(user) => describe_user(user, writer),
        None => writer.null(),
    })
}

fn describe_user(user: &User, writer: &mut Writer<'_>) {
    writer.map(6);
    writer.text("flags");
    let flags = user.flags();
    writer.set(flags.len());
    for flag in flags {
        writer.text(flag);
    }
    writer.text("passwords");
    texts(user.passwords().iter().map(|digest| digest.to_hex()), writer);
    let (root, others) = user.selectors();
    describe_selector(root, writer);
    writer.text("selectors");
    writer.array(others.len());
    for selector in others {
        writer.map(3);
        describe_selector(selector, writer);
    }
}

fn describe_selector(selector: &Selector, writer: &mut Writer<'_>) {
    for (field, rules) in [
        ("commands", selector.command_rules()),
        ("keys", selector.key_rules()),
        ("channels", selector.channel_rules()),
    ] {
        writer.text(field);
        writer.bulk(&rules.join(&b' '));
    }
}

fn texts(all: impl ExactSizeIterator<Item: AsRef<[u8]>>, writer: &mut Writer<'_>) {
    writer.array(all.len());
    all.for_each(|text| writer.bulk(text.as_ref()));
}

fn categories(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let all = || COMMANDS.iter().flat_map(Called::with_words);
    let told: Vec<String> = match args.len() {
        2 => Categories::names().map(str::to_owned).collect(),
        3 => {
            let name = args.text(2).to_ascii_lowercase();
            let wanted = format!("@{name}");
            if Categories::named(args.at(2)).is_none() {
                let error = format!("ERR Unknown category '{}'", args.text(2));
                return state.fail(&error);
            }
            let inside = all().filter(|called| called.categories().contains(&wanted.as_str()));
            inside.map(|called| called.to_string()).collect()
        }
        _ => return state.fail(&too_many(args)),
    };
    state.reply(|writer| texts(told.iter(), writer))
}

fn dry_run(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(user) = gateway.access.guard().users().get(args.at(2)).cloned() else {
        return state.fail(&format!("ERR User '{}' not found", args.text(2)));
    };
    let tried: Vec<_> = args.from(3).collect();
    let Some(called) = called_by(&tried) else {
        return state.fail(&format!("ERR Command '{}' not found", args.text(3)));
    };
    if !accepts(called.arity(), tried.len()) {
        return state.fail(&wrong_arity(&called.to_string()));
    }
    match check(&user, called, &tried) {
        Ok(()) => state.ok(),
        Err(refusal) => state.reply(|writer| writer.text(&refusal.explanation(&user))),
    }
}

fn password(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let bits = match args.len() {
        2 => Some(PASSWORD_BITS),
        3 => integer(args.at(2)),
        _ => return state.fail(&too_many(args)),
    };
    let digits = match bits {
        None => return state.fail(NOT_AN_INTEGER),
        Some(bits @ 1..=PASSWORD_BITS_MAX) => usize::try_from(bits).expect("few").div_ceil(4),
        Some(_) => {
            return state.fail(
                "ERR ACL GENPASS argument must be the number of bits for the output password, a \
                 positive number up to 4096",
            );
        }
    };
    let mut secret = vec![0; digits.div_ceil(2)];
    (gateway.cx.settings.unguessable)(&mut secret);
    let mut text = String::new();
    for byte in secret {
        write!(text, "{byte:02x}").expect("a string takes everything");
    }
    text.truncate(digits);
    state.reply(|writer| writer.text(&text))
}

/// Has the cluster's users edited, and answers once that is in force.
pub(super) fn edit_users(gateway: &mut Gateway, state: &mut Connection, edit: Edit) -> Verdict {
    if let Err(verdict) = gateway.access.await_users(&mut gateway.cx, state, state.called()) {
        return verdict;
    }
    let counts = matches!(edit, Edit::Delete(_));
    let question = Question::EditUsers(Box::new((state.author(), edit)));
    gateway.ask(state, question, move |_, parts, writer| match &parts[0] {
        Part::Edited(Err(error)) => writer.error(error),
        Part::Edited(Ok(deleted)) if counts => writer.amount(*deleted),
        _ => writer.ok(),
    })
}
