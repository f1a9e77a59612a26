//! Binds definitions before they are stored, and keeps them current when objects change.
//!
//! [`sql_catalog::descriptor::definition`] describes the stored form.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::definition::{ObjectRef, Site, map_references, type_reference};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{ColumnId, Descriptor, ObjectDefinition, TableDescriptor, TableId};
use sql_catalog::function::ParamType;
use sql_catalog::system;
use sql_catalog_store::level::{Level, agree_outside_strings};
use sql_catalog_store::links;
use sql_catalog_store::store::concurrent_change;
use sql_parse::{AlterAction, ColumnSpec, ConstraintKind, ConstraintSpec};
use sql_planner::bind::{self, BoundDefinition, ConstantMode, Usage};
use sql_planner::stored::bind_at;
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::routines::nested::is_utility;
use sql_statement::context::routines::{arguments_of, query_of, statements_of};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CompositeType, Field, SqlType, TextFormat, UserType};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::type_users;

fn session_reading(cx: &CatalogEditor<'_>) -> ConstantMode {
    let present = cx.session.settings.present();
    let format = TextFormat::new(&present.time_zone, cx.open.started).with_style(present.style);
    ConstantMode::Session(format)
}

/// Binds a definition that a user has written.
pub(crate) async fn bind_new(
    cx: &mut CatalogEditor<'_>,
    text: &str,
    usage: Usage<'_>,
) -> SqlResult<BoundDefinition> {
    let reading = session_reading(cx);
    let bound = cx
        .bind_with(&[], |env| bind::bind_definition(text, usage, &reading, env))
        .await
        .map_err(unplaced)?;
    Box::pin(type_users::keep_labels(&mut Catalog::of(cx), &bound.constant_types)).await?;
    // An expression over an existing table is evaluated for its rows.
    let is_evaluated = matches!(usage, Usage::Check(table) | Usage::Generated(table, _) | Usage::Index(table)
        if cx.open.catalog.known_by_id(table.id).is_some());
    cx.check_definition(&bound.required_privileges, is_evaluated).await?;
    if let Some(dry_run) = cx.open.dry_run.values_mut().next() {
        // A job runs the statement again at its end, when the clock gives another constant.
        dry_run.is_beyond_jobs |= bound.read_clock;
    }
    Ok(bound)
}

/// Returns the stored form of an expression.
pub(crate) async fn expression(
    cx: &mut CatalogEditor<'_>,
    text: &str,
    usage: Usage<'_>,
) -> SqlResult<String> {
    let bound = bind_new(cx, sql_parse::without_parentheses(text), usage).await?;
    sql_parse::with_type_names(&bound.text)
}

/// Marks the expressions that a new table takes from `sources`, which are bound already.
pub(crate) fn mark_copies(
    sources: &[Table],
    columns: &mut [ColumnSpec],
    constraints: &mut [ConstraintSpec],
) {
    let stored: BTreeSet<&str> =
        sources.iter().flat_map(|source| source.definitions()).map(|(_, text)| text).collect();
    let checks = constraints.iter_mut().filter_map(|constraint| match &mut constraint.kind {
        ConstraintKind::Check { expr, .. } => Some(expr),
        _ => None,
    });
    let values = columns.iter_mut().flat_map(|it| it.default.iter_mut().chain(&mut it.computed));
    for text in values.chain(checks).filter(|text| stored.contains(text.as_str())) {
        *text = sql_parse::as_copied(text);
    }
}

/// Returns the columns that a stored expression names, even those that evaluating it ignores.
pub(crate) async fn named_columns(
    cx: &mut CatalogEditor<'_>,
    text: &str,
    usage: Usage<'_>,
) -> SqlResult<Vec<ColumnId>> {
    let reading = ConstantMode::Stored(None);
    let bound = cx
        .bind_with(&[], |env| bind::bind_definition(text, usage, &reading, env))
        .await
        .map_err(unplaced)?;
    Ok(bound.columns.into_iter().map(|(_, column)| column).collect())
}

