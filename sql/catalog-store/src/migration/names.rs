//! The users' objects that have the names of newer built-in ones.
//!
//! Up to release 0.3.0, such an object could hide the built-in one from anywhere on the search path.
//! Bound SQL names it by its ID. Text that is not bound would now mean another object.

use std::collections::BTreeSet;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::function::{Registry, newer};
use sql_values::types::SqlType;

use crate::codec::earlier::Words;

const PUBLIC: &str = "public";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Function,
    Type,
    Collation,
}

/// The names of a database that need care.
pub struct Names {
    built_ins: &'static Registry,
    /// The objects with the names of newer built-in ones: kind, name and schema.
    rivals: BTreeSet<(Kind, String, String)>,
    /// The names of the functions in `public`.
    in_public: BTreeSet<String>,
}

impl Names {
    pub(super) fn of(all: &[Descriptor], built_ins: &'static Registry) -> Self {
        let mut rivals = BTreeSet::new();
        let mut in_public = BTreeSet::new();
        for object in all {
            let name = object.name.split('\0').next().unwrap_or_default();
            let (kind, is_rival) = if object.is_routine_group() {
                in_public.extend((object.schema == PUBLIC).then(|| name.to_owned()));
                let core = built_ins.functions(name);
                let is_newer = core.iter().any(|it| newer::is_qualified(it, core))
                    || sql_parse::sql_json::is_function(name);
                (Kind::Function, is_newer || !built_ins.extension_functions(name).is_empty())
            } else if object.collation().is_some() {
                (Kind::Collation, ["pg_c_utf8", "unicode"].contains(&name))
            } else {
                let has_type = object.is_type() || object.is_relation();
                let built_in = SqlType::from_any_name(name).filter(|_| has_type);
                (Kind::Type, built_in.is_some_and(SqlType::yields_to_users))
            };
            rivals.extend(is_rival.then(|| (kind, name.to_owned(), object.schema.clone())));
        }
        Names { built_ins, rivals, in_public }
    }

    /// Returns the name at a position and the schemas of its rivals, if it is unqualified and has any.
    fn rivals_at(&self, words: &Words<'_>, at: usize) -> Option<(String, Vec<&str>)> {
        let is_cast =
            words.has(at, -1, &["as"]) && [")", "["].iter().any(|it| words.has(at, 1, &[it]));
        let kind = if words.has(at, -1, &["."]) || words.has(at, 1, &["."]) {
            return None;
        } else if words.has(at, -1, &["collate"]) {
            Kind::Collation
        } else if is_cast || words.has(at, -2, &[":", ":"]) {
            Kind::Type
        } else if words.has(at, 1, &["("]) {
            Kind::Function
        } else {
            return None;
        };
        let name = words.name(at)?;
        let from = self.rivals.range((kind, name.clone(), String::new())..);
        let found = from.take_while(|it| it.0 == kind && it.1 == name);
        let schemas = Vec::from_iter(found.map(|it| it.2.as_str()));
        (!schemas.is_empty()).then_some((name, schemas))
    }

    fn is_only_built_in(&self, name: &str) -> bool {
        !self.in_public.contains(name) && !self.built_ins.functions(name).is_empty()
    }

    /// Returns the texts to try for an unbound definition of an object in `schema`, the best first. Its
    /// author had none of the newer built-in objects, but may have called an older overload.
    pub fn readings(&self, schema: &str, text: &str) -> Vec<String> {
        let mut readings = Vec::new();
        for qualifies in [true, false] {
            let mut words = Words::of(text);
            words.drop_public(|name| self.is_only_built_in(name));
            for at in words.positions().filter(|_| qualifies) {
                let Some((_, schemas)) = self.rivals_at(&words, at) else { continue };
                if let Some(found) = [PUBLIC, schema].into_iter().find(|it| schemas.contains(it)) {
                    words.qualify(at, found);
                }
            }
            readings.push(words.changed().unwrap_or_else(|| text.to_owned()));
        }
        readings.dedup();
        readings
    }

    /// Describes the bodies of a group that are bound at each call, and may now mean something else.
    pub(super) fn changed_bodies(&self, group: &Descriptor) -> Vec<String> {
        let unbound = group.routines().iter().filter(|routine| !routine.is_bound);
        unbound.flat_map(|routine| self.changes_in(routine)).collect()
    }

    fn changes_in(&self, routine: &RoutineDescriptor) -> Vec<String> {
        let words = Words::of(&routine.text);
        let found = words.positions().filter_map(|at| self.rivals_at(&words, at));
        let describe = |(name, schemas): (String, Vec<&str>)| {
            format!(
                "its body names {name:?}, which is both built in and in schema {:?}. Only the \
                 search path now decides between them: qualify the name",
                schemas[0]
            )
        };
        let mut changes = Vec::from_iter(BTreeSet::from_iter(found).into_iter().map(describe));
        let mut calls = Words::of(&routine.text);
        calls.drop_public(|name| self.is_only_built_in(name));
        if calls.changed().is_some() {
            changes
                .push("its body calls a built-in function in \"public\": remove the schema".into());
        }
        let mut syntax = Words::of(&routine.text);
        syntax.renew_syntax();
        if syntax.changed().is_some() {
            changes.push(
                "its body has syntax that PostgreSQL lacks, such as count(): replace it".into(),
            );
        }
        changes
    }
}
