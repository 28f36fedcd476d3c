//! The address and credentials of a source Redis.

use std::fmt;

use percent_encoding::percent_decode_str;
use sunstar_cli::failure::Failure;
use sunstar_tls::{ClientTls, TlsError};
use url::Url;

use crate::options::{self, DatabaseFilter, Options};

/// A Redis server's address and credentials. Displays as `host:port`, and has no `Debug`, to hide the password.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    /// The arguments of `AUTH`; none if there is no need to log in.
    pub(super) credentials: Vec<Vec<u8>>,
    pub(super) tls: Option<ClientTls>,
}

const MALFORMED_URL_ERROR: &str = "the source is neither a file nor a URL of the form \
    redis[s]://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]; percent-encode special characters in a \
    password, or put it in REDISCLI_AUTH";

impl Endpoint {
    /// Parses a URL into an endpoint and the databases to import. Errors never quote the URL.
    pub(super) fn parse(text: &str, options: &Options) -> Result<(Self, DatabaseFilter), Failure> {
        let malformed = || Failure::usage(MALFORMED_URL_ERROR);
        let url = Url::parse(text).ok().filter(|url| url.query().or(url.fragment()).is_none());
        let url = url.ok_or_else(malformed)?;
        let host = url.host_str().ok_or_else(malformed)?.trim_matches(['[', ']']).to_owned();
        let database = match url.path().trim_matches('/') {
            "" => None,
            number if number.parse::<u64>().is_err() => return Err(malformed()),
            number => Some(options::parse_database(number).map_err(Failure::usage)?),
        };
        let tls = match url.scheme() {
            "rediss" | "valkeys" => Some(source_tls(options).map_err(Failure::usage)?),
            _ if options.source_cacert.is_some() || options.source_cert.is_some() => {
                return Err(Failure::usage("certificates need a URL that begins with rediss://"));
            }
            "redis" | "valkey" => None,
            _ => return Err(malformed()),
        };
        let endpoint =
            Self { host, port: url.port().unwrap_or(6379), credentials: credentials(&url), tls };
        Ok((endpoint, DatabaseFilter(options.database.or(database))))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Returns the `AUTH` arguments for `url`. As in `redis-cli`, a single word before `@` is the password.
fn credentials(url: &Url) -> Vec<Vec<u8>> {
    let decode = |text| percent_decode_str(text).collect::<Vec<u8>>();
    let inherited = || Some(std::env::var_os("REDISCLI_AUTH")?.into_encoded_bytes());
    let password = url.password().map(decode).or_else(inherited).unwrap_or_default();
    [decode(url.username()), password].into_iter().filter(|word| !word.is_empty()).collect()
}

fn source_tls(options: &Options) -> Result<ClientTls, TlsError> {
    let own = options.source_cert.as_deref().zip(options.source_key.as_deref());
    match &options.source_cacert {
        Some(authorities) => ClientTls::pinning(authorities, own),
        None => ClientTls::from_system(own),
    }
}
