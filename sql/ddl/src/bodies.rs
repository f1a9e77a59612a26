//! Keeps bound function bodies (RETURN, BEGIN ATOMIC) current when the objects in them change.

use std::collections::BTreeSet;

use sql_catalog::descriptor::definition::{ObjectRef, map_references};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableId};
use sql_catalog_store::links;
use sql_parse::AlterAction;
use sql_planner::bind::{self, BoundDefinition, ConstantMode, Rename};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::definition::is_permanent;

/// A function with a bound body.
pub(crate) struct Body {
    /// The descriptor that holds the function.
    pub(crate) group: Descriptor,
    pub(crate) routine: RoutineDescriptor,
    /// The columns that the body reads or assigns.
    pub(crate) columns: BTreeSet<(TableId, ColumnId)>,
}

/// Binds a stored body again. Returns `None` if it does not match the catalog.
async fn rebind(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    routine: &RoutineDescriptor,
    rename: Option<Rename<'_>>,
) -> SqlResult<Option<BoundDefinition>> {
    let reading = ConstantMode::Stored(None);
    match cx.bind_with(&[], |env| bind::bind_body(name, routine, &reading, rename, env)).await {
        Err(error) if is_permanent(&error) => Ok(None),
        bound => bound.map(Some),
    }
}

/// Returns the bodies that may use a relation or one of its descendants.
pub(crate) async fn using(cx: &mut CatalogEditor<'_>, relation: TableId) -> SqlResult<Vec<Body>> {
    let mut pending = vec![relation];
    let mut users = BTreeSet::new();
    while let Some(id) = pending.pop() {
        let table = Catalog::of(cx).table_by_id(id).await?;
        let Some(table) = table else { continue };
        pending.extend(table.family.children.iter().map(|child| child.table));
        let linked = links::views(&mut cx.open.txn, table.place()).await?;
        users.extend(linked);
    }
    let mut bodies = Vec::new();
    for id in users {
        let group = Catalog::of(cx).descriptor_by_id(id).await?;
        let Some(group) = group else { continue };
        for routine in group.routines() {
            if routine.is_bound
                && let Some(bound) = rebind(cx, group.routine_name(), routine, None).await?
            {
                let group = group.clone();
                let routine = routine.clone();
                bodies.push(Body { group, routine, columns: bound.columns });
            }
        }
    }
    Ok(bodies)
}

fn rename_in<'a>(relation: &'a Table, actions: &'a [AlterAction]) -> Option<Rename<'a>> {
    actions.iter().find_map(|action| match action {
        AlterAction::Rename(to) => Some(Rename { from: &relation.name, to, is_column: false }),
        AlterAction::RenameColumn { from, to } => Some(Rename { from, to, is_column: true }),
        _ => None,
    })
}

/// Returns the bodies to pass to [`follow_rename`] once the statement has run.
pub(crate) async fn before_rename(
    cx: &mut CatalogEditor<'_>,
    relation: &Table,
    actions: &[AlterAction],
) -> SqlResult<Vec<Body>> {
    if rename_in(relation, actions).is_none() {
        return Ok(Vec::new());
    }
    using(cx, relation.id).await
}

/// Rewrites bodies after a relation or one of its columns was renamed. `relation` is the old
/// descriptor. Fails with 0A000 if a body would no longer use the same columns.
pub(crate) async fn follow_rename(
    cx: &mut CatalogEditor<'_>,
    bodies: Vec<Body>,
    relation: &Table,
    actions: &[AlterAction],
) -> SqlResult<()> {
    let Some(rename) = rename_in(relation, actions) else { return Ok(()) };
    for Body { group, mut routine, columns } in bodies {
        let before = routine.text.clone();
        if !rename.is_column {
            routine.text = map_references(&before, |object, _| {
                (object == ObjectRef::to(relation.id)).then(|| object.labelled(rename.to))
            })
            .into_owned();
        }
        let name = group.routine_name();
        let bound = rebind(cx, name, &routine, Some(rename)).await?;
        let Some(bound) = bound.filter(|bound| bound.columns == columns) else {
            let what = format!("renaming \"{}\" in the body of function {name}", rename.from);
            let hint = "Drop the function, and create it again after the rename.";
            return Err(SqlError::unsupported(what).hint(hint));
        };
        if bound.text != before {
            let old = cx.follow_object_change(group.id).await?;
            let mut new = old.clone();
            let is_it = |own: &&mut RoutineDescriptor| own.oid == routine.oid && own.text == before;
            if let Some(own) = new.routines_mut().iter_mut().find(is_it) {
                own.text = bound.text;
            }
            Catalog::of(cx).update(&old, new)?;
        }
    }
    Ok(())
}

/// Updates the qualifier of the arguments in the body of a function that is about to be renamed.
pub(crate) async fn rename_function(
    cx: &mut CatalogEditor<'_>,
    routine: &mut RoutineDescriptor,
    from: &str,
    to: &str,
) -> SqlResult<()> {
    if routine.is_bound && rebind(cx, from, routine, None).await?.is_some() {
        let rename = Rename { from, to, is_column: false };
        let bound = rebind(cx, to, routine, Some(rename)).await?;
        let refusal = || SqlError::unsupported("a rename that invalidates the function's body");
        routine.text = bound.ok_or_else(refusal)?.text;
    }
    Ok(())
}
