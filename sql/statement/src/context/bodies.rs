//! Guesses the objects that a plan's triggers and functions will use, for `warm_up`.
//!
//! A body is bound only when it runs, so this looks up each of its words. A wrong guess costs a needless
//! lease, and a missed object is fetched by the statement that names it.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::routine::group_name;
use sql_catalog::descriptor::sequence::relations_in;
use sql_catalog::function::Body;
use sql_plan::{Expr, Node, Plan, node};
use sql_schema::store::{Missing, Preview};
use sql_values::error::SqlResult;

/// Each level leads from a table to its triggers' functions, or from a body to what it names.
const MAX_LEVELS: usize = 6;
/// The most names that one level looks up, and the most objects that it follows.
const MAX_NAMES: usize = 1_000;
const MAX_OBJECTS: usize = 16;
/// The rest of a longer body is ignored.
const MAX_WORDS: usize = 10_000;
/// Two quoted names and a period.
const MAX_WORD_BYTES: usize = 2 * 65 + 1;

/// What bodies lead to.
#[derive(Default)]
pub(super) struct Guessed {
    /// The objects that the preview did not know before.
    pub(super) objects: Vec<TableId>,
    /// The sequences in the defaults of the tables into which bodies insert.
    pub(super) sequences: Vec<TableId>,
}

/// True if the plan calls a user's function, or writes to a table with triggers.
pub(super) fn are_run_by(plan: &Plan) -> bool {
    let runs_code = |node: &Node| {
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
    plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&runs_code))
}

/// Loads what the triggers and functions among `roots` lead to. `path` is the search path.
pub(super) async fn guess(
    preview: &mut Preview,
    roots: &[TableId],
    path: &[String],
) -> SqlResult<Guessed> {
    let wanted: BTreeSet<Missing> = roots.iter().copied().map(Missing::Id).collect();
    preview.load(wanted).await?;
    let mut seen: BTreeSet<TableId> = preview.catalog.known().map(|it| it.id).collect();
    let (mut next, mut inserted, mut guessed) =
        (roots.to_vec(), BTreeSet::new(), Guessed::default());
    for _ in 0..MAX_LEVELS {
        let mut wanted = BTreeSet::new();
        for object in next.iter().filter_map(|id| preview.catalog.known_by_id(*id)) {
            let triggers = object.relation().into_iter().flat_map(|table| table.triggers.iter());
            wanted.extend(triggers.map(|trigger| Missing::Id(TableId(trigger.function.group))));
            for routine in object.routines() {
                add_names(&routine.text, path, &mut wanted, &mut inserted);
            }
        }
        if wanted.is_empty() {
            break;
        }
        preview.load(wanted).await?;
        let new = preview.catalog.known().map(|it| it.id).filter(|id| seen.insert(*id));
        next = new.take(MAX_OBJECTS).collect();
        guessed.objects.extend(&next);
    }
    let tables = preview.catalog.known().filter_map(|it| it.relation());
    let columns = tables.filter(|it| inserted.contains(&it.name)).flat_map(|it| it.columns.iter());
    let drawn = columns.filter_map(|column| column.default.as_deref()).flat_map(relations_in);
    guessed.sequences = drawn.take(MAX_OBJECTS).map(TableId).collect();
    Ok(guessed)
}

/// Adds every name that a word of `body` could be, and to `inserted` the words that follow INTO.
fn add_names(
    body: &str,
    path: &[String],
    wanted: &mut BTreeSet<Missing>,
    inserted: &mut BTreeSet<String>,
) {
    let fold = |part: &str| match part.strip_prefix('"') {
        Some(quoted) => quoted.trim_end_matches('"').to_owned(),
        None => part.to_ascii_lowercase(),
    };
    let words = body.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '.' | '"'));
    let mut follows_into = false;
    for word in words.filter(|word| (1..=MAX_WORD_BYTES).contains(&word.len())).take(MAX_WORDS) {
        let (schemas, name) = match word.split_once('.') {
            Some(("", _)) => continue,
            Some((schema, name)) => (vec![fold(schema)], fold(name)),
            None => (path.to_vec(), fold(word)),
        };
        for schema in schemas {
            if wanted.len() >= MAX_NAMES {
                return;
            }
            wanted.insert(Missing::Name((schema.clone(), group_name(&name))));
            wanted.insert(Missing::Name((schema, name.clone())));
        }
        if std::mem::replace(&mut follows_into, word.eq_ignore_ascii_case("into")) {
            inserted.insert(name);
        }
    }
}
