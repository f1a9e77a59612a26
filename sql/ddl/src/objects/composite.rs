//! Composite types.

use std::borrow::Cow;

use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog_store::level::Level;
use sql_catalog_store::links;
use sql_exec::sink::Notice;
use sql_parse::{AlterTypeAction, ColumnSpec, Name};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CompositeType, Field, Handle, UserType};
use txn::db::TxnHandle;

use super::types;
use crate::broken_definitions::Broken;
use crate::catalog::Catalog;
use crate::columns::{MAX_COLUMNS, is_pseudo};
use crate::dropped_fields::Narrowed;
use crate::errors::{
    invalid_table, not_supported, notice, skipping, syntax_error, type_exists, wrong_type,
};
use crate::object_address::{ObjectAddress, defined_at};
use crate::recursion::Cascade;
use crate::type_users::{self, check_in_no_key};
use crate::{definition, field_users, lookup};

/// Builds a field from its definition.
async fn field(cx: &mut CatalogEditor<'_>, spec: &ColumnSpec) -> SqlResult<Field> {
    let spec = lookup::typed(cx, spec).await?;
    if spec.not_null || spec.default.is_some() || !spec.generated.is_empty() {
        return Err(
            syntax_error("an attribute cannot have constraints or a default").at_if(spec.position)
        );
    }
    if is_pseudo(spec.ty) {
        let text = format!("column \"{}\" has pseudo-type {}", spec.name, spec.ty.name());
        return Err(invalid_table(text));
    }
    Ok(Field { name: Cow::Owned(spec.name), ty: spec.ty })
}

