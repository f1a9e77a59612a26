//! The Unix socket for SQL clients, under the name that libpq and other drivers expect.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;

use kv::pinned::PinnedPath;
use tokio::net::{UnixListener, UnixStream};

use crate::real::scratch::ScratchDir;
use crate::sessions::{DATABASE, USER};

/// The longest path of a socket that Linux, macOS and their drivers all accept.
const MAX_PATH_BYTES: usize = 103;

/// Accepts the connections of the node's own user, and of the system's root.
pub(crate) struct OwnerListener {
    listener: UnixListener,
    owner: u32,
}

impl OwnerListener {
    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        let (stream, _) = self.listener.accept().await?;
        // The file's mode does not suffice, because a client can connect before it is set.
        match [self.owner, 0].contains(&stream.peer_cred()?.uid()) {
            true => Ok(stream),
            false => Err(io::Error::other("the socket's client runs as another user")),
        }
    }
}

/// A socket's file, which is deleted on drop.
pub(crate) struct SocketFile {
    path: PinnedPath,
    pub(crate) url: String,
    home: Option<ScratchDir>,
}

impl SocketFile {
    pub(crate) fn directory(&self) -> &Path {
        self.path.name().parent().unwrap_or(Path::new(""))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The next node replaces a file that stays.
        let _ = fs::remove_file(&self.path);
    }
}

/// Listens in `directory`. Replaces a socket on which nothing listens.
pub(crate) async fn bind(
    directory: &PinnedPath,
    port: u16,
) -> io::Result<(OwnerListener, SocketFile)> {
    let path = directory.join(format!(".s.PGSQL.{port}"));
    let host = std::path::absolute(directory.name())?;
    let name = std::path::absolute(path.name())?;
    let listener = listen(&path, &name).await.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot listen on {}: {error}", name.display()))
    })?;
    // JavaScript's `URL` refuses a user without a host, and SQLAlchemy an escaped directory as host.
    let host = escape_path(&host);
    let url = format!("postgresql:///{DATABASE}?host={host}&port={port}&user={USER}");
    Ok((listener, SocketFile { path, url, home: None }))
}

/// Listens in the store, or in a temporary directory if the store's path or file system does not
/// allow that.
pub(crate) async fn bind_near(
    store: &PinnedPath,
    port: u16,
) -> io::Result<(OwnerListener, SocketFile)> {
    let in_scratch = async |parent: &Path| {
        let home = ScratchDir::within(parent)?;
        let (listener, mut file) = bind(&home.path().to_owned().into(), port).await?;
        file.home = Some(home);
        Ok((listener, file))
    };
    // Drivers disagree about escapes in a URL that has no host name.
    if !escape_path(&std::path::absolute(store.name())?).contains('%')
        && let Ok(bound) = bind(store, port).await
    {
        return Ok(bound);
    }
    match in_scratch(&std::env::temp_dir()).await {
        Err(_) => in_scratch(Path::new("/tmp")).await,
        bound => bound,
    }
}

/// Listens at `path`, which clients reach as `name`.
async fn listen(path: &Path, name: &Path) -> io::Result<OwnerListener> {
    if name.as_os_str().len() > MAX_PATH_BYTES {
        return Err(io::Error::other(format!(
            "a socket's path has at most {MAX_PATH_BYTES} bytes"
        )));
    }
    if name.as_os_str().as_bytes().contains(&b',') {
        return Err(io::Error::other("drivers would read a path with a comma as a list of hosts"));
    }
    let is_refused = |error: io::Error| error.kind() == ErrorKind::ConnectionRefused;
    if path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket())
        && UnixStream::connect(path).await.is_err_and(is_refused)
    {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(OwnerListener { listener, owner: path.metadata()?.uid() })
}

/// Escapes a path as the value of a URL's parameter.
pub fn escape_path(path: &Path) -> String {
    let escape = |byte: &u8| match byte.is_ascii_alphanumeric() || b"/.-_".contains(byte) {
        true => char::from(*byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    path.as_os_str().as_bytes().iter().map(escape).collect()
}