/// Returns the stored form of a default. A bare constant keeps `ty` if the column's type changes.
pub(crate) async fn default(
    cx: &mut CatalogEditor<'_>,
    text: &str,
    ty: SqlType,
) -> SqlResult<String> {
    let text = expression(cx, text, Usage::Default(ty)).await?;
    if text.eq_ignore_ascii_case("null") {
        // As in PostgreSQL, NULL counts as a default only for a domain or a type with a modifier.
        let is_plain = ty.uncollated() == ty.base();
        return Ok(if is_plain { "NULL".into() } else { format!("NULL::{}", type_reference(ty)) });
    }
    let content = text.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    Ok(match content.is_some_and(|content| !content.replace("''", "").contains('\'')) {
        true => format!("{text}::{}", type_reference(ty)),
        false => text,
    })
}

/// Binds the query of a new view.
pub(crate) async fn view(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    mut view: ViewDescriptor,
) -> SqlResult<ViewDescriptor> {
    let table = Arc::new(table.clone().with_view(view.clone()));
    let bound = bind_new(cx, &view.query, Usage::View(&table)).await?;
    set_query(&mut view, bound);
    Ok(view)
}

/// Binds the SQL-standard body of a new function. A body stays as written if it is polymorphic, or
/// if `check_function_bodies` is off and it names missing objects, as a dump's may.
/// Fails with 0A000 for any other body that bound SQL cannot express.
pub(crate) async fn body(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    routine: &mut RoutineDescriptor,
) -> SqlResult<()> {
    let reading = session_reading(cx);
    let written = &*routine;
    let bound = cx.bind_with(&[], |env| bind::bind_body(name, written, &reading, None, env)).await;
    let bound = match bound {
        Err(error) if is_permanent(&error) => {
            // As written, the body would follow its caller's search path, even under SECURITY DEFINER.
            let is_refused = error.state == SqlState::FEATURE_NOT_SUPPORTED
                && Box::pin(body_resolves(cx, name, written)).await?;
            return if is_refused { Err(SqlError { position: None, ..error }) } else { Ok(()) };
        }
        bound => bound?,
    };
    Box::pin(type_users::keep_labels(&mut Catalog::of(cx), &bound.constant_types)).await?;
    cx.check_definition(&bound.required_privileges, false).await?;
    routine.text = bound.text;
    routine.is_bound = true;
    Ok(())
}

/// True if a function is not polymorphic, and its statements would bind in a call from this session.
async fn body_resolves(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    routine: &RoutineDescriptor,
) -> SqlResult<bool> {
    let mut types = Vec::new();
    for input in routine.inputs() {
        let ParamType::Exact(ty) = input.ty else { return Ok(false) };
        types.push(ty);
    }
    let statements = statements_of(routine)?;
    let bind_all = |env: &bind::Environment<'_>| {
        let mut queries = statements.iter().filter(|statement| !is_utility(statement));
        queries.try_for_each(|statement| bind::bind(query_of(statement)?, env).map(drop))
    };
    let before = cx.arguments.replace(arguments_of(name, routine));
    let bound = cx.bind_with(&types, bind_all).await;
    cx.arguments = before;
    match bound {
        Err(error) if is_permanent(&error) => Ok(false),
        bound => bound.map(|()| true),
    }
}

fn set_query(view: &mut ViewDescriptor, bound: BoundDefinition) {
    for name in &mut view.names {
        let own = bound.named_columns.iter().filter(|(table, _)| *table == name.table);
        name.used = own.map(|(_, column)| *column).collect();
        name.needs_primary_key = bound.primary_keys.contains(&name.table);
    }
    view.query = bound.text;
}

/// Replaces a definition.
pub(crate) fn set_bound(
    object: &mut Descriptor,
    site: Site,
    bound: BoundDefinition,
) -> SqlResult<()> {
    match (site, object.relation_mut().and_then(TableDescriptor::view_mut)) {
        (Site::View, Some(view)) => set_query(view, bound),
        _ => object.set_definition(site, bound.text)?,
    }
    Ok(())
}

/// Removes the position in a definition, which is no position in the client's statement.
fn unplaced(error: SqlError) -> SqlError {
    SqlError { position: None, ..error }
}

/// True if an error is caused by a definition's text or by rows, so a retry would fail too.
pub fn is_permanent(error: &SqlError) -> bool {
    ["0A", "22", "23", "3F", "42", "54", "P0"]
        .iter()
        .any(|class| error.state.as_str().starts_with(class))
}

