//! Configures the client of an object store from its URL and the environment.

use std::error::Error;
use std::str::FromStr;
use std::sync::Arc;

use object_store::aws::AmazonS3Builder as S3;
use object_store::azure::MicrosoftAzureBuilder as Azure;
use object_store::gcp::GoogleCloudStorageBuilder as Google;
use object_store::list::PaginatedListStore;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreScheme};
use url::Url;

use super::env_vars::read_env_vars;

/// The options that differ from the defaults of `object_store`, unless the environment sets them.
const DEFAULT_OPTIONS: [(&str, &str); 2] = [
    // This limit would end a transfer that is slow but steady. `store_retry` ends those that stall.
    ("timeout", "1day"),
    // Parts are deleted one at a time, and not every S3 server has the call that deletes many.
    ("aws_disable_bulk_delete", "true"),
];

/// An object store that can be listed a page at a time.
pub(super) trait Bucket: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Bucket for T {}

/// Returns the bucket that `location` names, and the path within it. An error may quote credentials.
pub(super) fn open_bucket(location: &str) -> Result<(Arc<dyn Bucket>, Path), Box<dyn Error>> {
    let url = Url::parse(location.trim_end_matches('/'))?;
    let text = url.as_str();
    let bucket: Arc<dyn Bucket> = match url.scheme() {
        "s3" => {
            Arc::new(configure(read_env_vars(&["AWS_"])?, S3::with_config).with_url(text).build()?)
        }
        "gs" => Arc::new(
            configure(read_env_vars(&["GOOGLE_"])?, Google::with_config).with_url(text).build()?,
        ),
        "az" => {
            let variables = read_env_vars(&["AZURE_", "IDENTITY_ENDPOINT"])?;
            Arc::new(configure(variables, Azure::with_config).with_url(text).build()?)
        }
        _ => return Err("unknown kind of location; use a directory, s3://, gs:// or az://".into()),
    };
    Ok((bucket, ObjectStoreScheme::parse(&url)?.1))
}

/// Returns a builder with the options that it knows, among the defaults and `variables`.
pub(super) fn configure<B: Default, K: FromStr>(
    variables: Vec<(String, String)>,
    set: fn(B, K, String) -> B,
) -> B {
    // Ignore the error, which only means that the process already has a default TLS crypto provider.
    let _ = Arc::unwrap_or_clone(sunstar_tls::crypto_provider()).install_default();
    let defaults = DEFAULT_OPTIONS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut builder = B::default();
    for (name, value) in defaults.into_iter().chain(variables) {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = set(builder, key, value);
        }
    }
    builder
}
