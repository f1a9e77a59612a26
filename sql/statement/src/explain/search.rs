//! Describes the index search of a scan.

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::search::{SearchCondition, SearchTest};

use super::expr::{ExprPrinter, Names, combine};

/// Returns the title and text of a search's condition. `names` formats columns of the table.
pub(super) fn condition<'p>(
    exprs: &mut ExprPrinter<'p>,
    table: &TableDescriptor,
    search: &'p SearchCondition,
    names: &dyn Fn(ColumnId) -> Names,
) -> Option<(&'static str, String)> {
    let (index, at, test) = match search {
        SearchCondition::Column(index, at, test) => (table.index(*index)?, *at, &**test),
        SearchCondition::And(parts) | SearchCondition::Or(parts) => {
            let word = if matches!(search, SearchCondition::And(_)) { " AND " } else { " OR " };
            let parts = parts.iter().filter_map(|part| condition(exprs, table, part, names));
            return Some(("Index Cond", combine(parts.map(|(_, text)| text).collect(), word)?));
        }
    };
    let key = names(index.key.get(at)?.0);
    let row = &Names::default();
    let column = key.first()?;
    let text = match test {
        SearchTest::Match(operator, value) => {
            format!("({column} {} {})", operator.symbol(), exprs.expr(value, row))
        }
        SearchTest::MatchAny(operator, array) => {
            format!("({column} {} ANY ({}))", operator.symbol(), exprs.expr(array, row))
        }
        SearchTest::Spans(spans) => exprs.spans(spans, &key)?,
        SearchTest::Nearest { distance, to, .. } => {
            let to = exprs.expr(to, row);
            return Some(("Order By", format!("{}({column}, {to})", distance.name)));
        }
    };
    Some(("Index Cond", text))
}