/// Returns the definitions that apply a user-defined cast, each with its descriptor.
pub(crate) async fn applying_cast(
    cx: &mut CatalogEditor<'_>,
    cast: TableId,
) -> SqlResult<Vec<(Descriptor, Site)>> {
    bound_so_that(cx, &|bound| bound.casts.contains(&cast)).await
}

/// Binds all definitions again, and returns those that `is_wanted` accepts.
pub(crate) async fn bound_so_that(
    cx: &mut CatalogEditor<'_>,
    is_wanted: &(dyn Fn(&BoundDefinition) -> bool + Sync),
) -> SqlResult<Vec<(Descriptor, Site)>> {
    Catalog::of(cx).search_dependents().await?;
    let all: Vec<Descriptor> = cx.open.catalog.known().cloned().collect();
    bound_among(cx, &all, is_wanted).await
}

/// Like [`bound_so_that`], for the definitions of `users`.
pub(crate) async fn bound_among(
    cx: &mut CatalogEditor<'_>,
    users: &[Descriptor],
    is_wanted: &(dyn Fn(&BoundDefinition) -> bool + Sync),
) -> SqlResult<Vec<(Descriptor, Site)>> {
    let mut found = Vec::new();
    let reading = ConstantMode::Stored(None);
    for user in users {
        for (site, text) in user.definitions() {
            let bind = |env: &bind::Environment<'_>| {
                bind_at(user, site, text, &reading, env).map_err(unplaced)
            };
            match cx.bind_with(&[], bind).await {
                Ok(bound) if is_wanted(&bound) => found.push((user.clone(), site)),
                Err(error) if !is_permanent(&error) => return Err(error),
                _ => {}
            }
        }
    }
    Ok(found)
}

/// The result of binding a descriptor's definitions again.
struct Rebound {
    table: Descriptor,
    /// True if a definition changed.
    differs: bool,
}

async fn rebind(
    cx: &mut CatalogEditor<'_>,
    old: &Descriptor,
    new_type: Option<UserType>,
) -> SqlResult<Rebound> {
    let mut new = Rebound { table: old.clone(), differs: false };
    let reading = ConstantMode::Stored(new_type);
    for (site, text) in old.definitions() {
        let bind =
            |env: &bind::Environment<'_>| bind_at(old, site, text, &reading, env).map_err(unplaced);
        let bound = match cx.bind_with(&[], bind).await {
            Err(error) if is_permanent(&error) => {
                tracing::warn!(%error, object = old.id.0, ?site, "definition cannot be bound and stays as written");
                continue;
            }
            bound => bound?,
        };
        new.differs |= bound.text != text;
        set_bound(&mut new.table, site, bound)?;
    }
    Ok(new)
}

/// Writes the definitions of `new` to the current version of its descriptor.
pub(crate) async fn store(cx: &mut CatalogEditor<'_>, new: &Descriptor) -> SqlResult<()> {
    let level = cx.open.catalog.change_level();
    if new.is_type() {
        // DDL that copies the domain counts as a writer of it, and must wait.
        cx.open.catalog.set_change_level(level.min(Level::Writes));
    }
    let old = cx.follow_object_change(new.id).await?;
    cx.open.catalog.set_change_level(level);
    let sites = |it: &Descriptor| -> Vec<Site> { it.definitions().iter().map(|it| it.0).collect() };
    if sites(&old) != sites(new) {
        // The descriptor was only browsed, and has changed since.
        return Err(concurrent_change());
    }
    let mut table = old.clone();
    table.format = old.format.max(new.format);
    if let (Some(view), Some(own)) = (new.view(), table.relation_mut()) {
        *own = own.clone().with_view(view.clone());
    }
    for (site, text) in new.definitions() {
        table.set_definition(site, text.to_owned())?;
    }
    let domain = table.user_type().filter(|_| table.definitions() != old.definitions());
    Catalog::of(cx).update(&old, table)?;
    match domain {
        // Columns hold copies of their domain.
        Some(domain) => type_users::put_users_of_type(cx, domain).await,
        None => Ok(()),
    }
}

