//! Golden files of plans.

use std::sync::LazyLock;

use sql_catalog::CatalogView;
use sql_plan::Node;
use sql_planner::bind::Environment;
use sql_testing::TestCatalog;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

/// Plans a statement and returns its columns, parameters and EXPLAIN lines.
pub(crate) fn outcome(text: &str, raw: bool) -> SqlResult<Vec<String>> {
    static CATALOG: LazyLock<TestCatalog> = LazyLock::new(TestCatalog::new);
    let catalog = &*CATALOG;
    let functions = sql_functions::registry();
    let environment =
        Environment { catalog, functions, parameters: &[], arguments: None, keeps_calls: false };
    let mut lines = Vec::new();
    for parsed in sql_parse::parse(text)? {
        let sql_parse::Statement::Query(query) = &parsed.statement else {
            lines.push(format!("{:?}", parsed.statement));
            continue;
        };
        let plan = if raw {
            sql_planner::bind::bind(query, &environment)?
        } else {
            sql_planner::plan(query, &environment)?
        };
        let name = |ty: &SqlType| ty.name();
        let columns: Vec<String> =
            plan.columns.iter().map(|c| format!("{} {}", c.name, name(&c.ty))).collect();
        if !columns.is_empty() {
            lines.push(format!("columns: {}", columns.join(", ")));
        }
        if !plan.parameters.is_empty() {
            let parameters: Vec<String> = plan.parameters.iter().map(name).collect();
            lines.push(format!("parameters: {}", parameters.join(", ")));
        }
        let types = plan.root.types();
        let outputs: Vec<SqlType> = plan.columns.iter().map(|c| c.ty).collect();
        assert_eq!(types, outputs, "plan types differ from the result columns of {text}");
        let is_analyzed = |node: &Node| matches!(node, Node::Scan(scan) if catalog.statistics(&scan.table).is_some());
        if plan.root.contains(&is_analyzed) {
            let estimate =
                sql_planner::estimates(&plan, &[], catalog, functions).of(&plan.root).unwrap();
            lines.push(format!("rows: {}", estimate.rows));
        }
        lines.extend(sql_plan::explain::explain(&plan, functions));
    }
    Ok(lines)
}

fn described(text: &str, raw: bool) -> String {
    match outcome(text, raw) {
        Ok(lines) => lines.join("\n"),
        Err(error) => {
            let place = error.position.map_or_else(String::new, |place| format!(" at {place}"));
            let mut text = format!("error {}{place}: {}", error.state.as_str(), error.message);
            for (what, more) in [("detail", error.detail), ("hint", error.hint)] {
                if let Some(more) = more {
                    text.push_str(&format!("\n{what}: {more}"));
                }
            }
            text
        }
    }
}

/// Each block is a statement, `----` and the expected output, ended by a blank line.
/// MERIDIAN_GOLDEN=write regenerates the files. `bind_…` files hold unoptimized plans.
#[test]
fn golden_plans() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../testdata/plan");
    let write = std::env::var("MERIDIAN_GOLDEN").is_ok_and(|value| value == "write");
    let files = ["bind_errors", "bind_select", "bind_write", "optimize", "costs"];
    let mut failures = Vec::new();
    for name in files {
        let path = format!("{folder}/{name}.txt");
        let text = std::fs::read_to_string(&path).unwrap();
        let raw = name.starts_with("bind_");
        let mut fresh = String::new();
        for block in text.split("\n\n").filter(|block| !block.trim().is_empty()) {
            let block = block.trim_matches('\n');
            let statement = block.split("\n----").next().unwrap_or(block);
            if statement.lines().all(|line| line.starts_with('#')) {
                fresh.push_str(&format!("{statement}\n\n"));
                continue;
            }
            let now = described(statement, raw);
            let block_now = format!("{statement}\n----\n{now}");
            if block_now != block {
                failures.push(format!("{}:\n{block}\nbecame\n{block_now}", path));
            }
            fresh.push_str(&format!("{block_now}\n\n"));
        }
        if write {
            write_file(&path, fresh.trim_end());
        }
    }
    assert!(write || failures.is_empty(), "{}", failures.join("\n\n"));
}

#[expect(clippy::disallowed_methods, reason = "the test regenerates golden files on request")]
fn write_file(path: &str, text: &str) {
    std::fs::write(path, format!("{text}\n")).unwrap();
}
