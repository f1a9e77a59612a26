//! CREATE DATABASE, DROP DATABASE and ALTER DATABASE.
//!
//! A new database is a single catalog row. DROP deletes that row once no session remains
//! (`sql_catalog_store::presence`), and the database's keys after the commit.

mod locale;

use std::time::Duration;

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::roles::StoredSetting;
use sql_catalog_store::databases::{self, MAX_DATABASES};
use sql_catalog_store::presence::{announce_eviction, is_unused, is_unused_now};
use sql_parse::{
    AlterDatabase, AlterDatabaseAction, CreateDatabase, DatabaseOption, DropDatabase, RoleSpec,
};
use sql_rows::{OrSql, row};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{DatabaseLocale, Datum, SqlType, TextFormat};
use txn::db::TxnHandle;

use crate::access::login::set_database_limit;
use crate::change::{self, Done, Run};
use crate::errors::{
    invalid_value, not_supported, skipping, syntax_error, undefined_object, wrong_type,
};
use crate::{lookup, regions, rights};

/// How long to wait for sessions to disconnect, as in PostgreSQL.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The wait with FORCE, which outlasts a dead node's presence record.
const FORCED_DISCONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between polls for remaining sessions doubles from the first to the longest.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Run for CreateDatabase {
    const NAME: &str = "CREATE DATABASE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        if self.template().is_some() {
            return Err(SqlError::unsupported("copying a database from a function"));
        }
        let locale = locale::requested(self, &DatabaseLocale::default())?;
        let new = Database { locale, ..prepare(cx, self).await? };
        databases::put(&mut cx.open.txn, &new)?;
        if !self.regions.is_empty() {
            let config = sql_catalog_store::regions::with_clauses(None, &self.regions)?;
            Box::pin(regions::set(cx, new.id, None, Some(config))).await?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some(Self::NAME)
    }
}

/// Does all of CREATE DATABASE except choosing the locale and storing the new database.
async fn prepare(cx: &mut CatalogEditor<'_>, create: &CreateDatabase) -> SqlResult<Database> {
    let mut new = Database::new(DatabaseId::FIRST, &create.name);
    new.first_owner = cx.current_role.role;
    for option in &create.options {
        match (option.name.as_str(), option.value.as_deref()) {
            ("owner", Some(name)) => {
                let spec = RoleSpec::Named(name.to_owned());
                new.first_owner = rights::role_of(cx, &spec).await?;
                rights::check_may_become(&cx.current_role, new.first_owner, &spec)?;
            }
            ("encoding", Some(name)) => check_encoding(name)?,
            ("tablespace", Some(name)) if name != "pg_default" => {
                return Err(undefined_object(format!("tablespace \"{name}\" does not exist")));
            }
            ("tenant", Some(_)) if create.template().is_some() => {}
            ("tenant", _) => return Err(syntax_error("TENANT needs a value and a TEMPLATE")),
            ("oid", Some(_)) => {
                return Err(SqlError::unsupported("a database with a given OID"));
            }
            (
                "owner" | "template" | "encoding" | "locale" | "lc_collate" | "lc_ctype"
                | "icu_locale" | "locale_provider" | "collation_version" | "tablespace"
                | "builtin_locale" | "strategy" | "oid",
                _,
            ) => {}
            _ => apply(&mut new, option)?,
        }
    }
    if !rights::has_option(cx, |own| own.create_db).await? {
        return Err(denied("permission denied to create database"));
    }
    check_no_database(cx, &create.name).await?;
    // Count in a separate transaction, so concurrent creations do not conflict.
    let mut beside = cx.session.engine.db.begin(txn::db::TxnOptions::default());
    if databases::all(&mut beside).await?.len() >= MAX_DATABASES {
        let text = format!("a cluster has {} databases at most", MAX_DATABASES);
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    new.id = cx.open.catalog.allocate_database().await?;
    if create.template().is_some() {
        let exhausted =
            || SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "no more ids for copies");
        new.id = new.id.for_copy().ok_or_else(exhausted)?;
    }
    set_database_limit(cx, new.id, &create.options).await?;
    confine_first_zone(&mut cx.open.txn).await?;
    Ok(new)
}

