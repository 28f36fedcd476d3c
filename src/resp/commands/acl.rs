//! The `ACL` subcommands.

use std::fmt::Write as _;

use sunstar_acl::{Edit, Selector, User};
use sunstar_commands::{Categories, Command};
use sunstar_wire::resp::Writer;

use crate::access::authorize;
use crate::connection::Connection;
use crate::context::{CoreQuery, CoreReply};
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, Verdict, WriteFields, wrong_arity};

/// The default number of bits of `ACL GENPASS`.
const GENPASS_DEFAULT_BITS: i64 = 256;

const GENPASS_BITS_MAX: usize = 4_096;

const INVALID_BITS_ERROR: &str = "ERR ACL GENPASS argument must be the number of bits for the output password, a positive \
    number up to 4096";

pub(super) fn who_am_i(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let name = state.user_name().to_vec();
    state.reply(|writer| writer.bulk(&name))
}

pub(super) fn set_user(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let rules = args.iter_from(3).map(Vec::from).collect();
    edit_users(gateway, state, Edit::Set(args.at(2).to_vec(), rules))
}

pub(super) fn del_user(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    edit_users(gateway, state, Edit::DeleteUsers(args.iter_from(2).map(Vec::from).collect()))
}

pub(super) fn acl_load(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.fail(
        "ERR There is no ACL file: the cluster stores its users. Send each line as ACL SETUSER",
    )
}

pub(super) fn users(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.texts(gateway.acl.acl().users().iter().map(User::name)))
}

pub(super) fn acl_list(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.texts(gateway.acl.acl().users().iter().map(User::to_line)))
}

pub(super) fn get_user(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.reply(|writer| match gateway.acl.acl().users().get(args.at(2)) {
        Some(user) => describe_user(user, writer),
        None => writer.null(),
    })
}

fn describe_user(user: &User, writer: &mut Writer<'_>) {
    writer.map(6);
    writer.field("flags").text_set(&user.flags());
    writer.field("passwords").texts(user.passwords().iter().map(|digest| digest.to_hex()));
    let (root, others) = user.selectors();
    describe_selector(root, writer);
    writer.field("selectors").list(others, |selector, writer| {
        writer.map(3);
        describe_selector(selector, writer);
    });
}

fn describe_selector(selector: &Selector, writer: &mut Writer<'_>) {
    writer.text_field("commands", selector.command_rules().join(&b' '));
    writer.text_field("keys", selector.key_rules().join(&b' '));
    writer.text_field("channels", selector.channel_rules().join(&b' '));
}

pub(super) fn categories(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(3)?;
    let Some(name) = args.get(2) else {
        return Ok(state.reply(|writer| writer.texts(Categories::all().names())));
    };
    let category = Categories::parse(name)
        .ok_or_else(|| format!("ERR Unknown category '{}'", args.text(2)))?;
    let shown = Command::all_with_subcommands().filter(|it| it.categories().contains(category));
    Ok(state.reply(|writer| writer.texts(shown.map(|it| it.name))))
}

pub(super) fn dry_run(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let missing = |what, at| format!("ERR {what} '{}' not found", args.text(at));
    let (acl, tried) = (gateway.acl.acl(), args.iter_from(3).collect::<Vec<_>>());
    let user = acl.users().get(args.at(2)).ok_or_else(|| missing("User", 2))?;
    let command = Command::from_args(&tried).ok_or_else(|| missing("Command", 3))?;
    if !command.arity_ok(tried.len()) {
        return Err(wrong_arity(command.name).into());
    }
    Ok(match authorize(user, command, &tried) {
        Ok(()) => state.reply_ok(),
        Err(denial) => state.reply(|writer| writer.text(&denial.explanation(user))),
    })
}

pub(super) fn genpass(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(3)?;
    let bits = if args.len() == 3 { args.integer(2)? } else { GENPASS_DEFAULT_BITS };
    let bits = usize::try_from(bits).ok().filter(|bits| (1..=GENPASS_BITS_MAX).contains(bits));
    let digits = bits.ok_or(INVALID_BITS_ERROR)?.div_ceil(4);
    let mut secret = vec![0; digits.div_ceil(2)];
    (gateway.cx.settings.secure_random)(&mut secret);
    let mut text = String::new();
    for byte in secret {
        write!(text, "{byte:02x}").expect("a string takes everything");
    }
    Ok(state.reply(|writer| writer.text(&text[..digits])))
}

/// Submits an edit of the cluster's users, and replies once it has taken effect.
pub(super) fn edit_users(gateway: &mut Gateway, state: &mut Connection, edit: Edit) -> Handled {
    gateway.acl.delay_while_acl_is_stale(&mut gateway.cx, state, state.command())?;
    let counts = matches!(edit, Edit::DeleteUsers(_));
    let query = CoreQuery::EditUsers(Box::new((state.audit_identity(), edit)));
    Ok(gateway.query_all_cores(state, query, move |_, parts, writer| match &parts[0] {
        CoreReply::UsersEdited(Err(error)) => writer.error(error),
        CoreReply::UsersEdited(Ok(deleted)) if counts => writer.amount(*deleted),
        _ => writer.ok(),
    }))
}