pub(super) async fn create_composite(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    specs: &[ColumnSpec],
) -> SqlResult<()> {
    if specs.len() > MAX_COLUMNS {
        let text = format!("a type may have {MAX_COLUMNS} attributes at most");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    let mut fields: Vec<Field> = Vec::with_capacity(specs.len());
    for spec in specs {
        let field = field(cx, spec).await?;
        if fields.iter().any(|known| known.name == field.name) {
            let text = format!("column \"{}\" specified more than once", field.name);
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        fields.push(field);
    }
    let make = |oid: u32, schema: &str| {
        let identity = types::identity(oid, schema, &name.name);
        let ty = CompositeType { identity, fields: Cow::Owned(fields), names: None };
        ty.kept().map(UserType::Composite)
    };
    types::create_type(cx, name, 0, make).await
}

/// Runs ALTER TYPE … ATTRIBUTE. Fields are stored by position, so new ones go last, and
/// dropping one rewrites the tables that use the type.
pub(super) async fn alter_composite(
    cx: &mut DataEditor<'_>,
    old: &Descriptor,
    handle: Handle<CompositeType>,
    action: &AlterTypeAction,
) -> SqlResult<Vec<Notice>> {
    let before = handle.get();
    let mut fields = before.fields.to_vec();
    let place = |name: &str| before.fields.iter().position(|field| *field.name == *name);
    let missing = |name: &str| {
        let text =
            format!("column \"{name}\" of relation \"{}\" does not exist", before.identity.name);
        SqlError::new(SqlState::UNDEFINED_COLUMN, text)
    };
    let exists = |name: &str| {
        let text =
            format!("column \"{name}\" of relation \"{}\" already exists", before.identity.name);
        SqlError::new(SqlState::DUPLICATE_COLUMN, text)
    };
    match action {
        AlterTypeAction::AddField(spec) => {
            let field = field(cx, spec).await?;
            if place(&field.name).is_some() {
                return Err(exists(&field.name));
            }
            if field.ty.holds(before.identity.oid) {
                let text = format!(
                    "composite type {} cannot be made a member of itself",
                    before.identity.name
                );
                return Err(invalid_table(text));
            }
            for (table, _) in
                type_users::relations_using(&mut Catalog::of(cx), UserType::Composite(handle))
                    .await?
            {
                check_in_no_key(&table, before.identity.oid)?;
            }
            fields.push(field);
        }
        AlterTypeAction::RetypeField(spec) => {
            let at = place(&spec.name).ok_or_else(|| missing(&spec.name))?;
            let users =
                type_users::relations_using(&mut Catalog::of(cx), UserType::Composite(handle))
                    .await?;
            let columns = users.iter().flat_map(|(table, columns)| {
                let columns = columns.iter().filter_map(|id| table.position(*id));
                columns.map(move |at| (table, &table.columns[at]))
            });
            if let Some((table, column)) = columns.max_by_key(|(_, column)| column.id) {
                let text = format!(
                    "cannot alter type \"{}\" because column \"{}.{}\" uses it",
                    before.identity.name, table.name, column.name
                );
                return Err(not_supported(text));
            }
            check_no_definition_uses(&mut cx.open.txn, old).await?;
            let users = Box::pin(field_users::of_attribute(cx, handle.oid(), at)).await?;
            field_users::check_none(&users, &spec.name)?;
            fields[at] = field(cx, spec).await?;
            Box::pin(exclude_users(cx, old, handle)).await?;
        }
        AlterTypeAction::RenameField { from, to } => {
            let at = place(from).ok_or_else(|| missing(from))?;
            if place(to).is_some() {
                return Err(exists(to));
            }
            fields[at].name = Cow::Owned(to.clone());
        }
        AlterTypeAction::DropField { name, if_exists, cascade } => {
            if place(name).is_none() {
                if !if_exists {
                    return Err(missing(name));
                }
                return Ok(vec![skipping(&missing(name))]);
            }
            let notices = Box::pin(drop_readers(cx, old, name, *cascade)).await?;
            return Box::pin(remove_attribute(cx, old.id, name)).await.map(|()| notices);
        }
        _ => {
            return Err(wrong_type(format!("\"{}\" is not an enum", before.identity.name)));
        }
    }
    let ty = CompositeType { fields: Cow::Owned(fields), ..handle.cloned() }.kept()?;
    match action {
        AlterTypeAction::RenameField { from, .. } => {
            Box::pin(types::respell(cx, old.id, UserType::Composite(ty), from)).await?;
        }
        AlterTypeAction::AddField(_) => {
            Box::pin(types::respell(cx, old.id, UserType::Composite(ty), "")).await?;
        }
        _ => {}
    }
    definition::put_type(cx, old, UserType::Composite(ty)).await?;
    Ok(Vec::new())
}

/// Returns the definitions that read an attribute.
pub(crate) async fn readers(
    cx: &mut CatalogEditor<'_>,
    ty: &Descriptor,
    name: &str,
) -> SqlResult<Vec<ObjectAddress>> {
    let Some(UserType::Composite(handle)) = ty.user_type() else { return Ok(Vec::new()) };
    let at = handle.get().fields.iter().position(|field| *field.name == *name);
    let Some(at) = at else { return Ok(Vec::new()) };
    let users = field_users::of_attribute(cx, ty.id.0, at).await?;
    Ok(users.iter().map(|(user, site)| defined_at(user, *site)).collect())
}

/// Drops an attribute that no definition reads.
pub(crate) async fn remove_attribute(
    cx: &mut DataEditor<'_>,
    ty: TableId,
    name: &str,
) -> SqlResult<()> {
    let old = &cx.follow_object_change(ty).await?;
    let Some(UserType::Composite(handle)) = old.user_type() else {
        return Err(SqlError::internal("expected a composite type"));
    };
    let mut fields = handle.get().fields.to_vec();
    let Some(at) = fields.iter().position(|field| *field.name == *name) else { return Ok(()) };
    Box::pin(exclude_users(cx, old, handle)).await?;
    Catalog::of(cx).search_dependents().await?;
    let all: Vec<Descriptor> = cx.open.catalog.known().cloned().collect();
    let broken = Box::pin(Broken::among(cx, &all)).await?;
    // Column aliases of functions that return the type lose the attribute too.
    let mut marked = handle.cloned();
    marked.fields.to_mut()[at].name = Cow::Borrowed("");
    definition::convert_to(cx, UserType::Composite(marked.kept()?), "").await?;
    let kept = (0..fields.len()).filter(|own| *own != at).collect();
    fields.remove(at);
    let ty = CompositeType { fields: Cow::Owned(fields), ..handle.cloned() }.kept()?;
    let narrowed = Narrowed { ty, kept };
    for (user, columns) in
        type_users::relations_using(&mut Catalog::of(cx), UserType::Composite(handle)).await?
    {
        if !columns.is_empty() {
            Box::pin(narrowed.apply(cx, user.id)).await?;
        }
    }
    definition::put_type(cx, old, UserType::Composite(ty)).await?;
    Box::pin(broken.check_no_more(cx, (handle.oid(), at))).await
}

/// Drops the definitions that read an attribute. Fails with 2BP01 if there is one, unless `cascade`.
async fn drop_readers(
    cx: &mut DataEditor<'_>,
    ty: &Descriptor,
    name: &str,
    cascade: bool,
) -> SqlResult<Vec<Notice>> {
    let users = readers(cx, ty, name).await?;
    let Some(first) = users.first() else { return Ok(Vec::new()) };
    let path = cx.session.settings.present().search_path.clone();
    if !cascade {
        let what = format!("column {name} of composite type {}", ty.name);
        let text = format!("cannot drop {what} because other objects depend on it");
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
            .detail(format!("{} depends on {what}", first.noun(&path)))
            .hint("Use DROP ... CASCADE to drop the dependent objects too."));
    }
    let mut notices: Vec<_> =
        users.iter().map(|user| notice(format!("drop cascades to {}", user.noun(&path)))).collect();
    cx.open.catalog.set_change_level(Level::Structure);
    notices.extend(cx.drop_all(users, true).await?);
    Ok(notices)
}

/// Prepares a change after which a value of the old type is none of the new one.
async fn exclude_users(
    cx: &mut CatalogEditor<'_>,
    old: &Descriptor,
    handle: Handle<CompositeType>,
) -> SqlResult<()> {
    cx.open.catalog.set_change_level(Level::Structure);
    types::lock_users_when_unused(cx, old.id, UserType::Composite(handle), Vec::new()).await
}

/// Fails with 0A000 if a stored expression constructs values of a type.
async fn check_no_definition_uses(txn: &mut TxnHandle, ty: &Descriptor) -> SqlResult<()> {
    if links::views(txn, ty.place()).await?.is_empty() {
        return Ok(());
    }
    Err(SqlError::unsupported("changing an attribute of a type that a stored expression uses"))
}

/// RENAME TO, of a type of any kind.
pub(super) async fn rename_type(
    cx: &mut CatalogEditor<'_>,
    old: &Descriptor,
    name: &str,
) -> SqlResult<()> {
    if Catalog::of(cx).is_named(&old.schema, name).await? {
        return Err(type_exists(name));
    }
    match old.user_type() {
        Some(ty) => definition::put_type(cx, old, ty.renamed(&old.schema, name)?).await,
        None => Err(SqlError::internal("descriptor is not a type")),
    }
}
