//! COMMENT ON.

use sql_catalog::descriptor::{Object, ObjectKind};
use sql_catalog::system::KEY_COMMENT;
use sql_parse::{Comment, Commented, Name};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::UserType;

use super::schema::no_schema;
use super::trigger::no_trigger;
use super::types::undefined_type;
use super::{Done, Run, column, no_constraint};
use crate::catalog::comments::{self, PG_CLASS, PG_CONSTRAINT, PG_DATABASE};
use crate::work::{Work, undefined};

/// The catalogs that commented objects are in.
const PG_TYPE: u32 = 1_247;
const PG_PROC: u32 = 1_255;
const PG_NAMESPACE: u32 = 2_615;
const PG_TRIGGER: u32 = 2_620;

impl Run for Comment {
    const NAME: &str = "COMMENT";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let commented = match work.commented(&self.on).await {
            // A dump may be restored into a database with another name.
            Err(error) if error.state == SqlState::INVALID_CATALOG_NAME => {
                return Ok((Self::NAME.into(), vec![error]));
            }
            commented => commented?,
        };
        if let Some((class, place)) = commented {
            let text = self.text.clone().filter(|text| !text.is_empty());
            let comment = text.map(|text| comments::Comment { class, text });
            let with = if class == PG_DATABASE { comments::SHARED } else { work.engine.database };
            if matches!((class, place.1), (PG_CLASS, 0) | (_, KEY_COMMENT)) {
                comments::separate_key(&mut work.open.txn, with, place.0).await?;
            }
            comments::put(&mut work.open.txn, with, place, comment)?;
            work.open.catalog.forget_comments();
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Work<'_> {
    /// Resolves a comment's target, or returns `None` if the comment could never be read.
    async fn commented(&mut self, on: &Commented) -> SqlResult<Option<(u32, comments::Place)>> {
        Ok(Some(match on {
            Commented::Relation(kind, name) => {
                let found = self.find_object(name).await?;
                let Object { kind: found, oid, table } = found.ok_or_else(|| undefined(name))?;
                let open = &mut *self.open;
                if let Some(table) = open.catalog.table_by_id(&mut open.txn, table).await? {
                    self.check_owns(&table)?;
                }
                if found.keyword().to_lowercase() != *kind {
                    let kind = ObjectKind::with_keyword(kind).map_or("", ObjectKind::noun);
                    let text = format!("\"{}\" is not {kind}", name.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
                }
                (PG_CLASS, (oid, 0))
            }
            Commented::Column(table, name) => {
                if self.find_table(table).await?.is_none() && self.find_type(table).await?.is_some()
                {
                    return Err(SqlError::unsupported("a comment on an attribute of a type"));
                }
                let table = self.found_table(table).await?;
                (PG_CLASS, (table.id.0, column(&table, name)?.id.0))
            }
            Commented::Constraint(name, table) => {
                let table = self.found_table(table).await?;
                let index =
                    table.maintained().find(|index| index.constraint && index.name == *name);
                let key = table.foreign_keys.iter().find(|key| key.name == *name);
                let check = table.checks.iter().position(|check| check.name == *name);
                let oid = index.map(|index| index.oid).or_else(|| key.map(|key| key.oid));
                let oid = oid
                    .or_else(|| check.map(|number| sql_catalog::system::check_oid(&table, number)));
                let missing = || {
                    let text = format!(
                        "constraint \"{name}\" for table \"{}\" does not exist",
                        table.name
                    );
                    SqlError { message: text, ..no_constraint(&table, name) }
                };
                let column = if index.is_some() { KEY_COMMENT } else { 0 };
                (PG_CONSTRAINT, (oid.ok_or_else(missing)?, column))
            }
            Commented::DomainConstraint(name, domain) => {
                let found = self.find_type(domain).await?.ok_or_else(|| undefined_type(domain))?;
                self.check_owns(&found)?;
                let oid = match found.user_type() {
                    Some(UserType::Domain(ty)) => {
                        ty.checks.iter().find(|check| check.name == *name).map(|check| check.oid)
                    }
                    _ => None,
                };
                let text =
                    format!("constraint \"{name}\" for domain {} does not exist", domain.name);
                let oid = oid.ok_or_else(|| SqlError::new(SqlState::UNDEFINED_OBJECT, text))?;
                (PG_CONSTRAINT, (oid, 0))
            }
            Commented::Trigger(name, table) => {
                let table = self.found_table(table).await?;
                let trigger = table.trigger(name).ok_or_else(|| no_trigger(&table, name))?;
                (PG_TRIGGER, (trigger.oid, 0))
            }
            Commented::Type(name) | Commented::Domain(name) => {
                let found = self.find_type(name).await?;
                let found = found.ok_or_else(|| undefined_type(name))?;
                let is_domain = matches!(found.user_type(), Some(UserType::Domain(_)));
                if matches!(on, Commented::Domain(_)) && !is_domain {
                    let text = format!("\"{}\" is not a domain", name.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
                }
                self.check_owns(&found)?;
                (PG_TYPE, (found.id.0, 0))
            }
            Commented::Routine(kind, name) => match self.find_routine(*kind, name).await? {
                Some((group, oid)) => {
                    let what = format!("function {}", group.routine_name());
                    self.check_owner(&group.rights.of_routine(oid), &what)?;
                    (PG_PROC, (oid, 0))
                }
                None => return Err(self.no_routine(*kind, name).await),
            },
            Commented::Schema(name) => {
                let open = &mut *self.open;
                let oid = open.catalog.schema(&mut open.txn, name).await?;
                let oid = oid.ok_or_else(|| no_schema(name))?;
                let rights = self.rights_of_schema(name).await?;
                self.check_owner(&rights, &format!("schema {name}"))?;
                (PG_NAMESPACE, (oid, 0))
            }
            Commented::Database(name) => {
                let database = self.database_named(name).await?;
                self.check_owns_database(&database).await?;
                (PG_DATABASE, (database.id.0, 0))
            }
            Commented::Extension => return Ok(None),
        }))
    }

    async fn found_table(&mut self, name: &Name) -> SqlResult<super::Table> {
        let found = self.find_table(name).await?.ok_or_else(|| undefined(name))?;
        self.check_owns(&found)?;
        Ok(found)
    }
}
