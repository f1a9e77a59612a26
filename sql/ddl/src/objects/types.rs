//! Operations common to all user-defined types.
//!
//! Like a table, a type has a descriptor, a name and leases. Columns and dependent types embed its
//! definition, so their descriptors are self-contained. Changing a type updates all dependents in
//! one transaction, holding their schema locks. Only a change that rewrites rows waits for queries.

use std::borrow::Cow;

use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog_store::level::Level;
use sql_exec::sink::Notice;
use sql_parse::{Drop, DropDomain, DropType, Name};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_values::error::SqlResult;
use sql_values::types::{Identity, UserType};

use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::errors::{notice, type_exists, undefined_type, wrong_type};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{definition, level, lookup, names, object_locks, type_users};

impl Run<WithRows> for DropType {
    const NAME: &str = "DROP TYPE";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        Ok(("DROP TYPE".into(), drop_types(cx, &self.0, false).await?))
    }
}

impl Run<WithRows> for DropDomain {
    const NAME: &str = "DROP DOMAIN";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        Ok(("DROP DOMAIN".into(), drop_types(cx, &self.0, true).await?))
    }
}

async fn drop_types(
    cx: &mut DataEditor<'_>,
    drop: &Drop,
    is_domain: bool,
) -> SqlResult<Vec<Notice>> {
    let mut notices = Vec::new();
    let mut dropped = Vec::new();
    for name in &drop.names {
        match lookup::resolve(cx, |it| it.find_type(name)).await? {
            Some(found) if is_domain && !matches!(found.user_type(), Some(UserType::Domain(_))) => {
                return Err(wrong_type(format!("\"{}\" is not a domain", name.name)));
            }
            // The schema lock prevents new dependencies on the type.
            Some(found) => {
                let outer = object_locks::admit_queries(cx);
                dropped.push(ObjectAddress::Object(cx.begin_object_change(found.id).await?));
                cx.open.catalog.set_change_level(outer);
            }
            None if drop.if_exists => {
                let text = format!("type \"{}\" does not exist, skipping", name.name);
                notices.push(notice(text));
            }
            None if is_domain && cx.find_table(name).await?.is_some() => {
                return Err(wrong_type(format!("\"{}\" is not a domain", name.name)));
            }
            None => return Err(undefined_type(name)),
        }
    }
    notices.extend(cx.drop_all(dropped, drop.cascade).await?);
    Ok(notices)
}

/// Creates the type that `make` builds from a new OID. Its array type gets the next OID.
pub(super) async fn create_type(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    more: u32,
    make: impl FnOnce(u32, &str) -> SqlResult<UserType>,
) -> SqlResult<()> {
    let schema = names::target_schema(cx, name).await?;
    if Catalog::of(cx).is_named(&schema, &name.name).await? {
        return Err(type_exists(&name.name));
    }
    let oid = Catalog::of(cx).allocate(2 + more).await?;
    let kind = ObjectDefinition::Type(make(oid, &schema)?);
    let table = Descriptor::object(TableId(oid), &schema, &name.name, kind);
    Catalog::of(cx).create(table)
}

/// Converts the stored definitions that contain `word` to the next version of the type `id`.
pub(super) async fn respell(
    cx: &mut DataEditor<'_>,
    id: TableId,
    ty: UserType,
    word: &str,
) -> SqlResult<()> {
    let (ids, admits_users) = definition::spelling(cx, ty, word).await?;
    if admits_users {
        return match ids.is_empty() {
            true => Ok(()),
            false => definition::convert_to(cx, ty, word).await.map(drop),
        };
    }
    // A statement could not tell the versions apart, so they must change together for every user.
    let passive = cx.open.catalog.set_change_level(Level::Structure);
    if !ids.is_empty() {
        lock_users_when_unused(cx, id, ty, ids).await?;
    }
    if definition::convert_to(cx, ty, word).await? {
        cx.follow_object_change(id).await?;
    } else {
        cx.open.catalog.set_change_level(passive);
    }
    Ok(())
}

/// Keeps all users from the type `id`, from the objects that hold it and from `others`, without
/// making them queue behind a long transaction.
pub(super) async fn lock_users_when_unused(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
    ty: UserType,
    mut others: Vec<TableId>,
) -> SqlResult<()> {
    let users = type_users::users_of_type(&mut Catalog::of(cx), ty).await?;
    others.extend(users.iter().map(|(user, _)| user.id).chain([id]));
    Box::pin(level::lock_when_unused(cx, &others, Level::Structure)).await
}

/// Returns the identity of a new type, whose array type has the next OID.
pub(super) fn identity(oid: u32, schema: &str, name: &str) -> Identity {
    let schema = Cow::Owned(schema.to_owned());
    let name = Cow::Owned(name.to_owned());
    Identity { oid, array_oid: oid + 1, schema, name }
}
