//! CREATE DATABASE, DROP DATABASE and ALTER DATABASE.
//!
//! A new database is a single catalog row. DROP deletes that row once no session remains
//! (`catalog::presence`), and the database's keys after the commit.

use std::time::Duration;

use sql_catalog::descriptor::database::{Database, DatabaseId, TEMPLATES};
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::descriptor::roles::{ROLES, StoredSetting};
use sql_exec::{OrSql, row};
use sql_parse::{
    AlterDatabase, AlterDatabaseAction, CreateDatabase, DatabaseOption, DropDatabase, RoleSpec,
};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat};

use super::{Done, Run, notice};
use crate::catalog::databases::{self, MAX_DATABASES};
use crate::catalog::presence::{is_deserted, is_deserted_now};
use crate::catalog::store::descriptors_of;
use crate::work::Work;
use crate::work::authority::denied;

/// How long to wait for sessions to disconnect, as in PostgreSQL.
const PATIENCE: Duration = Duration::from_secs(5);
/// The wait with FORCE, which outlasts a dead node's presence record.
const FORCED_PATIENCE: Duration = Duration::from_secs(30);
/// Polling interval for remaining sessions.
const LOOK: Duration = Duration::from_millis(50);

impl Run for CreateDatabase {
    const NAME: &str = "CREATE DATABASE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let mut new = Database::new(DatabaseId::FIRST, &self.name);
        new.first_owner = work.acting.role;
        let mut notices = Vec::new();
        for option in &self.options {
            match (option.name.as_str(), option.value.as_deref()) {
                ("owner", Some(name)) => {
                    let spec = RoleSpec::Named(name.to_owned());
                    new.first_owner = work.role_of(&spec).await?;
                    work.check_may_become(new.first_owner, &spec).await?;
                }
                ("template", Some(name)) => work.check_template(name).await?,
                ("encoding", Some(name)) => check_encoding(name)?,
                ("locale" | "lc_collate" | "icu_locale", Some(name)) if !orders_by_bytes(name) => {
                    notices = vec![ignored_locale(name)];
                }
                ("tablespace", Some(name)) if name != "pg_default" => {
                    return Err(super::undefined_object(format!(
                        "tablespace \"{name}\" does not exist"
                    )));
                }
                ("oid", Some(_)) => {
                    return Err(SqlError::unsupported("a database with a given OID"));
                }
                (
                    "owner" | "template" | "encoding" | "locale" | "lc_collate" | "lc_ctype"
                    | "icu_locale" | "locale_provider" | "collation_version" | "tablespace"
                    | "strategy" | "oid",
                    _,
                ) => {}
                _ => apply(&mut new, option)?,
            }
        }
        if !work.has_option(|own| own.create_db).await? {
            return Err(denied("permission denied to create database"));
        }
        work.check_no_database(&self.name).await?;
        // Count in a separate transaction, so concurrent creations do not conflict.
        let mut beside = work.engine.db.begin(txn::db::TxnOptions::default());
        if databases::all(&mut beside).await?.len() >= MAX_DATABASES {
            let text = format!("a cluster has {} databases at most", MAX_DATABASES);
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        new.id = DatabaseId(work.open.catalog.allocate(1).await?);
        databases::put(&mut work.open.txn, &new)?;
        work.confine_first_zone().await?;
        Ok((Self::NAME.into(), notices))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some(Self::NAME)
    }
}

/// Applies an option that is valid in both CREATE and ALTER.
fn apply(database: &mut Database, option: &DatabaseOption) -> SqlResult<()> {
    let DatabaseOption { name, value, position } = option;
    let truth = |otherwise: bool| match value {
        None => Ok(otherwise),
        Some(text) => match Datum::parse_text(SqlType::Bool, text, &TextFormat::UTC) {
            Ok(value) => Ok(value == Datum::Bool(true)),
            Err(_) => Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("{name} requires a Boolean value"),
            )),
        },
    };
    match name.as_str() {
        "allow_connections" => database.allows_connections = truth(true)?,
        "is_template" => database.is_template = truth(false)?,
        "connection_limit" if value.as_deref().is_none_or(|limit| limit == "-1") => {}
        "connection_limit" => return Err(SqlError::unsupported("CONNECTION LIMIT")),
        _ => {
            let text = format!("option \"{name}\" not recognized");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(*position));
        }
    }
    Ok(())
}

fn check_encoding(name: &str) -> SqlResult<()> {
    let letters = name.chars().filter(char::is_ascii_alphanumeric).collect::<String>();
    match letters.to_ascii_lowercase().as_str() {
        "utf8" | "unicode" | "6" => Ok(()),
        _ => Err(SqlError::unsupported(format!("a database with the encoding \"{name}\""))),
    }
}