/// Checks CREATE DATABASE with a template. Returns the database that the copy will publish, and the
/// template.
#[txn::boxed]
pub async fn prepare_copy(
    cx: &mut CatalogEditor<'_>,
    create: &CreateDatabase,
    is_historical: bool,
) -> SqlResult<(Database, Database)> {
    let cx = &mut cx.as_role(None);
    cx.check_not_read_only(CreateDatabase::NAME)?;
    change::enter(cx).await?;
    if !create.regions.is_empty() {
        return Err(SqlError::unsupported("naming regions for a copy of a database")
            .hint("The copy has the regions of its template. Change them with ALTER DATABASE."));
    }
    let new = prepare(cx, create).await?;
    let name = create.template().unwrap_or_default();
    let Some(template) = lookup::find_database(cx, name).await? else {
        let text = format!("template database \"{name}\" does not exist");
        return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, text));
    };
    // IS_TEMPLATE shares the present contents, not what the owner has deleted.
    if !template.is_template || is_historical || create.tenant().is_some() {
        rights::check_owns_database(cx, &template).await.map_err(|error| {
            match error.state == SqlState::INSUFFICIENT_PRIVILEGE {
                true => denied(format!("permission denied to copy database \"{name}\"")),
                false => error,
            }
        })?;
    }
    let locale = locale::of_copy(create, &template.locale)?;
    Ok((Database { locale, ..new }, template))
}

