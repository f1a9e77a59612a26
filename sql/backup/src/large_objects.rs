//! Restores large objects. They keep their OIDs, so only their database and their roles change.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::{LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES};
use sql_exec::large_object::{Header, span};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::Txn;

use crate::source::Source;
use crate::spans;
use crate::state::RestorePlan;

/// The catalogs whose spans hold large objects, in key order.
pub(crate) const CATALOGS: [TableId; 2] = [LARGE_OBJECT_PAGES, LARGE_OBJECT_HEADERS];

/// Records the roles that each database's large objects name, and checks that its target has no
/// large objects. A restore of single tables includes none.
pub(crate) async fn prepare(
    txn: &mut Txn,
    source: &Source<'_>,
    plan: &mut RestorePlan,
) -> SqlResult<()> {
    if !plan.tables.is_empty() {
        return Ok(());
    }
    for database in &mut plan.databases {
        let [from, mut to] = [database.source, database.target]
            .map(|id| span(DatabaseId(id), LARGE_OBJECT_HEADERS, None));
        let (mut scan, mut roles) =
            (source.scan(spans::merged(vec![from])).await?, BTreeSet::new());
        while let Some(page) = scan.next_page().await? {
            for (_, value) in page.iter() {
                let rights = Header::decode(value)?.rights;
                roles.insert(rights.owner);
                roles
                    .extend(rights.grants.iter().flatten().flat_map(|it| [it.grantee, it.grantor]));
            }
        }
        if !roles.is_empty() && !Header::list(txn, &mut to).await?.is_empty() {
            let text =
                format!("database \"{}\" already exists and has large objects", database.name);
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, text)
                .hint("Unlink them, drop the database, or restore under another name."));
        }
        database.large_object_roles = roles.into_iter().collect();
    }
    Ok(())
}
