//! BACKUP, RESTORE, SHOW BACKUPS, VERIFY BACKUP, EXPIRE BACKUPS and SHOW DROPPED TABLES.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::secret::Secret;
use sqlparser::tokenizer::Token;

use crate::clause::AsOf;
use crate::cursor::Cursor;
use crate::name::Name;

/// The options that take no value.
const FLAGS: [&str; 5] = [
    "detached",
    "remove_regions",
    "skip_missing_foreign_keys",
    "resume_schedules",
    "skip_cluster_settings",
];

/// What a [`BackupCommand`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupAction {
    /// BACKUP INTO.
    Full,
    /// BACKUP INTO LATEST IN.
    Incremental,
    /// RESTORE.
    Restore,
    /// RESTORE TABLE without a location, which reads the cluster's history.
    Undo,
    /// SHOW DROPPED TABLES.
    ListDropped,
    /// SHOW BACKUPS.
    List,
    /// VERIFY BACKUP.
    Verify,
    /// EXPIRE BACKUPS.
    Expire,
}

/// The objects to back up or restore.
#[derive(Clone, Debug)]
pub enum BackupTargets {
    /// The cluster, or everything in a backup.
    All,
    /// DATABASE.
    Databases(Vec<String>),
    /// TABLE.
    Tables(Vec<Name>),
}

/// A statement about the backups in one location, or about the cluster's history.
#[derive(Clone, Debug)]
pub struct BackupCommand {
    /// The statement.
    pub action: BackupAction,
    /// The objects that it names.
    pub targets: BackupTargets,
    /// The ID of one backup in the location.
    pub backup: Option<String>,
    /// A path, or a URL that may hold credentials. Empty for the cluster's history.
    pub location: Secret<String>,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<Arc<AsOf>>,
    /// The options after WITH. A flag has an empty value.
    pub options: Secret<BTreeMap<&'static str, String>>,
}

impl BackupAction {
    /// Returns the statement's name in errors and command tags.
    pub fn name(self) -> &'static str {
        match self {
            Self::Full | Self::Incremental => "BACKUP",
            Self::Restore | Self::Undo => "RESTORE",
            Self::ListDropped => "SHOW DROPPED TABLES",
            Self::List => "SHOW BACKUPS",
            Self::Verify => "VERIFY BACKUP",
            Self::Expire => "EXPIRE BACKUPS",
        }
    }

    fn options(self) -> &'static [&'static str] {
        match self {
            Self::Full | Self::Incremental => {
                &["encryption_passphrase", "detached", "full_after", "protect_for", "keep"]
            }
            Self::Restore => &[
                "encryption_passphrase",
                "detached",
                "new_db_name",
                "into_db",
                "new_table_name",
                "skip_missing_foreign_keys",
                "resume_schedules",
                "skip_cluster_settings",
                "remove_regions",
            ],
            Self::Undo => {
                &["detached", "new_table_name", "skip_missing_foreign_keys", "resume_schedules"]
            }
            Self::List | Self::ListDropped => &[],
            Self::Verify => &["encryption_passphrase"],
            Self::Expire => &["keep", "older_than"],
        }
    }
}

impl BackupCommand {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Self>> {
        let mut targets = BackupTargets::All;
        let mut backup = None;
        let action = match word {
            "backup" => {
                targets = parse_targets(cursor)?;
                cursor.expect("into")?;
                if cursor.eat("latest in") { BackupAction::Incremental } else { BackupAction::Full }
            }
            "restore" => {
                targets = parse_targets(cursor)?;
                if matches!(targets, BackupTargets::Tables(_)) && !cursor.is("from") {
                    BackupAction::Undo
                } else {
                    cursor.expect("from")?;
                    if !cursor.eat("latest in") && cursor.is_at(1, "in") {
                        backup = cursor.string();
                        cursor.expect("in")?;
                    }
                    BackupAction::Restore
                }
            }
            "verify" if cursor.eat("backup") || cursor.eat("backups") => {
                backup = cursor.string();
                cursor.expect("in")?;
                BackupAction::Verify
            }
            "show" if cursor.eat("backups in") => BackupAction::List,
            "show" if cursor.eat("dropped tables") => BackupAction::ListDropped,
            "expire" if cursor.eat("backups in") => BackupAction::Expire,
            _ => return Ok(None),
        };
        let location = Secret(match action {
            BackupAction::Undo | BackupAction::ListDropped => String::new(),
            _ => cursor.string().ok_or_else(|| cursor.error())?,
        });
        let as_of = cursor.source.source_map.as_of();
        let options = parse_options(cursor, action.name(), action.options())?;
        if as_of.is_some() && !matches!(word, "backup" | "restore") {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME in this statement"));
        }
        let options = Secret(options);
        Ok(Some(BackupCommand { action, targets, backup, location, as_of, options }))
    }

    /// Returns an option's value.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.0.get(name).map(String::as_str)
    }
}

fn parse_targets(cursor: &mut Cursor<'_>) -> SqlResult<BackupTargets> {
    Ok(if cursor.eat("database") {
        BackupTargets::Databases(cursor.list(Cursor::ident)?)
    } else if cursor.eat("table") {
        BackupTargets::Tables(cursor.list(Cursor::name)?)
    } else {
        BackupTargets::All
    })
}

pub(super) fn parse_options(
    cursor: &mut Cursor<'_>,
    statement: &str,
    known: &[&'static str],
) -> SqlResult<BTreeMap<&'static str, String>> {
    let mut options = BTreeMap::new();
    if known.is_empty() || !cursor.eat("with") {
        return Ok(options);
    }
    let has_parentheses = cursor.eat_token(&Token::LParen);
    cursor.list(|cursor| {
        let position = cursor.position();
        let error = |text: String| SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position);
        // The unknown word is not quoted, because it could be part of a passphrase.
        let name = known.iter().copied().find(|name| cursor.eat(name)).ok_or_else(|| {
            error(format!("unrecognized option of {statement}"))
                .hint(format!("The options are {}.", known.join(", ")))
        })?;
        let value = if FLAGS.contains(&name) {
            Some(String::new())
        } else {
            cursor.eat_token(&Token::Eq);
            let value = cursor.string().or_else(|| match name {
                "keep" => cursor.number(),
                "new_db_name" | "into_db" | "new_table_name" => cursor.ident().ok(),
                _ => None,
            });
            value.filter(|value| !value.is_empty())
        };
        let value = value.ok_or_else(|| error(format!("{name} requires a non-empty string")))?;
        match options.insert(name, value) {
            Some(_) => Err(error("conflicting or redundant options".to_owned())),
            None => Ok(()),
        }
    })?;
    if has_parentheses {
        cursor.expect_token(&Token::RParen)?;
    }
    Ok(options)
}