/// Binds the `regclass` constants with which a new table names itself.
pub(crate) async fn bind_self_references(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<()> {
    let old = cx.follow_object_change(id).await?;
    let may_refer = |text: &str| text.contains("reg") && mentions(text, &old.name);
    if !old.definitions().iter().any(|(_, text)| may_refer(text)) {
        return Ok(());
    }
    let new = rebind(cx, &old, None).await?;
    store(cx, &new.table).await
}

/// True if a text may contain a name or label. Quoting may have doubled or escaped other characters
/// than letters and digits.
fn mentions(text: &str, name: &str) -> bool {
    let text = text.to_lowercase();
    name.to_lowercase().split(|c: char| !c.is_alphanumeric()).all(|part| text.contains(part))
}

async fn mentioning(catalog: &mut Catalog<'_>, name: &str) -> SqlResult<Vec<Descriptor>> {
    catalog.search_dependents().await?;
    let has =
        |table: &&Descriptor| table.definitions().iter().any(|(_, text)| mentions(text, name));
    Ok(catalog.store.known().filter(has).cloned().collect())
}

/// Converts constants and field names to the next version of a type, before that is stored. Only
/// descriptors with a definition that contains `word` can be affected. Returns whether any was.
pub(crate) async fn convert_to(
    cx: &mut CatalogEditor<'_>,
    new: UserType,
    word: &str,
) -> SqlResult<bool> {
    let users = mentioning(&mut Catalog::of(cx), word).await?;
    convert(cx, &users, new).await
}

/// Returns the descriptors that [`convert_to`] would change for the next version of a type, and
/// whether all their users can keep the older version meanwhile.
pub(crate) async fn spelling(
    cx: &mut CatalogEditor<'_>,
    new: UserType,
    word: &str,
) -> SqlResult<(Vec<TableId>, bool)> {
    let mut found = Vec::new();
    let mut admits_users = true;
    for user in mentioning(&mut Catalog::of(cx), word).await? {
        let converted = rebind(cx, &user, Some(new)).await?;
        if converted.differs {
            found.push(user.id);
            admits_users &= differs_in_constants(&user, &converted.table);
        }
    }
    Ok((found, admits_users))
}

/// Returns whether a descriptor differs only in string constants, so that a statement notices if it
/// combines the old one with the new type (ONE-VERSION-1).
fn differs_in_constants(old: &Descriptor, new: &Descriptor) -> bool {
    // A job binds the definitions of a table in its own transactions.
    let has_job =
        old.relation().is_some_and(|it| !it.building.is_empty() || it.layout.transition.is_some());
    let mut pairs = old.definitions().into_iter().zip(new.definitions());
    !has_job
        && pairs.all(|((_, before), (_, after))| agree_outside_strings(before, after))
        && Level::Privileges.permits(old, new)
}

async fn convert(
    cx: &mut CatalogEditor<'_>,
    users: &[Descriptor],
    new: UserType,
) -> SqlResult<bool> {
    // Bind all before storing any: a converted domain or view does not bind with the old type.
    let mut converted = Vec::new();
    for table in users {
        converted.push(rebind(cx, table, Some(new)).await?);
    }
    for new in converted.iter().filter(|new| new.differs) {
        store(cx, &new.table).await?;
    }
    Ok(converted.iter().any(|new| new.differs))
}

/// Converts the definitions that use a table's row type, before `action` changes its columns.
pub(crate) async fn convert_rows(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    action: &AlterAction,
) -> SqlResult<()> {
    use AlterAction::{AddColumn, DropColumn, RenameColumn};
    if !matches!(action, AddColumn { .. } | DropColumn { .. } | RenameColumn { .. }) {
        return Ok(());
    }
    let SqlType::Composite(old) = system::type_of_rows(table)? else { return Ok(()) };
    let old = old.cloned();
    let mut fields = old.fields.to_vec();
    let at = |name: &str| old.fields.iter().position(|field| field.name == name);
    let (changed, name) = match action {
        AddColumn { column, .. } if at(&column.name).is_none() => {
            // Only the name and position of the new field matter.
            fields.push(Field { name: "".into(), ty: SqlType::Text });
            (Some(fields.len() - 1), column.name.as_str())
        }
        DropColumn { name, .. } => (at(name), ""),
        RenameColumn { from, to } => (at(from), to.as_str()),
        _ => return Ok(()),
    };
    let Some(changed) = changed else { return Ok(()) };
    fields[changed].name = name.to_owned().into();
    let mut users = users_of_rows(&mut Catalog::of(cx), table).await?;
    // `bodies::follow_rename` rewrites the bodies of functions.
    let is_rename = matches!(action, RenameColumn { .. });
    users.retain(|user| !is_rename || user.routines().is_empty());
    if users.is_empty() {
        return Ok(());
    }
    let new = CompositeType { fields: fields.into(), ..old }.kept()?;
    convert(cx, &users, UserType::Composite(new)).await.map(drop)
}

/// Returns the other descriptors whose definitions may hold a value of a table's row type.
pub(crate) async fn users_of_rows(
    catalog: &mut Catalog<'_>,
    table: &Table,
) -> SqlResult<Vec<Descriptor>> {
    let oid = system::row_type(table);
    let mut pending = vec![Descriptor::from(table)];
    let mut users = BTreeMap::new();
    while let Some(source) = pending.pop() {
        let mut found = Vec::new();
        if source.routines().is_empty() {
            for id in links::views(catalog.txn, source.place()).await? {
                found.extend(catalog.descriptor_by_id(id).await?);
            }
            if let Some(source) = source.relation() {
                found.extend(users_through_types(catalog, source).await?);
            }
        } else {
            // Calls have no links.
            found = mentioning(catalog, &ObjectRef::to(source.id).qualifier()).await?;
        }
        for user in found.into_iter().filter(|user| user.id != table.id) {
            let columns = user.columns().iter().map(|column| column.ty);
            let columns = columns.chain(user.user_type().map(UserType::ty));
            let mut types =
                user.routines().iter().flat_map(RoutineDescriptor::types).chain(columns);
            if types.any(|ty| ty.holds(oid)) && !users.contains_key(&user.id) {
                pending.push(user.clone());
            }
            users.insert(user.id, user.clone());
        }
    }
    Ok(users.into_values().collect())
}

/// Returns all descriptors that hold a table's row type, if a type that follows the table does.
async fn users_through_types(
    catalog: &mut Catalog<'_>,
    table: &Table,
) -> SqlResult<Vec<Descriptor>> {
    let types = type_users::types_over(catalog, table).await?;
    if types.is_empty() {
        return Ok(Vec::new());
    }
    let rows = system::type_of_rows(table)?;
    match UserType::of(rows) {
        Some(ty) if !type_users::is_any_behind(&types, rows) => {
            let users = type_users::users_of_type(catalog, ty).await?;
            Ok(users.into_iter().map(|(user, _)| user).collect())
        }
        _ => Ok(Vec::new()),
    }
}

/// Updates references to a renamed object, so that equal expressions keep equal texts. Views and
/// bodies keep the old label, because it may name a column of a subquery.
pub(crate) async fn follow_rename(
    cx: &mut CatalogEditor<'_>,
    from: ObjectRef,
    to: ObjectRef,
    name: &str,
) -> SqlResult<()> {
    for old in mentioning(&mut Catalog::of(cx), &from.qualifier()).await? {
        let mut table = old.clone();
        for (site, text) in old.definitions() {
            let new = map_references(text, |object, label| {
                (object == from).then(|| match site {
                    Site::View | Site::Body(_) | Site::Policy(..) => {
                        format!("{}.{label}", to.qualifier())
                    }
                    _ => to.labelled(name),
                })
            });
            table.set_definition(site, new.into_owned())?;
        }
        if table.definitions() != old.definitions() {
            store(cx, &table).await?;
        }
    }
    Ok(())
}

/// Stores the next version of a type and updates everything that uses it.
pub(crate) async fn put_type(
    cx: &mut CatalogEditor<'_>,
    old: &Descriptor,
    ty: UserType,
) -> SqlResult<()> {
    let mut table = old.with_definition(ObjectDefinition::Type(ty));
    table.schema = ty.schema();
    table.name = ty.name();
    Catalog::of(cx).update(old, table)?;
    type_users::put_users_of_type(cx, ty).await?;
    if ty.name() != old.name {
        let object = ObjectRef::to(old.id);
        follow_rename(cx, object, object, &ty.name()).await?;
    }
    Ok(())
}
