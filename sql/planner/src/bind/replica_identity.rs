//! Finds the updates and deletes that a subscriber could not apply. As in PostgreSQL, such a
//! statement can be prepared, and fails when it runs ([`sql_plan::Plan::refused_writes`]).

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::publication::{
    Action, DESCRIPTOR_NAME, Publication, PublicationEntry, ReplicaIdentity,
};
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::published::lineage;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Binder;

impl Binder<'_> {
    /// Notes the error that writing to `table` must raise, if any.
    pub(super) fn check_replica_identity(
        &mut self,
        table: &Arc<TableDescriptor>,
        events: &[Event],
    ) -> SqlResult<()> {
        let actions = [(Event::Update, Action::Update), (Event::Delete, Action::Delete)];
        let mut actions = actions.into_iter().filter(|(event, _)| events.contains(event));
        if actions.clone().next().is_none() || !table.is_publishable() {
            return Ok(());
        }
        // The plan already depends on the ancestors of a partition.
        let lineage = lineage(self.resolver.catalog, table)?;
        let mut entries = lineage.iter().flat_map(|table| &table.publications);
        // No publication can refuse such a write, so most plans do not depend on them.
        if !matches!(table.identity(), ReplicaIdentity::Nothing)
            && !entries.any(PublicationEntry::is_restricted)
        {
            return Ok(());
        }
        let Some(list) = self.resolver.catalog.unscoped(DESCRIPTOR_NAME) else { return Ok(()) };
        self.resolver.depend(&list);
        let lineage: Vec<&TableDescriptor> = lineage.iter().map(|table| &**table).collect();
        let error = actions.find_map(|(_, action)| refusal(list.publications(), &lineage, action));
        self.access.refused_writes.extend(error.map(|error| (table.id, error)));
        Ok(())
    }
}

/// Returns the error for an update or a delete of the first table in `lineage`, if there is one.
fn refusal(
    publications: &[Publication],
    lineage: &[&TableDescriptor],
    action: Action,
) -> Option<SqlError> {
    let table = lineage[0];
    let identity = lineage[0].identity();
    let mut is_published = false;
    let mut filter_fits = true;
    let mut columns_fit = true;
    for publication in publications.iter().filter(|it| it.actions.has(action)) {
        let Some(level) = publication.level_in(lineage) else { continue };
        is_published = true;
        let relation = lineage[level];
        let Some(entry) = relation.entry_for(publication) else { continue };
        let own = |id| {
            let column = &relation.columns[relation.position(id)?];
            Some(table.columns[table.counterpart(column)?].id)
        };
        let mut read = entry.filter_columns.iter().filter_map(|id| own(*id));
        filter_fits &= read.all(|id| identity.has_column(id));
        let listed: Vec<_> = entry.columns.iter().filter_map(|id| own(*id)).collect();
        columns_fit &= listed.is_empty()
            || match identity {
                ReplicaIdentity::Nothing => true,
                // PostgreSQL refuses even a list of all columns.
                ReplicaIdentity::Full => false,
                ReplicaIdentity::Index(index) => {
                    index.key.iter().all(|(id, _)| listed.contains(id))
                }
            };
    }
    let (verb, doing) = match action {
        Action::Update => ("update", "updating"),
        _ => ("delete from", "deleting from"),
    };
    let text = format!("cannot {verb} table \"{}\"", table.name);
    let detail = if !filter_fits {
        "Column used in the publication WHERE expression is not part of the replica identity."
    } else if !columns_fit {
        "Column list used by the publication does not cover the replica identity."
    } else if is_published && matches!(identity, ReplicaIdentity::Nothing) {
        let word = action.word();
        let text =
            format!("{text} because it does not have a replica identity and publishes {word}s");
        let hint = format!("To enable {doing} the table, set REPLICA IDENTITY using ALTER TABLE.");
        return Some(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text).hint(hint));
    } else {
        return None;
    };
    Some(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text).detail(detail))
}
