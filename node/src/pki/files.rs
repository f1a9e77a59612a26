//! The certificate directory, and the files in which users supply certificates and secrets.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv::pinned::{PinnedPath, shown};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::PkiError;
use super::authority::{Authority, Credential};
use super::token::random_secret;
use crate::text;

/// The largest file that is read. A system's whole CA bundle is about a quarter of this.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A directory of `NAME.crt` and `NAME.key` files, where `NAME` is `ca`, `node` or `client.ROLE`.
#[derive(Clone, Debug)]
pub struct CertsDir(pub PathBuf);

impl CertsDir {
    /// The name of the CA's files.
    pub const CA: &str = "ca";
    /// The name of the files of a node certificate that the operator supplies.
    pub const NODE: &str = "node";
    /// The name of the files of the operator's certificate.
    pub const OPERATOR: &str = "client.root";

    /// Returns this directory, by its pinned path if it has one. The caller keeps that (PINNED-1).
    pub(crate) fn or_pinned(&self, pinned: Option<&PinnedPath>) -> CertsDir {
        pinned.map_or_else(|| self.clone(), |pinned| CertsDir(pinned.to_path_buf()))
    }

    /// The path of a certificate.
    pub fn certificate(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.crt"))
    }

    /// The path of a private key.
    pub fn key(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.key"))
    }

    /// Reads the trusted CA certificates.
    pub(super) fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, PkiError> {
        read_certificates(&self.certificate(Self::CA))
    }

    /// Reads the CA with its key.
    pub fn authority(&self) -> Result<Authority, PkiError> {
        let path = self.key(Self::CA);
        Authority::new(&self.trusted()?, read_key(&path)?).map_err(|why| PkiError::at(&path, why))
    }

    /// Reads a certificate and its key, and checks that they match.
    pub(super) fn load(&self, name: &str) -> Result<Credential, PkiError> {
        let certificate = self.certificate(name);
        let path = self.key(name);
        let chain = read_certificates(&certificate)?;
        let key = read_key(&path)?;
        let signing_key = any_supported_type(&key).map_err(|why| PkiError::at(&path, why))?;
        match CertifiedKey::new(chain.clone(), signing_key).keys_match() {
            Ok(()) => Ok(Credential { chain, key }),
            Err(rustls::Error::InconsistentKeys(_)) => Err(PkiError::at(
                &path,
                format!("not the key of the first certificate in {name}.crt"),
            )),
            Err(why) => Err(PkiError::at(
                &certificate,
                format!("not a usable X.509 v3 certificate ({why})"),
            )),
        }
    }

    /// Writes a certificate file atomically.
    pub fn save_certificates(
        &self,
        name: &str,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), PkiError> {
        let text: String = chain.iter().map(|der| pem("CERTIFICATE", der)).collect();
        write(&self.certificate(name), &text, 0o644)
    }

    /// Writes a certificate and then its key, each atomically.
    pub fn save(&self, name: &str, credential: &Credential) -> Result<(), PkiError> {
        self.save_certificates(name, &credential.chain)?;
        let label = match credential.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        write(&self.key(name), &pem(label, credential.key.secret_der()), 0o600)
    }
}

/// Reads one or more PEM certificates, or one in DER.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let bytes = read(path)?;
    if is_der(&bytes) {
        return Ok(vec![bytes.into()]);
    }
    let text = pem_text(&bytes).map_err(|why| PkiError::at(path, why))?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(PkiError::at(path, "no BEGIN CERTIFICATE section")),
        Ok(found) => Ok(found),
        // The parser's message may quote the file, which may also hold a key.
        Err(_) => Err(PkiError::at(path, "a PEM section is truncated or damaged")),
    }
}

/// Reads an unencrypted PKCS #8, PKCS #1 or SEC 1 private key, in PEM or DER.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, PkiError> {
    let bytes = read(path)?;
    if is_der(&bytes) {
        return PrivateKeyDer::try_from(bytes).map_err(|why| PkiError::at(path, why));
    }
    let text = pem_text(&bytes).map_err(|why| PkiError::at(path, why))?;
    if text.contains("BEGIN ENCRYPTED") || text.contains(",ENCRYPTED") {
        return Err(PkiError::at(path, "the key is encrypted: decrypt it with openssl pkey"));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|_| PkiError::at(path, "no intact BEGIN PRIVATE KEY section"))
}

/// Reads a token or password: one line, without the white space around it.
pub fn read_secret(path: &Path) -> Result<String, PkiError> {
    let text = text::decode(&read(path)?, None).map_err(|why| PkiError::at(path, why))?;
    let why = match text.trim() {
        "" => "the file is empty",
        text if text.contains(['\n', '\r']) => "the file must contain only one line",
        text if text.contains(char::is_control) => {
            "the file is not UTF-8 text, or contains control characters"
        }
        text => return Ok(text.to_owned()),
    };
    Err(PkiError::at(path, why))
}

/// Atomically writes one line to a file that only its owner can read.
pub fn write_secret(path: &Path, secret: &str) -> Result<(), PkiError> {
    write(path, &format!("{secret}\n"), 0o600)
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, PkiError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|why| PkiError(format!("cannot read {}: {why}", shown(path))))?;
    match bytes.len() as u64 > MAX_FILE_BYTES {
        true => Err(PkiError::at(path, "the file is larger than 1 MiB")),
        false => Ok(bytes),
    }
}

/// DER starts with a SEQUENCE tag and, unlike text, contains an INTEGER tag.
fn is_der(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x30) && bytes.contains(&0x02)
}

/// Removes indentation, and separates sections that were concatenated without a line break.
fn pem_text(bytes: &[u8]) -> io::Result<String> {
    // PEM is ASCII. All else is a remark or the byte order mark of a concatenated file, so it is
    // read in an encoding that accepts every byte, and dropped.
    let mut text = text::decode(bytes, Some(encoding_rs::WINDOWS_1252))?;
    text.retain(|character| character.is_ascii());
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.split(['\n', '\r']).flat_map(|line| [line.trim(), "\n"]).collect())
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// Sets a mode regardless of the node's umask, which would hide certificates from clients.
fn set_mode(path: &Path, mode: u32) {
    // Some file systems have no modes, and the node itself can use the file either way.
    let _ = fs::set_permissions(path, Permissions::from_mode(mode));
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), PkiError> {
    let temporary = path.with_extension(format!("{}.tmp", random_secret(4)?));
    let replace = || -> io::Result<()> {
        let directory = std::path::absolute(path)?.with_file_name("");
        if !directory.exists() {
            DirBuilder::new().recursive(true).mode(0o755).create(&directory)?;
            set_mode(&directory, 0o755);
            File::open(directory.join(".."))?.sync_all()?;
        }
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        set_mode(&temporary, mode);
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(directory)?.sync_all()
    };
    replace().map_err(|why| {
        // The temporary file may not have been created.
        let _ = fs::remove_file(&temporary);
        PkiError(format!("cannot write {}: {why}", shown(path)))
    })
}
