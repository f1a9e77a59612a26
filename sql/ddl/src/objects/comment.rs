//! COMMENT ON.

use sql_catalog::descriptor::cast::PG_CAST;
use sql_catalog::descriptor::event_trigger::PG_EVENT_TRIGGER;
use sql_catalog::descriptor::operator::PG_OPERATOR;
use sql_catalog::descriptor::policy::PG_POLICY;
use sql_catalog::descriptor::publication::PG_PUBLICATION;
use sql_catalog::descriptor::statistics_object::PG_STATISTIC_EXT;
use sql_catalog::descriptor::{Object, ObjectKind};
use sql_catalog::system::{KEY_COMMENT, LARGE_OBJECT_COMMENT, LARGE_OBJECT_PAGES};
use sql_catalog_store::comments::{self, PG_CLASS, PG_CONSTRAINT, PG_DATABASE};
use sql_parse::{Comment, CommentTarget, Name};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::UserType;

use super::extension;
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::columns::column;
use crate::errors::{no_constraint, no_schema, undefined_object, undefined_type, wrong_type};
use crate::table::trigger::no_trigger;
use crate::{lookup, rights};

/// The catalogs that commented objects are in.
const PG_TYPE: u32 = 1_247;
const PG_PROC: u32 = 1_255;
const PG_NAMESPACE: u32 = 2_615;
const PG_TRIGGER: u32 = 2_620;
const PG_EXTENSION: u32 = 3_079;

