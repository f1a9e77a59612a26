//! Checks that the existing functions which restored tables will call compute what the source's did.
//!
//! Index entries, generated columns and the choice of partitions are restored as they were. Another
//! function of the same name would look for other entries, and miss duplicates.

use std::collections::BTreeSet;

use sql_catalog::descriptor::definition::{map_oid_constants, map_references};
use sql_catalog::descriptor::family::KeySource;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::text_search::{SearchObject, search_objects_in};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::ParamType;
use sql_statement::context::roles::authority::{name_in_errors, noun};
use sql_values::error::SqlResult;

use crate::errors::refused;
use crate::selection::Descriptors;

/// A text search object, or a routine with the descriptor of its group.
type Code = (TableId, Option<u32>);

/// Returns the code that bound SQL refers to.
fn referenced(text: &str) -> Vec<Code> {
    let mut found =
        Vec::from_iter(search_objects_in(text).into_iter().map(|id| (TableId(id), None)));
    map_references(text, |object, _| {
        found.extend(object.routine.map(|oid| (object.descriptor, Some(oid))));
        None
    });
    found
}

/// Returns the code that a quoted body may use, which is all that has one of its words as a name.
fn named(all: &Descriptors, body: &str) -> Vec<Code> {
    let body = body.to_lowercase();
    let mut found = Vec::new();
    let is_letter = |sign: char| sign.is_alphanumeric() || sign == '_';
    for object in all.values().filter(|it| it.is_routine_group() || it.search_object().is_some()) {
        let name = name_in_errors(object).to_lowercase();
        let is_whole = |at: usize| {
            !body[..at].ends_with(is_letter) && !body[at + name.len()..].starts_with(is_letter)
        };
        if body.match_indices(&name).any(|(at, _)| object.is_operator_group() || is_whole(at)) {
            found.extend(object.routines().iter().map(|it| (object.id, Some(it.oid))));
            found.extend(object.search_object().map(|_| (object.id, None)));
        }
    }
    found
}

fn dependencies(all: &Descriptors, object: &Descriptor, routine: Option<u32>) -> Vec<Code> {
    let Some(routine) = routine.and_then(|oid| object.routine(oid)) else {
        let parts = object.search_object().map(|(_, it)| it.parts()).unwrap_or_default();
        return parts.into_iter().map(|id| (TableId(id), None)).collect();
    };
    let text = &routine.text;
    let mut found = if routine.is_bound { referenced(text) } else { named(all, text) };
    found
        .extend(routine.parameters.iter().flat_map(|it| &it.default).flat_map(|it| referenced(it)));
    found.extend(
        routine.operator.iter().map(|it| (TableId(it.function.group), Some(it.function.oid))),
    );
    found
}

/// Names an object in a way that does not depend on the catalog's OIDs.
fn name_of(all: &Descriptors, oid: u32) -> String {
    all.get(&TableId(oid))
        .map_or_else(|| oid.to_string(), |it| format!("{}.{}", it.schema, it.name))
}

fn without_oids(all: &Descriptors, text: &str) -> String {
    let text = map_references(text, |object, label| match all.get(&object.descriptor) {
        Some(_) => Some(name_of(all, object.descriptor.0)),
        None => Some(label.to_owned()),
    });
    map_oid_constants(&text, |_, oid| Some(name_of(all, oid)))
}

fn signature(routine: &RoutineDescriptor) -> Vec<Option<String>> {
    let name = |ty: ParamType| match ty {
        ParamType::Exact(ty) => Some(ty.name().to_string()),
        _ => None,
    };
    routine.parameters.iter().map(|parameter| name(parameter.ty)).collect()
}

/// Returns all that decides a routine's result.
fn behaviour(all: &Descriptors, routine: &RoutineDescriptor) -> impl PartialEq + use<> {
    let parameters = routine.parameters.iter();
    let parameters =
        parameters.map(|it| (it.name.clone(), it.default.as_ref().map(|it| without_oids(all, it))));
    let body =
        if routine.is_bound { without_oids(all, &routine.text) } else { routine.text.clone() };
    let function = routine.operator.as_ref().map(|it| name_of(all, it.function.group));
    (Vec::from_iter(parameters), body, function, routine.strict, routine.settings.clone())
}

fn is_alike(
    (all, old): (&Descriptors, &Descriptor),
    (existing, new): (&Descriptors, &Descriptor),
    routine: Option<u32>,
) -> bool {
    if let Some(old) = routine.and_then(|oid| old.routine(oid)) {
        // A missing overload is an error in `placement`, or at the call.
        let mut same = new.routines().iter().filter(|new| signature(new) == signature(old));
        return same.all(|new| behaviour(all, old) == behaviour(existing, new));
    }
    match (old.search_object(), new.search_object()) {
        (
            Some((_, SearchObject::Configuration(old))),
            Some((_, SearchObject::Configuration(new))),
        ) => {
            let names = |all: &Descriptors, (token, oids): (&u32, &Vec<u32>)| {
                (*token, Vec::from_iter(oids.iter().map(|oid| name_of(all, *oid))))
            };
            old.iter().map(|it| names(all, it)).eq(new.iter().map(|it| names(existing, it)))
        }
        (old, new) => old == new,
    }
}

/// Returns each expression whose results a table stores, with the part that it belongs to.
fn stored_expressions(table: &TableDescriptor) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for column in &table.columns {
        let part = match table.index_computing(column.id) {
            Some(index) => format!("index \"{}\"", index.name),
            None => format!("column \"{}\"", column.name),
        };
        found.extend(table.generation(column).map(|text| (part, text.into_owned())));
    }
    for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
        if let KeySource::Expression(text) = &part.of {
            found.push(("the partition key".to_owned(), text.clone()));
        }
    }
    found
}

/// Fails if a `chosen` table among `all` has stored the results of code that differs in `existing`.
pub(crate) fn check(
    all: &Descriptors,
    chosen: &BTreeSet<TableId>,
    existing: &Descriptors,
) -> SqlResult<()> {
    let mut seen = BTreeSet::new();
    for table in chosen.iter().filter_map(|id| all.get(id)?.relation()) {
        for (part, text) in stored_expressions(table) {
            let mut unvisited = referenced(&text);
            while let Some(code @ (id, routine)) = unvisited.pop() {
                let Some(old) = all.get(&id).filter(|_| seen.insert(code)) else { continue };
                let new =
                    existing.values().find(|it| (&it.schema, &it.name) == (&old.schema, &old.name));
                if new.is_some_and(|new| !is_alike((all, old), (existing, new), routine)) {
                    let kind = noun(old);
                    let name = name_in_errors(old);
                    return Err(refused(format!(
                        "{part} of table \"{}\" was computed with another definition of {kind} {}.{name}",
                        table.name, old.schema
                    ))
                    .hint("Rename the existing one, or give it the earlier definition for the restore."));
                }
                unvisited.extend(dependencies(all, old, routine));
            }
        }
    }
    Ok(())
}
