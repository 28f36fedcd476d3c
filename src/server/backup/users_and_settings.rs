//! Restores a backup's users and settings.
//!
//! A live cluster's users and settings are newer than the backup's, and a user may have been deleted on purpose. So
//! without `--replace-users`, only unset settings are restored, and users only if `default` is the sole user.

use clap::ArgMatches;
use sunstar_admin::{UserOperation, UsersAndSettings, validate_setting};
use sunstar_cli::failure::Failure;
use sunstar_remote::admin_request::AdminError;
use sunstar_remote::connection;
use sunstar_remote::master::MasterClient;

use super::progress::log;

/// Restores the backup's users and settings, and returns how many of each were restored. `run` is the restore that
/// has closed the cluster, if any: an interruption then leaves all of them stored, or none.
pub(super) fn restore_users_and_settings(
    matches: &ArgMatches,
    master: &MasterClient,
    metadata: Option<UsersAndSettings>,
    run: Option<u64>,
) -> Result<(usize, usize), Failure> {
    let Some(metadata) = metadata.filter(|_| !matches.get_flag("keys-only")) else {
        return Ok((0, 0));
    };
    let replaces = matches.get_flag("replace-users");
    let remedy = match run {
        Some(_) => "clients get LOADING until you run the command again",
        None => "repeat with --replace --replace-users",
    };
    let failed = |error: AdminError| {
        Failure::general(format!(
            "the keys are restored, but not all users and settings: {}; {remedy}",
            error.text()
        ))
    };
    let present = master.users_and_settings().map_err(failed)?;
    let mut settings = metadata.settings.unwrap_or_default();
    settings.retain(|name, value| {
        let warn = |error: &_| log(&format!("warning: the backup's {name} is left out: {error}"));
        validate_setting(name, value).inspect_err(warn).is_ok()
    });
    settings.retain(|name, _| {
        replaces || !present.settings.as_ref().is_some_and(|it| it.contains_key(name))
    });
    let mut users = users_to_restore(&metadata.users, &present.users, replaces);
    if users.is_empty() && metadata.users.iter().any(|line| !present.users.contains(line)) {
        log("the cluster keeps its own users; --replace-users would take the backup's");
    }
    // Restore this command's own user last, because that may invalidate its password.
    let own =
        connection::auth_and_tls().credentials.as_ref().map_or(&b"default"[..], |it| it.parts().0);
    users.sort_by_key(|(name, _)| name.as_bytes() == own);
    if users.iter().any(|(name, _)| name == "default") {
        log(
            "the user `default` gets the backup's password and rights: log in with those from now on",
        );
    }
    let counts = (users.len(), settings.len());
    if let Some(run) = run.filter(|_| counts != (0, 0)) {
        let operation = UserOperation::Restore { run, settings, users };
        return master.edit_or_list_users(Some(&operation)).map(|_| counts).map_err(failed);
    }
    let settings = (!settings.is_empty()).then_some(UserOperation::Configure { settings });
    let users = users.into_iter().map(|(name, rules)| UserOperation::Set { name, rules });
    for operation in settings.into_iter().chain(users) {
        master.edit_or_list_users(Some(&operation)).map_err(failed)?;
    }
    Ok(counts)
}

/// Returns the users to restore, with their rules. `backup` and `present` are lines of `ACL LIST`.
fn users_to_restore(
    backup: &[String],
    present: &[String],
    replaces: bool,
) -> Vec<(String, Vec<String>)> {
    let has_password = present.iter().any(|line| !line.split(' ').any(|word| word == "nopass"));
    let user = |line: &String| {
        let mut words = line.split(' ').skip(1).map(str::to_owned);
        let name = words.next()?;
        let is_wanted = replaces || present.len() == 1 && (name != "default" || !has_password);
        (is_wanted && !present.contains(line))
            .then(|| (name, ["reset".to_owned()].into_iter().chain(words).collect()))
    };
    backup.iter().filter_map(user).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_users_and_default_password_are_not_overwritten() {
        let lines =
            |lines: &[&str]| lines.iter().map(|it| format!("user {it}")).collect::<Vec<_>>();
        let backup = lines(&["app on #a ~app:* (+get ~x)", "default on #d +@all"]);
        let names = |present: &[&str], replaces| {
            let missing = users_to_restore(&backup, &lines(present), replaces);
            missing.into_iter().map(|it| it.0).collect::<Vec<_>>()
        };
        assert_eq!(names(&["default on nopass +@all"], false), ["app", "default"]);
        assert_eq!(names(&["default on #new +@all"], false), ["app"]);
        let used = ["default on #new +@all", "other on #o"];
        assert_eq!((names(&used, false).len(), names(&used, true).len()), (0, 2));
    }
}
