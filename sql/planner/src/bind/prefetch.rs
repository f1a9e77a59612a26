//! Requests all relations of a statement at once.
//!
//! Binding stops at the first descriptor that is not loaded. The catalog records the request, and
//! the session loads it and binds again. One round per table would be quadratic.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use sql_catalog::CatalogView;
use sql_parse::{Query, walk};

/// Statements that fail with fewer tables than this are simply bound again.
pub(super) const MIN_TABLES: usize = 4;

/// Asks the catalog for every relation that the query names, directly or through loaded views.
pub(super) fn request_relations(query: &Query, catalog: &dyn CatalogView) {
    let mut pending = Vec::new();
    let _: ControlFlow<()> = walk::relations(&*query.ast, |name| {
        pending.push(catalog.table(name.schema.as_deref(), &name.name));
        ControlFlow::Continue(())
    });
    let mut seen = BTreeSet::new();
    while let Some(found) = pending.pop() {
        if let Ok(Some(table)) = found
            && table.is_view()
            && seen.insert(table.id)
        {
            let used = table.view().into_iter().flat_map(|view| &view.names);
            pending.extend(used.map(|used| catalog.table_by_id(used.table)));
        }
    }
}