fn orders_by_bytes(locale: &str) -> bool {
    matches!(locale.split('.').next(), Some("C" | "POSIX"))
}

/// Warns that a locale is ignored. Nearly all dumps name one and must still restore.
fn ignored_locale(name: &str) -> SqlError {
    SqlError::new(SqlState::WARNING, format!("the database has the locale \"C\", not \"{name}\""))
        .detail("Text is ordered by its bytes unless COLLATE says otherwise.")
}

impl Run for DropDatabase {
    const NAME: &str = "DROP DATABASE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let Some(database) = work.find_database(&self.name).await? else {
            let error = databases::unknown(&self.name);
            let skipped = notice(format!("{}, skipping", error.message));
            return if self.if_exists {
                Ok((Self::NAME.into(), vec![skipped]))
            } else {
                Err(error)
            };
        };
        work.check_owns_database(&database).await?;
        if database.is_template {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                "cannot drop a template database",
            ));
        }
        if database.id == work.engine.database {
            return Err(SqlError::new(
                SqlState::OBJECT_IN_USE,
                "cannot drop the currently open database",
            ));
        }
        check_not_fixed(&database, "dropping")?;
        work.wait_until_deserted(&database, self.force).await?;
        let table = work.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles.as_ref());
        let is_its = |setting: &StoredSetting| setting.database == Some(database.id);
        if roles.is_some_and(|roles| {
            roles.elsewhere.contains_key(&database.id) || roles.settings.iter().any(is_its)
        }) {
            let forgotten = work.change_roles(|roles| {
                roles.settings.retain(|setting| !is_its(setting));
                Ok(roles.elsewhere.remove(&database.id))
            });
            forgotten.await?;
        }
        work.open.catalog.drop_database(&mut work.open.txn, &database)?;
        Ok((Self::NAME.into(), Vec::new()))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some(Self::NAME)
    }
}

fn check_not_fixed(database: &Database, doing: &str) -> SqlResult<()> {
    match database.is_fixed() {
        true => Err(SqlError::unsupported(format!("{doing} the database \"{}\"", database.name))),
        false => Ok(()),
    }
}

impl Run for AlterDatabase {
    const NAME: &str = "ALTER DATABASE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let old = work.database_named(&self.name).await?;
        work.check_owns_database(&old).await?;
        let mut new = old.clone();
        match &self.action {
            AlterDatabaseAction::Rename(name) => {
                if !work.has_option(|own| own.create_db).await? {
                    return Err(denied("permission denied to rename database"));
                }
                work.check_no_database(name).await?;
                if old.id == work.engine.database {
                    let text = "current database cannot be renamed";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
                }
                check_not_fixed(&old, "renaming")?;
                work.wait_until_deserted(&old, false).await?;
                databases::forget(&mut work.open.txn, &old.name)?;
                new.name.clone_from(name);
            }
            AlterDatabaseAction::Owner(spec) => {
                let role = work.role_of(spec).await?;
                work.check_may_become(role, spec).await?;
                if !work.has_option(|own| own.create_db).await? {
                    return Err(denied("permission denied to change owner of database"));
                }
                work.change_rights_of(&old, |rights| {
                    rights.give_to(role);
                    Ok(())
                })
                .await?;
            }
            AlterDatabaseAction::Options(options) => {
                options.iter().try_for_each(|option| apply(&mut new, option))?;
                if !new.allows_connections && old.id == work.engine.database {
                    let text = "cannot disallow connections for current database";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
                }
            }
        }
        if new != old {
            check_not_fixed(&old, "changing")?;
            databases::put(&mut work.open.txn, &new)?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Work<'_> {
    async fn find_database(&mut self, name: &str) -> SqlResult<Option<Database>> {
        if name == self.database && self.engine.database == DatabaseId::FIRST {
            return Ok(Some(Database::new(DatabaseId::FIRST, name)));
        }
        databases::find(&mut self.open.txn, name).await.or_sql()
    }

    /// The database of a name; 3D000 if there is none.
    pub(crate) async fn database_named(&mut self, name: &str) -> SqlResult<Database> {
        self.find_database(name).await?.ok_or_else(|| databases::unknown(name))
    }

    /// Returns all databases, using the session's name for the current one.
    pub(crate) async fn all_databases(&mut self) -> SqlResult<Vec<Database>> {
        let mut all = databases::all(&mut self.open.txn).await?;
        let own = all.iter_mut().filter(|known| known.id == self.engine.database);
        own.for_each(|own| self.database.clone_into(&mut own.name));
        Ok(all)
    }

    async fn check_no_database(&mut self, name: &str) -> SqlResult<()> {
        if self.find_database(name).await?.is_none() {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::DUPLICATE_DATABASE,
            format!("database \"{name}\" already exists"),
        ))
    }

