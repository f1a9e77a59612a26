//! RESTORE TENANT: reads a tenant's rows from a backup or from the cluster's history, and gives them to
//! `sql_statement::context::tenant_rows`.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnDescriptor, Descriptor, TableDescriptor};
use sql_catalog_store::image;
use sql_parse::{BackupCommand, BackupTargets, RestoreTenant};
use sql_rows::Row;
use sql_statement::context::StatementContext;
use sql_statement::context::roles::authority::denied_for;
use sql_statement::context::tenant_rows::{self, Keys, Owner, TenantTable};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TextFormat};
use txn::Timestamp;

use super::{Execution, database_of, restore};
use crate::errors::{listed, warning};
use crate::repository::Repository;
use crate::retries::Retries;
use crate::rewrite::holds;
use crate::row_scan::{RowScan, keys_of};
use crate::source::Source;

const NAME: &str = "RESTORE TENANT";

/// Runs the statement. Returns the number of written rows, and a warning about tables that it has left
/// out.
#[txn::boxed]
pub async fn restore_tenant(
    cx: &mut StatementContext<'_>,
    statement: &RestoreTenant,
    as_of: Option<Timestamp>,
) -> SqlResult<(u64, Option<SqlError>)> {
    let engine = cx.session.engine;
    let parts = tenant_rows::begin(cx, NAME, &statement.tenant).await?;
    let name = database_of(cx, &[])?;
    let source = match (&statement.from, as_of) {
        (Some(from), _) => {
            cx.current_role.check_superuser("restore from a backup")?;
            let targets = BackupTargets::Databases(vec![name.clone()]);
            let command = &BackupCommand { targets, ..from.clone() };
            let repository = Repository::open(engine, &from.location.0, Retries::LongOnceReached)?;
            let execution = Execution { command, repository, job: None, notices: Vec::new() };
            Box::pin(restore::open(engine, &execution, &name, as_of)).await?.0
        }
        (None, Some(at)) => Source::cluster(engine, at).await,
        (None, None) => return Err(SqlError::internal("a restore without a source")),
    };
    let databases = source.image(Vec::new()).await?.databases()?;
    let database = databases.iter().find(|it| match source.is_cluster() {
        true => it.id == engine.database,
        false => it.name == name,
    });
    let database = database.ok_or_else(|| {
        let text = format!("database \"{name}\" did not exist at that time");
        SqlError::new(SqlState::INVALID_CATALOG_NAME, text)
    })?;
    let past = source.image(image::database_spans(database.id, Some(&[]))).await?;
    let then = past.contents(database.id)?.descriptors;
    let roles = past.roles()?.seen_from(database);
    let mut pairs = Vec::new();
    let mut later = BTreeMap::new();
    for part in &parts {
        let table = &part.table;
        // The IDs in a backup may be those of another cluster.
        let same = then.get(&table.id).filter(|_| source.is_cluster());
        let is_namesake = |it: &&Descriptor| it.schema == table.schema && it.name == table.name;
        let old = same.or_else(|| then.values().find(is_namesake)).and_then(Descriptor::relation);
        // Without its parent, nothing shows whose a row was.
        let has_parent =
            !matches!(part.owner, Owner::Parent((id, _), _) if later.contains_key(&id));
        let Some(old) = old.filter(|old| old.is_stored() && !old.is_partitioned() && has_parent)
        else {
            later.insert(table.id, quoted_identifier(&table.name));
            continue;
        };
        if let Some(role) = &cx.current_role.bound
            && !roles.authority(role.role).owns(&old.rights.own)
        {
            return Err(denied_for(old).detail("Its owner must be the same at that time and now."));
        }
        pairs.push(Pair::new(part, old, source.is_cluster())?);
    }
    let mut count = 0;
    // The keys that the tenant's parents had then.
    let mut parents = BTreeMap::<_, Arc<Keys>>::new();
    for pair in pairs {
        let part = pair.part;
        let only = match part.owner {
            // An earlier type of the tenant column may have been too narrow for the tenant.
            Owner::Tenant(_) => TenantTable::new(pair.old, pair.old_tenant, &statement.tenant).ok(),
            Owner::Parent(parent, _) => parents.get(&parent.0).map(|keys| TenantTable {
                table: pair.old.clone(),
                column: pair.old_tenant,
                owner: Owner::Parent(parent, keys.clone()),
            }),
        };
        let mut memory = tenant_rows::hold(cx);
        let mut rows = Vec::new();
        if let Some(only) = only {
            if let Some(key) = part.key_for(&parts) {
                let key = pair.earlier(&part.table.columns[key])?;
                parents.insert(part.table.id, Box::pin(keys_of(&source, &only, key)).await?);
            }
            let mut scan = RowScan::new(&source, pair.old, Some(&only)).await?;
            while let Some(page) = scan.next().await? {
                for old in page {
                    let row = pair.convert(&old)?;
                    memory.grow_row(&row)?;
                    rows.push(row);
                }
                cx.session.interrupt.give_way().await?;
            }
        }
        let columns = Vec::from_iter(pair.columns.iter().map(|(new, _)| *new));
        count += pair.part.replace(cx, &columns, rows).await?;
    }
    tenant_rows::finish(cx).await?;
    let later = Vec::from_iter(later.into_values());
    let text = format!("these tables did not exist then, and keep their rows: {}", listed(&later));
    Ok((count, (!later.is_empty()).then(|| warning(text))))
}

