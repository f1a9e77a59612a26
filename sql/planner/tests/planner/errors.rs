//! Hints for misspelled names, and the optimizer's check of its own work.

use sql_plan::{Expr, Node, node};
use sql_planner::{check_slots, prune_columns};
use sql_values::types::SqlType;

use crate::golden::outcome;

#[test]
fn hint_names_the_column_with_the_least_edit_distance() {
    for (written, columns, suggested) in [
        ("uunique1", "unique1, unique2", Some("unique1")),
        ("v.uunique1", "unique2, unique1", Some("unique1")),
        ("kitten", "sitting, x", Some("sitting")),
        ("kitten", "sitting, sittin", Some("sittin")),
        ("kitten", "sittings, x", None),
        ("a", "abcde, xyz", None),
    ] {
        let text = format!("select {written} from (values (1, 2)) v({columns})");
        let hint =
            suggested.map(|it| format!("Perhaps you meant to reference the column \"v.{it}\"."));
        assert_eq!(outcome(&text, true).unwrap_err().hint.as_deref(), hint.as_deref(), "{text}");
    }
}

#[test]
fn pruning_reports_a_slot_that_the_input_lacks() {
    for (slot, is_valid) in [(0, true), (1, false)] {
        let input = Node::Values(node::Values { rows: Vec::new(), types: vec![SqlType::Bool] });
        let predicate = Expr::Slot(slot, SqlType::Bool);
        let plan = Node::Filter(node::Filter { input: Box::new(input), predicate });
        assert_eq!(check_slots(&mut prune_columns(plan, &|_| true)).is_ok(), is_valid);
    }
}
