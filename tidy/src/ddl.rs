//! Lists the functions of `sql/ddl` that may use the statement context. All others have only an
//! editor (`sql_statement::context::editor`).

use std::collections::BTreeSet;

use crate::source::{Source, sources};

/// They compute or rewrite the values of existing rows.
const BACKFILLS: &[&str] = &[
    "computed::rows_of",
    "computed::computed",
    "index_values::amend_all",
    "ingestion::rewrite",
    "rows::move_rows",
    "table::alter_table::fill_column",
    "table::alter_table::constant_default",
    "table::propagate::propagate_foreign_keys",
];

/// They check existing rows against a definition.
const VALIDATIONS: &[&str] = &[
    "jobs::backfill::check_next_keys",
    "jobs::backfill::all_satisfy",
    "jobs::backfill::validate_at_once",
    "jobs::backfill::validate_batch",
    "objects::domain::check_values",
    "rows::check_constraint",
    "rows::check_rows",
    "rows::check_no_nulls",
    "table::foreign_key::check_foreign_key",
    "table::key::global_key::check_part",
    "table::partition::enter_partition",
    "table::partition::check_rows_fit",
    "table::propagate::check_not_referred",
    "table::reindex::changed_values",
];

/// They run what a statement contains or implies: a query, an expression, a block, its triggers,
/// ANALYZE, or the deletion of expired rows.
const QUERIES: &[&str] = &[
    "do_block::run",
    "jobs::expire::expire_batch",
    "jobs::expire::delete",
    "objects::publication::members::schemas",
    "objects::view::fill",
    "objects::view::make_rows",
    "table::drop::truncate",
    "table::index_marks::vacuum_full",
    "table::partition::bound_value",
    "table::split_at::run",
    "table::ttl::apply",
];

/// Returns the function around each use of the context. A use outside any function has no name.
fn users(file: &Source) -> Vec<&str> {
    let (mut found, mut function) = (Vec::new(), "");
    for line in file.code.lines().filter(|line| !line.starts_with("use ") || line.contains(" as "))
    {
        if let Some((_, rest)) = line.split_once("fn ") {
            function = rest.split(['(', '<']).next().unwrap_or_default();
        } else if line == "}" {
            function = "";
        }
        if [".statements(", "::statements(", "StatementContext"].iter().any(|it| line.contains(it))
        {
            found.push(function);
        }
    }
    found
}

#[test]
fn only_the_listed_functions_of_ddl_use_the_statement_context() {
    let mut found = BTreeSet::new();
    for file in sources() {
        let Some(path) = file.path.strip_prefix("sql/ddl/src/") else { continue };
        let module = path.trim_end_matches(".rs").replace('/', "::");
        found.extend(users(file).iter().map(|function| format!("{module}::{function}")));
    }
    let listed = [BACKFILLS, VALIDATIONS, QUERIES].concat();
    let listed: BTreeSet<String> = listed.into_iter().map(String::from).collect();
    let (new, gone): (Vec<_>, Vec<_>) =
        (found.difference(&listed).collect(), listed.difference(&found).collect());
    assert!(new.is_empty() && gone.is_empty(), "not listed: {new:?}; listed in vain: {gone:?}");
}

#[test]
fn a_wrapper_counts_as_a_use() {
    let text =
        "fn a() {\n    cx.statements();\n}\nstruct W<'a>(StatementContext<'a>);\nfn b() {}\n";
    assert_eq!(users(&Source::rust("a.rs", text)), ["a", ""]);
}
