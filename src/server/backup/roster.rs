//! Gives a cluster the users and settings of a backup.
//!
//! Those of a cluster that is in use are newer than the backup's, and a user may have been deleted for a reason. So
//! without a flag only what a new cluster lacks is restored.

use clap::ArgMatches;
use sunstar_admin::{Roster, UserOperation, checked_setting};
use sunstar_cli::failure::Failure;
use sunstar_remote::asking::Unanswered;
use sunstar_remote::connection;
use sunstar_remote::master::Master;

use super::progress::note;

/// Returns how many users and settings were restored.
pub(super) fn restore(
    matches: &ArgMatches,
    master: &Master,
    roster: Option<Roster>,
) -> Result<(usize, usize), Failure> {
    let Some(roster) = roster.filter(|_| !matches.get_flag("keys-only")) else { return Ok((0, 0)) };
    let replaces = matches.get_flag("replace-users");
    let failed = |why: Unanswered| {
        Failure::failed(format!(
            "the keys are restored, but not all users and settings: {}; repeat with --replace --replace-users",
            why.text()
        ))
    };
    let present = master.roster().map_err(failed)?;
    let mut settings = roster.settings.unwrap_or_default();
    settings.retain(|name, value| {
        let warn = |why: &_| note(&format!("warning: the backup's {name} is left out: {why}"));
        checked_setting(name, value).inspect_err(warn).is_ok()
    });
    settings.retain(|name, _| {
        replaces || !present.settings.as_ref().is_some_and(|it| it.contains_key(name))
    });
    if present.settings.is_none() && !std::mem::take(&mut settings).is_empty() {
        note("warning: the backup's settings are left out, because they need cluster version 5");
    }
    let mut users = missing(&roster.users, &present.users, replaces);
    if users.is_empty() && roster.users.iter().any(|line| !present.users.contains(line)) {
        note("the cluster keeps its own users; --replace-users would take the backup's");
    }
    // After that one, this command's password may be wrong.
    let own = connection::access().credentials.as_ref().map_or(&b"default"[..], |it| it.parts().0);
    users.sort_by_key(|(name, _)| name.as_bytes() == own);
    if users.iter().any(|(name, _)| name == "default") {
        note(
            "the user `default` gets the backup's password and rights: log in with those from now on",
        );
    }
    let counts = (users.len(), settings.len());
    let settings = (!settings.is_empty()).then_some(UserOperation::Configure { settings });
    let users = users.into_iter().map(|(name, rules)| UserOperation::Set { name, rules });
    for operation in settings.into_iter().chain(users) {
        master.users(Some(&operation)).map_err(failed)?;
    }
    Ok(counts)
}

/// The users to set, with their rules. Both lists are lines of `ACL LIST`.
fn missing(backup: &[String], present: &[String], replaces: bool) -> Vec<(String, Vec<String>)> {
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
    fn only_a_new_cluster_takes_users_and_only_an_open_one_the_default_password() {
        let lines =
            |lines: &[&str]| lines.iter().map(|it| format!("user {it}")).collect::<Vec<_>>();
        let backup = lines(&["app on #a ~app:* (+get ~x)", "default on #d +@all"]);
        let names = |present: &[&str], replaces| {
            missing(&backup, &lines(present), replaces)
                .into_iter()
                .map(|it| it.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&["default on nopass +@all"], false), ["app", "default"]);
        assert_eq!(names(&["default on #new +@all"], false), ["app"]);
        let used = ["default on #new +@all", "other on #o"];
        assert_eq!((names(&used, false).len(), names(&used, true).len()), (0, 2));
    }
}
