//! The secrets that a node keeps in `certs` in its store directory.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use kv::failure::{Failure, FailureKind};

use crate::real::pki::{
    CertsDir, NodeTls, PkiError, Token, TokenId, random_secret, read_secret, write_secret,
};

/// The lifetime of a cluster's first join token.
const FIRST_TOKEN_TTL: Duration = Duration::from_secs(24 * 3_600);
const PASSWORD_BYTES: usize = 16;

/// The files with the first join token and root password. The password is saved as pending before
/// it is set, so that a crash cannot lose it.
#[derive(Clone, Debug)]
pub struct StoreSecrets(CertsDir);

impl StoreSecrets {
    /// Locates the secrets of a store.
    pub fn of(store: &Path) -> StoreSecrets {
        StoreSecrets(CertsDir(store.join("certs")))
    }

    /// Their directory, which is also the default certificate directory.
    pub fn directory(&self) -> &CertsDir {
        &self.0
    }

    /// The file with the first join token.
    pub fn token_path(&self) -> PathBuf {
        self.0.0.join("join-token")
    }

    /// The ID of the first join token, if this store has it.
    pub(in crate::real) fn token_id(&self) -> Option<TokenId> {
        read_secret(&self.token_path()).ok()?.parse::<Token>().ok()?.issued_id()
    }

    /// The file with root's generated password. It appears once the password works.
    pub fn password_path(&self) -> PathBuf {
        self.0.0.join("root-password")
    }

    fn pending_path(&self) -> PathBuf {
        self.password_path().with_extension("pending")
    }

    /// Generates a password and, unless the cluster has a pre-shared secret, a token.
    pub(super) fn generate(&self, tls: &NodeTls) -> Result<(), PkiError> {
        if tls.options().token.is_none()
            && let Some(token) = tls.create_token(FIRST_TOKEN_TTL, false)?
        {
            write_secret(&self.token_path(), &token.reveal())?;
        }
        write_secret(&self.pending_path(), &random_secret(PASSWORD_BYTES)?)
    }

    /// The generated password, if it may not have been set yet.
    pub fn pending_password(&self) -> Result<Option<String>, PkiError> {
        let path = self.pending_path();
        path.exists().then(|| read_secret(&path)).transpose()
    }

    /// Publishes or discards the pending password.
    pub fn settle_password(&self, is_in_effect: bool) -> io::Result<()> {
        match is_in_effect {
            true => fs::rename(self.pending_path(), self.password_path()),
            false => remove(&self.pending_path()),
        }
    }

    /// Deletes the keys and the token if the node stops because it was removed from its cluster. A
    /// certificate directory outside the store belongs to the operator and is left alone.
    pub fn erase_if_removed(&self, failure: &Failure) -> io::Result<()> {
        if failure.kind != FailureKind::Removed {
            return Ok(());
        }
        let paths = [self.0.key(CertsDir::CA), self.0.key(CertsDir::OPERATOR), self.token_path()];
        paths.iter().try_for_each(|path| remove(path))
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
