//! The secrets that a node keeps in `certs` in its store directory.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io};

use kv::failure::{Failure, FailureKind};
use kv::pinned::PinnedPath;

use crate::pki::{
    CertsDir, NodeTls, PkiError, Token, TokenId, random_secret, read_secret, write_secret,
};

/// The lifetime of a cluster's first join token.
const FIRST_TOKEN_TTL: Duration = Duration::from_secs(24 * 3_600);
const PASSWORD_BYTES: usize = 16;
const TOKEN: &str = "join-token";
const PASSWORD: &str = "root-password";
const PENDING_PASSWORD: &str = "root-password.pending";

/// The files with the first join token and root password. The password is saved as pending before
/// it is set, so that a crash cannot lose it.
#[derive(Clone, Debug)]
pub struct StoreSecrets {
    directory: CertsDir,
    /// The same directory, once the node has locked its store.
    pinned: Arc<OnceLock<PinnedPath>>,
}

impl StoreSecrets {
    /// Locates the secrets of a store.
    pub fn of(store: &Path) -> StoreSecrets {
        StoreSecrets { directory: CertsDir(store.join("certs")), pinned: Arc::default() }
    }

    pub(super) fn pin(&self, store: &PinnedPath) {
        self.pinned.get_or_init(|| store.locate(&self.directory.0));
    }

    /// The directory for reads and writes.
    fn files(&self) -> CertsDir {
        self.directory.or_pinned(self.pinned.get())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files().0.join(name)
    }

    /// Their directory, which is also the default certificate directory.
    pub fn directory(&self) -> &CertsDir {
        &self.directory
    }

    /// The file with the first join token.
    pub fn token_path(&self) -> PathBuf {
        self.directory.0.join(TOKEN)
    }

    /// The ID of the first join token, if this store has it.
    pub(crate) fn token_id(&self) -> Option<TokenId> {
        read_secret(&self.file(TOKEN)).ok()?.parse::<Token>().ok()?.issued_id()
    }

    /// The file with root's generated password. It appears once the password works.
    pub fn password_path(&self) -> PathBuf {
        self.directory.0.join(PASSWORD)
    }

    /// Generates a password and, unless the cluster has a pre-shared secret, a token.
    pub(super) fn generate(&self, tls: &NodeTls) -> Result<(), PkiError> {
        if tls.options().token.is_none()
            && let Some(token) = tls.create_token(FIRST_TOKEN_TTL, false)?
        {
            write_secret(&self.file(TOKEN), &token.reveal())?;
        }
        write_secret(&self.file(PENDING_PASSWORD), &random_secret(PASSWORD_BYTES)?)
    }

    /// The generated password, if it may not have been set yet.
    pub fn pending_password(&self) -> Result<Option<String>, PkiError> {
        let path = self.file(PENDING_PASSWORD);
        path.exists().then(|| read_secret(&path)).transpose()
    }

    /// Publishes or discards the pending password.
    pub fn settle_password(&self, is_in_effect: bool) -> io::Result<()> {
        match is_in_effect {
            true => fs::rename(self.file(PENDING_PASSWORD), self.file(PASSWORD)),
            false => remove(&self.file(PENDING_PASSWORD)),
        }
    }

    /// Deletes the keys and the token if the node stops because it was removed from its cluster. A
    /// certificate directory outside the store belongs to the operator and is left alone.
    pub fn erase_if_removed(&self, failure: &Failure) -> io::Result<()> {
        if failure.kind != FailureKind::Removed {
            return Ok(());
        }
        let files = self.files();
        let paths = [files.key(CertsDir::CA), files.key(CertsDir::OPERATOR), self.file(TOKEN)];
        paths.iter().try_for_each(|path| remove(path))
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
