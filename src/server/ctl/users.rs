//! `sunstar ctl user` and `sunstar ctl reload`.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_acl::Digest;
use sunstar_admin::UserOperation;
use sunstar_cli::access::read_password;
use sunstar_cli::failure::Failure;
use sunstar_cli::{errln, outln, wants_json};
use sunstar_remote::admin_request::post_json;
use sunstar_remote::master::MasterClient;

use super::outcome::ChangeError;

const RELOAD_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) fn run_user_command(command: &str, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let name = || matches.get_one::<String>("name").expect("required").clone();
    let operation = match command {
        "set" => Some(UserOperation::Set { name: name(), rules: acl_rules(matches)? }),
        "delete" => Some(UserOperation::Delete { name: name() }),
        _ => None,
    };
    match (MasterClient::from_args(matches).edit_or_list_users(operation.as_ref()), operation) {
        (Err(unanswered), _) => {
            return Ok(ChangeError::from(unanswered).report(wants_json(matches)));
        }
        (Ok(answer), _) if wants_json(matches) => outln!("{answer}"),
        (Ok(_), Some(UserOperation::Set { name, .. })) => outln!("user {name} is set"),
        (Ok(answer), Some(_)) if answer["deleted"] == 0 => outln!("there is no user {}", name()),
        (Ok(_), Some(_)) => outln!("user {} is deleted", name()),
        (Ok(answer), None) => {
            for line in answer["users"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                outln!("{}", line.replace(char::is_control, "\u{fffd}"));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn acl_rules(matches: &ArgMatches) -> Result<Vec<String>, Failure> {
    let mut rules: Vec<String> = matches.get_many("rules").into_iter().flatten().cloned().collect();
    if let Some(flag) = rules.iter().find(|rule| rule.starts_with("--")) {
        return Err(Failure::usage(format!(
            "write {flag} before the rules, because rules may begin with `-` too"
        )));
    }
    if let Some(file) = matches.get_one::<String>("new-password-file") {
        let password = read_password(Some(Path::new(file))).map_err(Failure::usage)?;
        rules.extend(password.map(|it| format!("#{}", Digest::new(&it).to_hex().escape_ascii())));
    }
    Ok(rules)
}

pub(super) fn reload(matches: &ArgMatches) -> ExitCode {
    let (mut code, mut nodes) = (0, Vec::new());
    for address in MasterClient::from_args(matches).addresses {
        let answer = post_json::<Value>(&address, "/reload", "", RELOAD_TIMEOUT);
        let unchanged = answer.as_ref().ok().and_then(|it| it["unchanged"].as_array().cloned());
        let (unchanged, failure) = (unchanged.unwrap_or_default(), answer.err());
        match &failure {
            Some(unanswered) => {
                errln!("sunstar: {address} is not reloaded: {}", unanswered.text());
                code = code.max(unanswered.exit_code());
            }
            None if wants_json(matches) => {}
            None => outln!("{address}: reloaded"),
        }
        for kept in unchanged.iter().filter(|_| !wants_json(matches)) {
            let [setting, reason] = ["setting", "reason"].map(|it| kept[it].as_str().unwrap_or(""));
            outln!("{address}: {setting} is not changed: {reason}");
        }
        let error = failure.map(|it| it.json());
        nodes.push(json!({ "address": address, "error": error, "unchanged": unchanged }));
    }
    if wants_json(matches) {
        outln!("{}", json!({ "nodes": nodes }));
    }
    ExitCode::from(code)
}