/// A table as it is, and as it was.
struct Pair<'t> {
    part: &'t TenantTable,
    old: &'t Arc<TableDescriptor>,
    /// An ID or OID means the same in both versions.
    has_ids: bool,
    /// The position that the column had which shows whose a row is.
    old_tenant: usize,
    /// The positions of the restored columns, each with the one that it had.
    columns: Vec<(usize, usize)>,
}

impl<'t> Pair<'t> {
    /// Matches the columns.
    fn new(part: &'t TenantTable, old: &'t Arc<TableDescriptor>, has_ids: bool) -> SqlResult<Self> {
        let mut pair = Pair { part, old, has_ids, old_tenant: 0, columns: Vec::new() };
        pair.old_tenant = pair.earlier(&part.table.columns[part.column])?;
        for (at, column) in part.table.columns.iter().enumerate() {
            let is_assigned = !column.hidden && column.generated.is_none();
            let Some(from) = pair.position(column).filter(|_| is_assigned) else { continue };
            let ty = old.columns[from].ty;
            if !is_alike(ty, column.ty) {
                return Err(pair.refuse(column, &format!("its type was {}", ty.name())));
            } else if !has_ids && holds(ty, &SqlType::is_named) {
                return Err(pair.refuse(column, "the objects in a backup may have other OIDs"));
            }
            pair.columns.push((at, from));
        }
        Ok(pair)
    }

    /// Returns the position that a column had, if it was stored.
    fn position(&self, column: &ColumnDescriptor) -> Option<usize> {
        let (old, table) = (self.old, &self.part.table);
        let has_ids = self.has_ids && old.id == table.id;
        let same = old.position(column.id).filter(|_| has_ids);
        let is_namesake = |it: &ColumnDescriptor| {
            it.name == column.name && !(has_ids && table.position(it.id).is_some())
        };
        same.or_else(|| old.columns.iter().position(is_namesake))
            .filter(|at| !old.columns[*at].is_computed_on_read)
    }

    /// Like [`Self::position`], for a column that the restore cannot do without.
    fn earlier(&self, column: &ColumnDescriptor) -> SqlResult<usize> {
        self.position(column).ok_or_else(|| self.refuse(column, "it did not exist then"))
    }

    fn refuse(&self, column: &ColumnDescriptor, reason: &str) -> SqlError {
        let (column, table) = (&column.name, &self.part.table.name);
        let text = format!("cannot restore column \"{column}\" of table \"{table}\": {reason}");
        SqlError::new(SqlState::DATATYPE_MISMATCH, text)
            .hint("Restore the table under another name, and copy the tenant's rows.")
    }

    /// Returns the restored values of an old row. Those of another type, or of a user's type, which may
    /// have changed, pass as text.
    fn convert(&self, old: &[Datum]) -> SqlResult<Row> {
        let value = |&(at, from): &(usize, usize)| {
            let types = [self.old.columns[from].ty, self.part.table.columns[at].ty];
            let [before, now] = types.map(|ty| ty.base());
            if old[from].is_null() || before == now && now.user_types().is_empty() {
                return Ok(old[from].clone());
            }
            Datum::parse_text(now, &old[from].to_text(before, &TextFormat::UTC), &TextFormat::UTC)
        };
        self.columns.iter().map(value).collect()
    }
}

/// True if the text of a value means the same in both types.
fn is_alike(old: SqlType, new: SqlType) -> bool {
    let types = [old, new].map(|ty| ty.base());
    if let [Some(old), Some(new)] = types.map(SqlType::element) {
        return is_alike(old, new);
    }
    types[0].oid() == types[1].oid()
        || types[0].typname() == types[1].typname()
        || types.iter().all(|ty| ty.is_text())
        || types.iter().all(|ty| matches!(ty, SqlType::Int2 | SqlType::Int4 | SqlType::Int8))
}