/// Applies an option that is valid in both CREATE and ALTER.
fn apply(database: &mut Database, option: &DatabaseOption) -> SqlResult<()> {
    let DatabaseOption { name, value, position } = option;
    let truth = |otherwise: bool| match value {
        None => Ok(otherwise),
        Some(text) => match Datum::parse_text(SqlType::Bool, text, &TextFormat::UTC) {
            Ok(value) => Ok(value == Datum::Bool(true)),
            Err(_) => Err(syntax_error(format!("{name} requires a Boolean value"))),
        },
    };
    match name.as_str() {
        "allow_connections" => database.allows_connections = truth(true)?,
        "is_template" => database.is_template = truth(false)?,
        // The roles descriptor stores this option.
        "connection_limit" => {}
        _ => {
            return Err(syntax_error(format!("option \"{name}\" not recognized")).at_if(*position));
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

impl Run for DropDatabase {
    const NAME: &str = "DROP DATABASE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let Some(database) = lookup::find_database(cx, &self.name).await? else {
            let error = databases::unknown(&self.name);
            let skipped = skipping(&error);
            return if self.if_exists {
                Ok((Self::NAME.into(), vec![skipped]))
            } else {
                Err(error)
            };
        };
        rights::check_owns_database(cx, &database).await?;
        if database.is_template {
            return Err(wrong_type("cannot drop a template database"));
        }
        if database.id == cx.session.engine.database {
            return Err(SqlError::new(
                SqlState::OBJECT_IN_USE,
                "cannot drop the currently open database",
            ));
        }
        check_not_fixed(&database, "dropping")?;
        wait_until_unused(cx, &database, self.force).await?;
        let table = cx.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        let is_its = |setting: &StoredSetting| setting.database == Some(database.id);
        if roles.is_some_and(|roles| {
            roles.elsewhere.contains_key(&database.id)
                || roles.logins.database_limits.contains_key(&database.id)
                || roles.settings.iter().any(is_its)
        }) {
            let forgotten = cx.change_roles(|roles| {
                roles.settings.retain(|setting| !is_its(setting));
                roles.logins.database_limits.remove(&database.id);
                Ok(roles.elsewhere.remove(&database.id))
            });
            forgotten.await?;
        }
        crate::access::schedule::drop_all_in(cx, database.id.0).await?;
        sql_records::slots::drop_all_in(&mut cx.open.txn, database.id).await?;
        cx.open.catalog.drop_database(&mut cx.open.txn, &database)?;
        Box::pin(regions::forget(cx, database.id)).await?;
        cx.session.engine.forget_database(database.id);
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

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let old = lookup::database_named(cx, &self.name).await?;
        rights::check_owns_database(cx, &old).await?;
        let mut new = old.clone();
        match &self.action {
            AlterDatabaseAction::Rename(name) => {
                if !rights::has_option(cx, |own| own.create_db).await? {
                    return Err(denied("permission denied to rename database"));
                }
                check_no_database(cx, name).await?;
                if old.id == cx.session.engine.database {
                    return Err(not_supported("current database cannot be renamed"));
                }
                check_not_fixed(&old, "renaming")?;
                wait_until_unused(cx, &old, false).await?;
                databases::forget(&mut cx.open.txn, &old.name)?;
                new.name.clone_from(name);
            }
            AlterDatabaseAction::Owner(spec) => {
                let role = rights::role_of(cx, spec).await?;
                rights::check_may_become(&cx.current_role, role, spec)?;
                if !rights::has_option(cx, |own| own.create_db).await? {
                    return Err(denied("permission denied to change owner of database"));
                }
                rights::change_rights_of(cx, &old, |rights| {
                    rights.give_to(role);
                    Ok(())
                })
                .await?;
            }
            AlterDatabaseAction::Options(options) => {
                options.iter().try_for_each(|option| apply(&mut new, option))?;
                set_database_limit(cx, old.id, options).await?;
                if !new.allows_connections && old.id == cx.session.engine.database {
                    return Err(invalid_value("cannot disallow connections for current database"));
                }
            }
        }
        if new != old {
            check_not_fixed(&old, "changing")?;
            databases::put(&mut cx.open.txn, &new)?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

async fn check_no_database(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<()> {
    if lookup::find_database(cx, name).await?.is_none() {
        return Ok(());
    }
    Err(SqlError::new(SqlState::DUPLICATE_DATABASE, format!("database \"{name}\" already exists")))
}

/// Waits until the database has no sessions (PRESENCE-1), or fails with 55006.
async fn wait_until_unused(
    cx: &mut CatalogEditor<'_>,
    database: &Database,
    force: bool,
) -> SqlResult<()> {
    let clock = &cx.session.engine.env.clock;
    let give_up =
        clock.monotonic() + if force { FORCED_DISCONNECT_TIMEOUT } else { DISCONNECT_TIMEOUT };
    let mut notice_due = Duration::ZERO;
    let mut interval = FIRST_POLL_INTERVAL;
    let mut wake_due = Duration::ZERO;
    loop {
        let evicts = force && cx.prepare_eviction(database.id).await?;
        if is_unused_now(&cx.session.engine.db, database.id, evicts).await? {
            break;
        }
        if evicts {
            announce_eviction(&cx.session.engine.leases, &mut notice_due);
        }
        if clock.monotonic() >= give_up {
            let text = format!("database \"{}\" is being accessed by other users", database.name);
            let detail = "There are other sessions using the database.";
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, text).detail(detail));
        }
        cx.session.engine.presences.wake(database.id);
        cx.session.engine.presences.wake_others(database.id, &mut wake_due);
        clock.sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(2 * interval);
    }
    cx.open.txn.catch_up().await.or_sql()?;
    if is_unused(&mut cx.open.txn, database.id, false).await.or_sql()? {
        return Ok(());
    }
    let text = "could not serialize access due to a session that has begun in the database";
    Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text))
}

/// Trims the first database's zone to its own span. A zone set when it was the only database
/// extends to the end of the keyspace.
async fn confine_first_zone(txn: &mut TxnHandle) -> SqlResult<()> {
    let span = row::prefix_span(&row::database_prefix(DatabaseId::FIRST));
    let rules = txn::zone_config::list(txn, span.start.clone()..row::after(&span.start)).await;
    let too_wide = |(known, _): &(std::ops::Range<bytes::Bytes>, _)| {
        known.start == span.start && known.end > span.end
    };
    match rules.or_sql()?.into_iter().find(too_wide) {
        Some((_, rule)) => txn::zone_config::set(txn, span, Some(rule)).await.or_sql(),
        None => Ok(()),
    }
}
