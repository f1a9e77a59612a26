//! Backup locations in the file system and in S3-compatible stores.

use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;

use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientConfigKey, Error, ObjectStoreExt, RetryConfig, RetryError};
use sql::object_store::{
    Credentials, Download, Location, ObjectStore, ObjectStores, Request, S3Location, StoreError,
    upload_target,
};

/// Allows a file of 16 MiB to cross a link of about 1 Mbit/s.
const REQUEST_TIMEOUT: &str = "120s";

/// The errors with status 400 that a correct request can get: it was slow, was damaged on its way,
/// or needs a renewal of its credentials.
const PASSING_CODES: [&str; 8] = [
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    "ExpiredToken",
    "TokenRefreshRequired",
    "Throttling",
    "IDPCommunicationError",
];

/// Returns the node's access to real locations.
pub fn object_stores() -> Arc<dyn ObjectStores> {
    Arc::new(RealObjectStores)
}

struct RealObjectStores;

struct Store {
    inner: Box<dyn object_store::ObjectStore>,
    root: Path,
    /// Set for a directory.
    directory: Option<String>,
    /// Removed from errors, because a server may quote the request.
    secrets: Vec<String>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl ObjectStores for RealObjectStores {
    fn open(&self, location: &Location) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(Arc::new(match location {
            Location::Directory(path) => Store {
                inner: Box::new(LocalFileSystem::new().with_fsync(true)),
                root: Path::from_absolute_path(path).map_err(StoreError::permanent)?,
                directory: Some(path.clone()),
                secrets: Vec::new(),
            },
            Location::S3(location) => open_s3(location)?,
        }))
    }
}

/// Returns a builder with credentials, and their secret parts. Without keys, the library would ask
/// the cloud's metadata service, so only [`Credentials::Instance`] gets a builder that has none.
fn authenticate(credentials: &Credentials) -> Result<(AmazonS3Builder, Vec<String>), StoreError> {
    let [id, secret, token] = match credentials {
        Credentials::Instance => return Ok((AmazonS3Builder::from_env(), Vec::new())),
        Credentials::Environment => {
            ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(variable)
        }
        Credentials::Keys { id, secret, token } => {
            [Some(id), Some(secret), token.as_ref()].map(|part| part.map(|part| part.0.clone()))
        }
    };
    let (Some(id), Some(secret)) = (id, secret) else {
        return Err(StoreError::permanent(
            "no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the URL or the \
             environment, or add AUTH=instance to use the cloud's metadata service",
        ));
    };
    // These become HTTP headers.
    if !token.iter().chain([&id]).all(|part| part.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(StoreError::permanent(
            "the S3 access key ID or session token has an invalid character",
        ));
    }
    let builder = AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(&secret);
    let builder = token.iter().fold(builder, AmazonS3Builder::with_token);
    Ok((builder, token.into_iter().chain([secret]).collect()))
}

/// Returns whether the proxy or the source of the credentials needs TLS.
fn has_tls_peer(builder: &AmazonS3Builder) -> bool {
    let urls = [
        AmazonS3ConfigKey::Client(ClientConfigKey::ProxyUrl),
        AmazonS3ConfigKey::ContainerCredentialsFullUri,
        AmazonS3ConfigKey::MetadataEndpoint,
    ];
    builder.get_config_value(&AmazonS3ConfigKey::WebIdentityTokenFile).is_some()
        || urls
            .iter()
            .filter_map(|key| builder.get_config_value(key))
            .any(|url| url.starts_with("https:"))
}

fn open_s3(location: &S3Location) -> Result<Store, StoreError> {
    // The HTTP client uses the process's default provider. An error means that it is already set.
    let _ = Arc::unwrap_or_clone(crate::pki::provider()).install_default();
    let (mut builder, secrets) = authenticate(&location.credentials)?;
    if let Some(region) = location.region.clone().or_else(|| variable("AWS_REGION")) {
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(StoreError::permanent("AWS_REGION is not a valid region"));
        }
        builder = builder.with_region(region);
    }
    // Options are set one by one, because instance credentials bring those of the environment.
    let client = AmazonS3ConfigKey::Client;
    let timeout = variable("AWS_TIMEOUT").filter(|_| location.credentials == Credentials::Instance);
    let timeout = timeout.as_deref().unwrap_or(REQUEST_TIMEOUT);
    builder = builder.with_config(client(ClientConfigKey::Timeout), timeout);
    let default = || ["AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(variable);
    if let Some(endpoint) = location.endpoint.clone().or_else(default) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":/.-_[]".contains(&byte);
        let url = reqwest::Url::parse(&endpoint).ok().filter(|_| endpoint.bytes().all(is_plain));
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https")).ok_or_else(|| {
            StoreError::permanent("AWS_ENDPOINT must have the form http[s]://HOST[:PORT]")
        })?;
        let is_http = url.scheme() == "http";
        if is_http && !has_tls_peer(&builder) {
            builder = builder.with_config(client(ClientConfigKey::NoSystemCertificates), "true");
        }
        builder = builder
            .with_config(client(ClientConfigKey::AllowHttp), is_http.to_string())
            .with_config(AmazonS3ConfigKey::S3Endpoint, url);
    }
    let builder = builder
        .with_bucket_name(&location.bucket)
        .with_disable_bulk_delete(true)
        // A bucket with Object Lock refuses uploads without a checksum.
        .with_checksum_algorithm(Checksum::SHA256)
        // The caller retries.
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
    let root = Path::parse(&location.prefix).map_err(StoreError::permanent)?;
    Ok(Store {
        inner: Box::new(builder.build().map_err(StoreError::permanent)?),
        root,
        directory: None,
        secrets,
    })
}