impl Run for Comment {
    const NAME: &str = "COMMENT";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let commented = match commented(cx, &self.on).await {
            // A dump may be restored into a database with another name.
            Err(error) if error.state == SqlState::INVALID_CATALOG_NAME => {
                return Ok((Self::NAME.into(), vec![error]));
            }
            commented => commented?,
        };
        if let Some((class, place)) = commented {
            let column = if class == PG_CLASS { i32::from(place.1) } else { 0 };
            cx.open.catalog.note_subject((class, place.0, column));
            let text = self.text.clone().filter(|text| !text.is_empty());
            let comment = text.map(|text| comments::Comment { class, text });
            let with =
                if class == PG_DATABASE { comments::SHARED } else { cx.session.engine.database };
            comments::put(&mut cx.open.txn, with, place, comment)?;
            cx.open.catalog.forget_comments();
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Resolves a comment's target, or returns `None` if the comment could never be read.
async fn commented(
    cx: &mut CatalogEditor<'_>,
    on: &CommentTarget,
) -> SqlResult<Option<(u32, comments::Place)>> {
    Ok(Some(match on {
        CommentTarget::Relation(kind, name) => {
            let found = cx.find_object(name).await?;
            let Object { kind: found, oid, table } = found.ok_or_else(|| undefined(name))?;
            if let Some(table) = Catalog::of(cx).descriptor_by_id(table).await? {
                cx.current_role.check_owns(&table)?;
            }
            if found.keyword().to_lowercase() != *kind {
                let kind = ObjectKind::with_keyword(kind).map_or("", ObjectKind::noun);
                return Err(wrong_type(format!("\"{}\" is not {kind}", name.name)));
            }
            (PG_CLASS, (oid, 0))
        }
        CommentTarget::Column(table, name) => {
            if cx.find_table(table).await?.is_none()
                && lookup::resolve(cx, |it| it.find_type(table)).await?.is_some()
            {
                return Err(SqlError::unsupported("a comment on an attribute of a type"));
            }
            let table = found_table(cx, table).await?;
            (PG_CLASS, (table.id.0, column(&table, name)?.id.0))
        }
        CommentTarget::Constraint(name, table) => {
            let table = found_table(cx, table).await?;
            let index = table.maintained().find(|index| index.constraint && index.name == *name);
            let key = table.foreign_keys.iter().find(|key| key.name == *name);
            let check = table.checks.iter().position(|check| check.name == *name);
            let oid = index.map(|index| index.oid).or_else(|| key.map(|key| key.oid));
            let oid =
                oid.or_else(|| check.map(|number| sql_catalog::system::check_oid(&table, number)));
            let missing = || {
                let text =
                    format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
                SqlError { message: text, ..no_constraint(&table, name) }
            };
            let column = if index.is_some() { KEY_COMMENT } else { 0 };
            (PG_CONSTRAINT, (oid.ok_or_else(missing)?, column))
        }
        CommentTarget::DomainConstraint(name, domain) => {
            let found = lookup::resolve(cx, |it| it.find_type(domain))
                .await?
                .ok_or_else(|| undefined_type(domain))?;
            cx.current_role.check_owns(&found)?;
            let oid = match found.user_type() {
                Some(UserType::Domain(ty)) => {
                    ty.get().checks.iter().find(|check| check.name == *name).map(|check| check.oid)
                }
                _ => None,
            };
            let text = format!("constraint \"{name}\" for domain {} does not exist", domain.name);
            let oid = oid.ok_or_else(|| undefined_object(text))?;
            (PG_CONSTRAINT, (oid, 0))
        }
        CommentTarget::Policy(name, table) => {
            let table = found_table(cx, table).await?;
            (PG_POLICY, (crate::table::policy::find(&table, name)?.oid, 0))
        }
        CommentTarget::LargeObject(oid) => {
            cx.lock_own_large_object(*oid).await?;
            (LARGE_OBJECT_PAGES.0, (*oid, LARGE_OBJECT_COMMENT))
        }
        CommentTarget::Trigger(name, table) => {
            let table = found_table(cx, table).await?;
            let trigger = table.trigger(name).ok_or_else(|| no_trigger(&table, name))?;
            (PG_TRIGGER, (trigger.oid, 0))
        }
        CommentTarget::Type(name) | CommentTarget::Domain(name) => {
            let found = lookup::resolve(cx, |it| it.find_type(name)).await?;
            let found = found.ok_or_else(|| undefined_type(name))?;
            let is_domain = matches!(found.user_type(), Some(UserType::Domain(_)));
            if matches!(on, CommentTarget::Domain(_)) && !is_domain {
                return Err(wrong_type(format!("\"{}\" is not a domain", name.name)));
            }
            cx.current_role.check_owns(&found)?;
            (PG_TYPE, (found.id.0, 0))
        }
        CommentTarget::Statistics(name) => {
            let found = lookup::resolve(cx, |it| super::statistics::find(it, name)).await?;
            cx.current_role.check_owns(&found)?;
            (PG_STATISTIC_EXT, (found.id.0, 0))
        }
        CommentTarget::Publication(name) => {
            (PG_PUBLICATION, (super::publication::lock_own(cx, name).await?.oid, 0))
        }
        CommentTarget::Operator(name) => (
            PG_OPERATOR,
            (lookup::resolve(cx, |it| super::operator::find_own(it, name)).await?.1, 0),
        ),
        CommentTarget::EventTrigger(name) => (
            PG_EVENT_TRIGGER,
            (lookup::resolve(cx, |it| super::event_trigger::find_own(it, name)).await?.id.0, 0),
        ),
        CommentTarget::Cast(types) => (PG_CAST, (super::cast::find_own(cx, types).await?.id.0, 0)),
        CommentTarget::SearchObject(kind, name) => {
            let found =
                lookup::resolve(cx, |it| super::text_search::find_stored(it, *kind, name)).await?;
            cx.current_role.check_owns(&found)?;
            (found.search_object().map_or(0, |(_, object)| object.class()), (found.id.0, 0))
        }
        CommentTarget::Routine(kind, name) => {
            let (group, oid) = lookup::resolve(cx, |it| it.routine_named(*kind, name)).await?;
            let what = format!("function {}", group.routine_name());
            cx.current_role.check_owner(&group.rights.of_routine(oid), &what)?;
            (PG_PROC, (oid, 0))
        }
        CommentTarget::Schema(name) => {
            let oid = Catalog::of(cx).schema(name).await?;
            let oid = oid.ok_or_else(|| no_schema(name))?;
            let rights = rights::rights_of_schema(cx, name).await?;
            cx.current_role.check_owner(&rights, &format!("schema {name}"))?;
            (PG_NAMESPACE, (oid, 0))
        }
        CommentTarget::Database(name) => {
            let database = lookup::database_named(cx, name).await?;
            rights::check_owns_database(cx, &database).await?;
            (PG_DATABASE, (database.id.0, 0))
        }
        CommentTarget::Extension(name) if extension::is_built_in(name) => return Ok(None),
        CommentTarget::Extension(name) => {
            let found = extension::find(cx, name).await?;
            let found = found.ok_or_else(|| extension::missing(name))?;
            cx.current_role.check_owns(&found)?;
            (PG_EXTENSION, (found.id.0, 0))
        }
    }))
}

async fn found_table(cx: &mut CatalogEditor<'_>, name: &Name) -> SqlResult<Table> {
    let found = cx.find_table(name).await?.ok_or_else(|| undefined(name))?;
    cx.current_role.check_owns(&found)?;
    Ok(found)
}
