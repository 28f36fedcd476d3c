//! The environment variables that configure an object store. `object_store` takes any value, and its error at the first
//! request does not name the variable.

use std::collections::BTreeMap;

use url::Url;

/// Variables that hold the URL of the store.
const ENDPOINT_VARIABLES: [&str; 7] = [
    "AWS_ENDPOINT",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AZURE_ENDPOINT",
    "AZURE_STORAGE_ENDPOINT",
    "GOOGLE_BASE_URL",
    "IDENTITY_ENDPOINT",
];

/// Variables whose values become part of a header or a host name.
const HEADER_OR_HOST_ENV_VARS: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_DEFAULT_REGION",
    "AWS_REGION",
    "AWS_SESSION_TOKEN",
    "AZURE_STORAGE_ACCOUNT_NAME",
];

/// Returns the validated environment variables with these prefixes. Errors omit values, which may be secret.
pub(super) fn read_env_vars(prefixes: &[&str]) -> Result<Vec<(String, String)>, String> {
    let variables: Vec<_> = env_vars(prefixes).collect();
    let borrowed = variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    check_env_vars(borrowed.collect())?;
    Ok(variables)
}

/// Returns the variables whose values no message may show. A secret may have been put into the wrong variable, so these
/// are all that a store reads, except its endpoints, which are checked to be URLs.
pub(super) fn confidential_env_vars() -> Vec<(String, String)> {
    let of_stores = env_vars(&["AWS_", "AZURE_", "GOOGLE_", "IDENTITY_HEADER"]);
    of_stores.filter(|(name, _)| !ENDPOINT_VARIABLES.contains(&name.as_str())).collect()
}

fn env_vars(prefixes: &[&str]) -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| prefixes.iter().any(|it| name.starts_with(it)))
}

fn check_env_vars(mut variables: BTreeMap<&str, &str>) -> Result<(), String> {
    // `AWS_ENDPOINT_URL_S3` overrides the two generic endpoint variables.
    if variables.contains_key("AWS_ENDPOINT_URL_S3") {
        variables.retain(|name, _| !["AWS_ENDPOINT", "AWS_ENDPOINT_URL"].contains(name));
    }
    for (name, value) in variables {
        let is_endpoint = ENDPOINT_VARIABLES.contains(&name);
        if (is_endpoint || HEADER_OR_HOST_ENV_VARS.contains(&name))
            && !value.bytes().all(|it| it.is_ascii_graphic())
        {
            return Err(format!(
                "{name} has a space, a line end or another stray character; remove it"
            ));
        }
        let is_http = |url: Url| ["http", "https"].contains(&url.scheme()) && value.contains("://");
        if is_endpoint && !Url::parse(value).is_ok_and(is_http) {
            return Err(format!(
                "{name} is not a URL; write http://HOST:PORT or https://HOST:PORT"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_values_are_rejected() {
        let is_taken = |name, value| check_env_vars([(name, value)].into()).is_ok();
        for value in
            ["127.0.0.1:9", "store:9", "", "http://", "http:/a", "http://a:x", "http://a\n"]
        {
            assert!(!is_taken("AWS_ENDPOINT", value), "{value}");
        }
        assert!(!is_taken("AWS_ACCESS_KEY_ID", "key\n"));
        assert!(is_taken("AWS_ENDPOINT", "HTTPS://[::1]:9/a"));
        assert!(is_taken("GOOGLE_SERVICE_ACCOUNT_KEY", "{\n}"));
        let overridden = [("AWS_ENDPOINT", ""), ("AWS_ENDPOINT_URL_S3", "http://a")];
        assert_eq!(check_env_vars(overridden.into()), Ok(()));
    }
}
