//! Guesses the objects that a plan's triggers and functions will use, for `warm_up`.
//!
//! A body is bound only when it runs, so this looks up each of its words. A wrong guess costs a needless
//! lease, and a missed object is fetched by the statement that names it.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::routine::group_name;
use sql_catalog::descriptor::sequence::relations_in;
use sql_catalog::function::Body;
use sql_catalog_store::snapshot::{Key, Snapshot};
use sql_plan::{Expr, Node, Plan, node};

/// Each level leads from a table to its triggers' functions, or from a body to what it names.
const MAX_LEVELS: usize = 6;
/// The most objects that one level follows.
const MAX_OBJECTS: usize = 16;
/// The rest of a longer body is ignored.
const MAX_WORDS: usize = 2_000;

/// What bodies lead to.
#[derive(Default)]
pub(in crate::context) struct Called {
    /// The objects that they may use.
    pub(in crate::context) objects: Vec<TableId>,
    /// The sequences in the defaults of the tables into which bodies insert.
    pub(in crate::context) sequences: Vec<TableId>,
}

/// True if the plan calls a user's function, or writes to a table with triggers.
pub(in crate::context) fn runs_code(plan: &Plan) -> bool {
    let calls = |node: &Node| {
        let mut found = match node {
            Node::Insert(node::Insert { table, .. })
            | Node::Update(node::Update { table, .. })
            | Node::Delete(node::Delete { table, .. })
            | Node::Merge(node::Merge { table, .. }) => !table.triggers.is_empty(),
            _ => false,
        };
        let mut is_call = |part: &Expr| match part {
            Expr::Call { function, .. } => matches!(function.body, Body::UserFunction(_)),
            _ => false,
        };
        node.exprs(&mut |expr| found = found || expr.any(&mut is_call));
        found
    };
    plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&calls))
}

/// Follows the triggers and functions among `roots`. `path` is the search path.
pub(super) fn guess(snapshot: &Snapshot, roots: &[TableId], path: &[String]) -> Called {
    let mut seen: BTreeSet<TableId> = roots.iter().copied().collect();
    let mut next = roots.to_vec();
    let mut called = Called::default();
    for _ in 0..MAX_LEVELS {
        let mut found = Vec::new();
        for object in next.iter().filter_map(|id| snapshot.get(*id)) {
            let triggers = object.relation().into_iter().flat_map(|table| table.triggers.iter());
            found.extend(triggers.map(|trigger| TableId(trigger.function.group)));
            for routine in object.routines() {
                add_named(snapshot, &routine.text, path, &mut found, &mut called.sequences);
            }
        }
        next = found.into_iter().filter(|id| seen.insert(*id)).take(MAX_OBJECTS).collect();
        called.objects.extend(&next);
    }
    called.sequences.sort_unstable();
    called.sequences.dedup();
    called.sequences.truncate(MAX_OBJECTS);
    called
}

/// Adds the objects that the words of `body` could name, and the sequences of the tables that
/// follow INTO.
fn add_named(
    snapshot: &Snapshot,
    body: &str,
    path: &[String],
    objects: &mut Vec<TableId>,
    sequences: &mut Vec<TableId>,
) {
    let fold = |part: &str| match part.strip_prefix('"') {
        Some(quoted) => quoted.trim_end_matches('"').to_owned(),
        None => part.to_ascii_lowercase(),
    };
    let words = body.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '.' | '"'));
    let mut follows_into = false;
    for word in words.filter(|word| !word.is_empty()).take(MAX_WORDS) {
        let is_target = std::mem::replace(&mut follows_into, word.eq_ignore_ascii_case("into"));
        let (schemas, name) = match word.split_once('.') {
            Some((schema, name)) => (vec![fold(schema)], fold(name)),
            None => (path.to_vec(), fold(word)),
        };
        for schema in &schemas {
            let mut named = snapshot.find(Key::Name(schema, &group_name(&name)));
            named.extend(snapshot.find(Key::Name(schema, &name)));
            objects.extend(named.iter().map(|object| object.id));
            let columns = named.iter().filter(|_| is_target).flat_map(|table| table.columns());
            let defaults = columns.filter_map(|column| column.default.as_deref());
            sequences.extend(defaults.flat_map(relations_in).map(TableId));
        }
    }
}
