//! The blocking client of a bucket.
//!
//! Keys are relative to the URL.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
// The manifest names this crate only to select its TLS library.
use reqwest as _;
use tokio::runtime::Runtime;

use crate::terminal::exit::{Context, Error, Result};

/// The default of 30 seconds would be too short for a part on a slow link.
const REQUEST_TIMEOUT: &str = "5m";
/// The callers retry too, and should report a failure soon.
const RETRIES: usize = 4;

/// An entry of a listing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Object {
    pub(super) bytes: u64,
    /// The time of its upload, on the bucket's clock.
    pub(super) stored_ms: u64,
}

impl From<&ObjectMeta> for Object {
    fn from(meta: &ObjectMeta) -> Object {
        Object {
            bytes: meta.size,
            stored_ms: u64::try_from(meta.last_modified.timestamp_millis()).unwrap_or(u64::MAX),
        }
    }
}

pub(super) struct Store {
    url: String,
    client: Box<dyn ObjectStore>,
    runtime: Runtime,
}

/// The builders have the same methods, but no common trait.
macro_rules! build {
    ($builder:ty, $key:path, $url:expr, $prefix:expr) => {
        <$builder>::from_env()
            .with_url($url)
            // Only an endpoint that the operator has written with `http://` is unencrypted.
            .with_config($key(ClientConfigKey::AllowHttp), "true")
            .with_config($key(ClientConfigKey::Timeout), REQUEST_TIMEOUT)
            .with_retry(RetryConfig {
                max_retries: RETRIES,
                retry_timeout: Duration::from_secs(60),
                ..RetryConfig::default()
            })
            .build()
            .map(|client| Box::new(PrefixStore::new(client, $prefix)) as Box<dyn ObjectStore>)
    };
}

impl Store {
    /// Sends no request. The caller has checked the URL.
    pub(super) fn open(url: &str) -> Result<Store> {
        use object_store::aws::AmazonS3ConfigKey as S3;
        use object_store::azure::AzureConfigKey as Azure;
        use object_store::gcp::GoogleConfigKey as Google;

        // The HTTP client takes the provider of the process. This fails only if there is one already.
        let _ = idem_transport::crypto_provider().install_default();
        let url = url.trim_end_matches('/');
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let prefix = Path::parse(rest.split_once('/').map_or("", |(_, path)| path)).context(url)?;
        let client = match scheme {
            "gs" => build!(GoogleCloudStorageBuilder, Google::Client, url, prefix),
            "az" => build!(MicrosoftAzureBuilder, Azure::Client, url, prefix),
            _ => build!(AmazonS3Builder, S3::Client, url, prefix),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Store {
            url: url.to_owned(),
            client: client.map_err(|error| failure("open", url, &error))?,
            runtime: runtime.context("starting the async runtime")?,
        })
    }

    /// The URL of a key, for messages.
    pub(super) fn url(&self, key: &str) -> String {
        format!("{}/{key}", self.url).trim_end_matches('/').to_owned()
    }

    /// The names of the folders directly below the URL.
    pub(super) fn folders(&self) -> Result<Vec<String>> {
        let listing = self.run("list", "", self.client.list_with_delimiter(None))?;
        Ok(Vec::from_iter(
            listing.common_prefixes.iter().map(Path::to_string),
        ))
    }

    /// All objects below a folder, by their keys.
    pub(super) fn list(&self, folder: &str) -> Result<BTreeMap<String, Object>> {
        let objects = self.client.list(Some(&Path::from(folder)));
        let entries = objects.map_ok(|meta| (meta.location.to_string(), Object::from(&meta)));
        self.run("list", folder, entries.try_collect())
    }

    pub(super) fn head(&self, key: &str) -> Result<Object> {
        let meta = self.run("read", key, self.client.head(&Path::from(key)))?;
        Ok(Object::from(&meta))
    }

    /// The caller has seen the object's length in a listing.
    pub(super) fn get(&self, key: &str) -> Result<Vec<u8>> {
        let get = async { self.client.get(&Path::from(key)).await?.bytes().await };
        self.run("download", key, get).map(Vec::from)
    }

    pub(super) fn put(&self, key: &str, bytes: Vec<u8>) -> Result<()> {
        let path = Path::from(key);
        self.run("upload", key, self.client.put(&path, bytes.into()))
            .map(drop)
    }

    /// An object that is gone already counts as removed.
    pub(super) fn remove(&self, keys: Vec<String>) -> Result<()> {
        let paths = stream::iter(keys).map(|key| Ok(Path::from(key))).boxed();
        let removals = self.client.delete_stream(paths).map(|removal| match removal {
            Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        });
        self.run("remove objects from", "", removals.try_collect())
    }

    fn run<T>(
        &self,
        verb: &str,
        key: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let result = self.runtime.block_on(request);
        result.map_err(|error| failure(verb, &self.url(key), &error))
    }
}

/// One line with the whole chain of causes, because only its end names a refused connection or a bad certificate.
fn failure(verb: &str, url: &str, error: &dyn std::error::Error) -> Error {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        if !text.contains(&cause.to_string()) {
            text += &format!(": {cause}");
        }
    }
    let text = text.replace(char::is_control, " ");
    // These are the error codes of S3 and of Azure. Google's archived objects stay readable.
    let next = match text.contains("InvalidObjectState") || text.contains("BlobArchived") {
        true => "the object is archived, so ask the provider to make it readable",
        false => "check the bucket, and the endpoint and the credentials in the environment",
    };
    Error::failed(format!("cannot {verb} {url}; {next} ({text})"))
}
