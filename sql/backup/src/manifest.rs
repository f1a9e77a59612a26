//! The manifest, whose existence makes a backup complete. Tags are never reused.

use bytes::Bytes;
use prost::Message;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use txn::{Env, Timestamp};
use xxhash_rust::xxh3::xxh3_128;

use crate::encryption::{Cipher, Derivation};
use crate::errors::{damaged, refused};
use crate::spans::Span;

const MAGIC: &[u8] = b"MRDNBAK";
const VERSION: u8 = 1;
/// Enough for the file list of a full backup of about 10 TB.
pub(crate) const MAX_MANIFEST_BYTES: u64 = 256 << 20;
/// The most increments in a chain, without the one that closes it. A restore merges all at once.
pub(crate) const MAX_INCREMENTS: usize = 200;
/// The form of a backup's ID. A zero stands for any hexadecimal digit.
const ID_PATTERN: &str = "00000000-000000.000-000000000000";

/// What a backup was asked to hold. It is empty for a cluster.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scope {
    #[prost(string, repeated, tag = "1")]
    pub(crate) databases: Vec<String>,
    /// If there are any, only these tables of the single database.
    #[prost(message, repeated, tag = "2")]
    pub(crate) tables: Vec<TableName>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableName {
    #[prost(string, tag = "1")]
    pub(crate) schema: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
}

/// The facts that are known when a backup starts.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    /// The backups that an incremental one builds on, the full one first.
    #[prost(string, repeated, tag = "2")]
    pub(crate) ancestors: Vec<String>,
    /// The raw end time of the last ancestor, or zero.
    #[prost(fixed64, tag = "3")]
    pub(crate) start: u64,
    #[prost(fixed64, tag = "4")]
    pub(crate) end: u64,
    #[prost(message, required, tag = "5")]
    pub(crate) scope: Scope,
    #[prost(message, repeated, tag = "6")]
    pub(crate) spans: Vec<Span>,
    /// Covers the encodings of the rows and descriptors.
    #[prost(uint32, tag = "7")]
    pub(crate) cluster_version: u32,
    #[prost(message, optional, tag = "8")]
    pub(crate) encryption: Option<Derivation>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct File {
    /// Random, so that two runners of a job never write the same file.
    #[prost(fixed64, tag = "1")]
    pub(crate) number: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) checksum: Vec<u8>,
    #[prost(uint64, tag = "4")]
    pub(crate) entries: u64,
    /// Keys hold users' data, so they appear only in the sealed list.
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) first_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "6")]
    pub(crate) last_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FileList {
    #[prost(message, repeated, tag = "1")]
    pub(crate) files: Vec<File>,
    /// In a manifest, the positions that sequences reached after the backup's end (`sequences`).
    #[prost(message, repeated, tag = "240")]
    pub(crate) sequences: Vec<Record>,
    /// In the result of a part, the uncompressed size of its entries.
    #[prost(uint64, tag = "241")]
    pub(crate) raw_bytes: u64,
}

/// A key with its value.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(bytes = "vec", tag = "1")]
    header: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    files: Vec<File>,
    /// A [`FileList`], sealed with the header as its context.
    #[prost(bytes = "vec", tag = "3")]
    sealed: Vec<u8>,
}

/// A complete backup.
pub(crate) struct Manifest {
    pub(crate) header: Header,
    stored: Stored,
}

pub(crate) fn checksum(bytes: &[u8]) -> [u8; 16] {
    xxh3_128(bytes).to_be_bytes()
}

pub(crate) fn utc(ts: Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(ts.wall_ms() as i64).unwrap_or(jiff::Timestamp::MAX)
}

/// Returns the start of the IDs of backups that end at `ts`. IDs sort by that time.
pub(crate) fn id_prefix(ts: Timestamp) -> String {
    format!("{}.{:03}-{:06x}", utc(ts).strftime("%Y%m%d-%H%M%S"), ts.wall_ms() % 1000, ts.counter())
}

pub(crate) fn new_id(env: &Env, end: Timestamp) -> String {
    format!("{}{:06x}", id_prefix(end), env.rng.below(1 << 24))
}

pub(crate) fn is_id(text: &str) -> bool {
    let fits = |(c, pattern): (u8, u8)| c == pattern || pattern == b'0' && c.is_ascii_hexdigit();
    text.len() == ID_PATTERN.len() && text.bytes().zip(ID_PATTERN.bytes()).all(fits)
}

/// Returns the file that an unfinished upload was to become. A directory stores it as `FILE#NUMBER`.
pub fn upload_target(name: &str) -> Option<&str> {
    let (target, number) = name.split_once('#')?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then_some(target)
}

pub(crate) fn manifest_path(id: &str) -> String {
    format!("manifests/{id}")
}

/// The pending file of a backup that is being written or deleted.
pub(crate) fn pending_path(id: &str) -> String {
    format!("pending/{id}")
}

impl Scope {
    pub(crate) fn is_cluster(&self) -> bool {
        self.databases.is_empty()
    }