    async fn check_template(&mut self, name: &str) -> SqlResult<()> {
        if TEMPLATES.iter().any(|(_, known)| *known == name) {
            return Ok(());
        }
        if self.find_database(name).await?.is_some() {
            return Err(SqlError::unsupported("a TEMPLATE other than template0 and template1"));
        }
        let text = format!("template database \"{name}\" does not exist");
        Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, text))
    }

    /// Returns a database's owner and ACL.
    pub(super) async fn rights_of_database(&mut self, database: &Database) -> SqlResult<Rights> {
        let table = self.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles.as_ref());
        Ok(roles.map(|roles| roles.of(database)).unwrap_or_default())
    }

    pub(super) async fn check_owns_database(&mut self, database: &Database) -> SqlResult<()> {
        let rights = self.rights_of_database(database).await?;
        self.check_owner(&rights, &format!("database {}", database.name))
    }

    /// Updates a database's owner or ACL.
    pub(super) async fn change_rights_of<T>(
        &mut self,
        database: &Database,
        change: impl FnOnce(&mut Rights) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let changed = self.change_roles(|roles| {
            let mut rights = roles.of(database);
            let done = change(&mut rights)?;
            roles.set_of(database, rights);
            Ok(done)
        });
        changed.await
    }

    /// Lists a role's dependencies on databases and within other databases, in PostgreSQL's
    /// wording.
    pub(super) async fn uses_in_databases(&mut self, role: u32) -> SqlResult<Vec<String>> {
        let (mut lines, mut elsewhere) = (Vec::new(), Vec::new());
        let table = self.roles().await?;
        let Some(roles) = table.as_ref().and_then(|table| table.roles.as_ref()) else {
            return Ok(lines);
        };
        let is_named = |rights: &Rights| rights.owner == role || rights.names(role);
        for database in self.all_databases().await? {
            let (rights, name) = (roles.of(&database), &database.name);
            if is_named(&rights) {
                let what = if rights.owner == role { "owner of" } else { "privileges for" };
                lines.push(format!("{what} database {name}"));
            }
            if database.id == self.engine.database {
                continue;
            }
            let tables = descriptors_of(&mut self.open.txn, database.id).await?;
            let tables = tables.iter().filter(|table| table.id != ROLES);
            let all =
                tables.flat_map(|table| table.rights.parts.values().chain([&table.rights.own]));
            let mut count = all.filter(|rights| is_named(rights)).count();
            if let Some(there) = roles.elsewhere.get(&database.id) {
                count += there.schemas.iter().filter(|(_, rights)| is_named(rights)).count();
                let defaults = there.defaults.iter().filter(|known| {
                    known.role == role || known.grants.iter().any(|grant| grant.grantee == role)
                });
                count += defaults.count();
            }
            match count {
                0 => {}
                1 => elsewhere.push(format!("1 object in database {name}")),
                _ => elsewhere.push(format!("{count} objects in database {name}")),
            }
        }
        lines.extend(elsewhere);
        Ok(lines)
    }

    /// Waits until the database has no sessions (P1 of `catalog::presence`), or fails with 55006.
    async fn wait_until_deserted(&mut self, database: &Database, force: bool) -> SqlResult<()> {
        let clock = &self.engine.env.clock;
        let give_up = clock.monotonic() + if force { FORCED_PATIENCE } else { PATIENCE };
        while !is_deserted_now(&self.engine.db, database.id, force).await? {
            if clock.monotonic() >= give_up {
                let text =
                    format!("database \"{}\" is being accessed by other users", database.name);
                let detail = "There are other sessions using the database.";
                return Err(SqlError::new(SqlState::OBJECT_IN_USE, text).detail(detail));
            }
            clock.sleep(LOOK).await;
        }
        self.open.txn.catch_up().await.or_sql()?;
        if is_deserted(&mut self.open.txn, database.id, false).await.or_sql()? {
            return Ok(());
        }
        let text = "could not serialize access due to a session that has begun in the database";
        Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text))
    }

    /// Trims the first database's zone to its own span. A zone set when it was the only database
    /// extends to the end of the keyspace.
    async fn confine_first_zone(&mut self) -> SqlResult<()> {
        let span = row::prefix_span(&row::database_prefix(DatabaseId::FIRST));
        let rules =
            self.open.txn.rules(span.start.clone()..sql_exec::store::after(&span.start)).await;
        let too_wide = |(known, _): &(std::ops::Range<bytes::Bytes>, _)| {
            known.start == span.start && known.end > span.end
        };
        match rules.or_sql()?.into_iter().find(too_wide) {
            Some((_, rule)) => self.open.txn.set_rule(span, Some(rule)).await.or_sql(),
            None => Ok(()),
        }
    }
}