impl Store {
    fn path(&self, relative: &str) -> Path {
        relative.split('/').fold(self.root.clone(), |path, part| path.join(part))
    }

    fn error(&self, error: &Error, is_deletion: bool) -> StoreError {
        let message = self.describe(error);
        // The library reports every 409 as `AlreadyExists`, although no request is conditional.
        if self.directory.is_some()
            || !matches!(error, Error::Generic { .. } | Error::AlreadyExists { .. })
        {
            return StoreError::permanent(message);
        }
        let answer = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>());
        let body = answer.and_then(RetryError::body).unwrap_or_default();
        let has_code = |code: &str| body.contains(&format!("<Code>{code}</Code>"));
        match answer.and_then(RetryError::status).map(|status| status.as_u16()) {
            // A server may answer thus whenever it is asked to delete a protected file.
            Some(409 | 500) if is_deletion && !has_code("OperationAborted") => {
                StoreError::transient(message)
            }
            Some(408 | 409 | 429 | 500 | 502..=504) => StoreError::busy(&message),
            Some(400) if !PASSING_CODES.into_iter().any(has_code) => StoreError::permanent(message),
            Some(405 | 411 | 413 | 501) => StoreError::permanent(message),
            _ => StoreError::transient(message),
        }
    }

    fn describe(&self, error: &Error) -> String {
        let mut message = error.to_string();
        let cause = causes(error).last();
        if let Some(cause) = cause.map(ToString::to_string).filter(|text| !message.contains(text)) {
            message = format!("{message}: {cause}");
        }
        // After its message, a server's error may repeat the signed request in several encodings.
        if let Some(end) = message.find("</Message>") {
            message.truncate(end);
        }
        self.secrets.iter().fold(message, |text, secret| text.replace(secret, "***"))
    }
}

/// Returns an error and its sources.
fn causes(error: &Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |error| (*error).source())
}

/// Creates a directory that only the node's user can read, and makes its name durable.
fn create_private(directory: &std::path::Path) -> std::io::Result<()> {
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut parents = directory.ancestors().skip(1).take(missing);
    parents.try_for_each(|parent| std::fs::File::open(parent)?.sync_all())
}

/// Lists the unfinished uploads in a directory, which the library hides.
fn list_uploads(directory: &std::path::Path) -> std::io::Result<Vec<(String, Option<u64>)>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut uploads = Vec::new();
    for entry in entries {
        let entry = entry?;
        // An upload that has ended meanwhile has no metadata.
        if let Ok(name) = entry.file_name().into_string()
            && upload_target(&name).is_some()
            && let Some(file) = entry.metadata().ok().filter(std::fs::Metadata::is_file)
        {
            uploads.push((name, Some(file.len())));
        }
    }
    Ok(uploads)
}

/// Deletes an unfinished upload, whose name the library refuses.
fn delete_upload(path: &std::path::Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Runs a file operation on a thread that may block.
async fn blocking<T: Send + 'static>(
    operation: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(operation)
        .await
        .map_err(StoreError::permanent)?
        .map_err(StoreError::permanent)
}

impl ObjectStore for Store {
    fn put<'a>(&'a self, path: &'a str, contents: Bytes) -> Request<'a, ()> {
        Box::pin(async move {
            if let (Some(root), Some((top, _))) = (&self.directory, path.split_once('/')) {
                let directory = std::path::Path::new(root).join(top);
                blocking(move || create_private(&directory)).await?;
            }
            let written = self.inner.put(&self.path(path), contents.into()).await;
            written.map(drop).map_err(|error| self.error(&error, false))
        })
    }

    fn get<'a>(&'a self, path: &'a str, max_bytes: u64) -> Request<'a, Download> {
        Box::pin(async move {
            let contents = match self.inner.get(&self.path(path)).await {
                Ok(file) if file.meta.size > max_bytes => Ok(Download::TooLarge(file.meta.size)),
                Ok(file) => file.bytes().await.map(Download::Contents),
                Err(Error::NotFound { .. }) => Ok(Download::Missing),
                Err(error) => Err(error),
            };
            contents.map_err(|error| self.error(&error, false))
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Request<'a, Vec<(String, Option<u64>)>> {
        Box::pin(async move {
            let found = self.inner.list_with_delimiter(Some(&self.path(directory))).await;
            let found = found.map_err(|error| self.error(&error, false))?;
            let files = found.objects.into_iter().map(|file| (file.location, Some(file.size)));
            let all = files.chain(found.common_prefixes.into_iter().map(|path| (path, None)));
            let mut entries: Vec<_> =
                all.filter_map(|(path, size)| Some((path.filename()?.to_owned(), size))).collect();
            if let Some(root) = &self.directory {
                let directory = std::path::Path::new(root).join(directory);
                entries.extend(blocking(move || list_uploads(&directory)).await?);
            }
            Ok(entries)
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> Request<'a, ()> {
        Box::pin(async move {
            if let (Some(root), Some(_)) = (&self.directory, upload_target(path)) {
                let upload = std::path::Path::new(root).join(path);
                blocking(move || delete_upload(&upload)).await?;
            } else {
                match self.inner.delete(&self.path(path)).await {
                    Ok(()) | Err(Error::NotFound { .. }) => {}
                    Err(error) => return Err(self.error(&error, true)),
                }
            }
            if let (Some(root), Some((parent, _))) = (&self.directory, path.rsplit_once('/'))
                && parent.contains('/')
            {
                // This succeeds only for the last file of a backup.
                let parent = std::path::Path::new(root).join(parent);
                let _ = blocking(move || std::fs::remove_dir(parent)).await;
            }
            Ok(())
        })
    }
}