    /// Returns whether a backup of this scope holds all the objects that `other` names.
    pub(crate) fn includes(&self, other: &Scope) -> bool {
        let has_databases =
            !other.is_cluster() && other.databases.iter().all(|name| self.databases.contains(name));
        let has_tables =
            !other.tables.is_empty() && other.tables.iter().all(|name| self.tables.contains(name));
        self.is_cluster() || has_databases && (self.tables.is_empty() || has_tables)
    }

    pub(crate) fn describe(&self) -> String {
        let databases: Vec<_> = self.databases.iter().map(|name| quoted_identifier(name)).collect();
        let Some(database) = databases.first() else { return "CLUSTER".to_owned() };
        if self.tables.is_empty() {
            return format!("DATABASE {}", databases.join(", "));
        }
        let tables = self.tables.iter().map(|TableName { schema, name }| {
            format!("{database}.{}.{}", quoted_identifier(schema), quoted_identifier(name))
        });
        format!("TABLE {}", tables.collect::<Vec<_>>().join(", "))
    }
}

impl Header {
    /// Returns the ID of the chain's full backup.
    pub(crate) fn chain(&self) -> &str {
        self.ancestors.first().unwrap_or(&self.id)
    }

    pub(crate) fn end(&self) -> Timestamp {
        Timestamp::from_raw(self.end)
    }
}

impl File {
    pub(crate) fn path(&self, backup: &str) -> String {
        format!("data/{backup}/{:016x}.data", self.number)
    }
}

impl Manifest {
    /// Fails if a restore would refuse the manifest for its size.
    pub(crate) fn encode(
        env: &Env,
        cipher: &Cipher,
        header: &Header,
        list: FileList,
    ) -> SqlResult<Bytes> {
        let header = header.encode_to_vec();
        let sealed = cipher.seal(env, &header, list.encode_to_vec());
        let public = |file: File| File { first_key: Vec::new(), last_key: Vec::new(), ..file };
        let stored = Stored { header, files: list.files.into_iter().map(public).collect(), sealed };
        let mut bytes = [MAGIC, &[VERSION], &stored.encode_to_vec()].concat();
        bytes.extend(checksum(&bytes));
        if bytes.len() as u64 > MAX_MANIFEST_BYTES {
            let text = format!("the backup's manifest would exceed {MAX_MANIFEST_BYTES} bytes");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
                .hint("Back up databases or tables separately."));
        }
        Ok(bytes.into())
    }

    pub(crate) fn decode(id: &str, bytes: &[u8]) -> SqlResult<Manifest> {
        let path = manifest_path(id);
        let intact = bytes.split_last_chunk::<16>().filter(|(body, sum)| checksum(body) == **sum);
        let body = intact.and_then(|(body, _)| body.strip_prefix(MAGIC)?.split_first());
        let (version, body) =
            body.ok_or_else(|| damaged(&path, "is truncated or altered: wrong checksum"))?;
        if *version != VERSION {
            let text = format!("backup file \"{path}\" has the unknown format {version}");
            return Err(refused(text).hint("Use a later release of Meridian."));
        }
        let manifest = Stored::decode(body).and_then(|stored| {
            Ok(Manifest { header: Header::decode(&stored.header[..])?, stored })
        });
        let is_valid = |Manifest { header, .. }: &Manifest| {
            header.id == id
                && header.ancestors.len() <= MAX_INCREMENTS + 1
                && header.ancestors.iter().all(|id| is_id(id))
        };
        manifest.ok().filter(is_valid).ok_or_else(|| damaged(&path, "does not describe its backup"))
    }

    /// Returns the files without their keys. This needs no passphrase.
    pub(crate) fn files(&self) -> &[File] {
        &self.stored.files
    }

    /// Returns the files with their keys, and authenticates an encrypted backup's header.
    pub(crate) fn open(&self, cipher: &Cipher) -> SqlResult<FileList> {
        let Some(list) = cipher.open(&self.stored.header, self.stored.sealed.clone()) else {
            let text = format!("wrong passphrase for backup {}", self.header.id);
            return Err(SqlError::new(SqlState::INVALID_PASSWORD, text));
        };
        let list = FileList::decode(&list[..]);
        list.map_err(|_| damaged(&manifest_path(&self.header.id), "cannot be decoded"))
    }

    /// Checks a statement's passphrase, or its absence.
    pub(crate) fn unlock(&self, env: &Env, passphrase: Option<&str>) -> SqlResult<Cipher> {
        let id = &self.header.id;
        let cipher = match (&self.header.encryption, passphrase) {
            (Some(derivation), Some(passphrase)) => derivation.cipher(env, passphrase)?,
            (None, None) => Cipher::default(),
            (Some(_), None) => {
                return Err(refused(format!("backup {id} is encrypted"))
                    .hint("Give encryption_passphrase, or --passphrase-file."));
            }
            // Otherwise anyone who can write to the location could substitute their own data.
            (None, Some(_)) => return Err(refused(format!("backup {id} is not encrypted"))),
        };
        self.open(&cipher).map(|_| cipher)
    }
}
