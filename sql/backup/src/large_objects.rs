//! Restores large objects. They keep their OIDs, so only their database and their roles change.
//!
//! A new database receives them by ingestion, like rows. An existing one shares their keys with its
//! sessions and with other restores, so there the job writes them in transactions.
//!
//! - LARGE-RESTORE-1. In an existing database, an object's chunks commit with its header, and the
//!   header has the job's mark. A failed job therefore deletes exactly its own objects.
//! - LARGE-RESTORE-2. Each of these transactions is a checkpoint, so none commits once the job is
//!   reverting or has another runner.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::{LARGE_OBJECT_COMMENT, LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES};
use sql_catalog_store::comments;
use sql_exec::large_object::{Header, LargeObject, PAGE_CHUNKS, last_number, next_page, span};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, Flush, TxnHandle, TxnOptions};
use txn::rows::Row;

use crate::rewrite::Rewriter;
use crate::source::{Scan, Source};
use crate::spans;
use crate::state::{DatabasePlan, JobState, RestorePlan};

/// The catalogs whose spans hold large objects, in key order.
pub(crate) const CATALOGS: [TableId; 2] = [LARGE_OBJECT_PAGES, LARGE_OBJECT_HEADERS];

/// The size up to which objects share a transaction.
const BATCH_BYTES: u64 = 8 << 20;

/// Precedes the source's next header key in a checkpoint. It sorts before the key of any row.
const CURSOR: u8 = 0;

/// An object's OID and header.
type Object = (u32, Header);

/// Records the roles that each database's large objects name, and checks that its target has no
/// large objects. A restore of single tables includes none, nor does the copy of a tenant.
pub(crate) async fn prepare(
    txn: &mut TxnHandle,
    source: &Source<'_>,
    plan: &mut RestorePlan,
) -> SqlResult<()> {
    if !plan.tables.is_empty() || plan.tenant().is_some() {
        return Ok(());
    }
    for database in &mut plan.databases {
        let [from, mut to] = [database.source, database.target]
            .map(|id| span(DatabaseId(id), LARGE_OBJECT_HEADERS, None));
        let mut scan = source.scan(spans::merged(vec![from])).await?;
        let mut roles = BTreeSet::new();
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

/// Returns the writer that a restore gives its headers. No transaction has such an early timestamp.
pub(crate) fn mark(plan: &RestorePlan) -> u64 {
    plan.first_id.into()
}

/// Returns a header of the source as the restore stores it.
pub(crate) fn restored(mut header: Header, rewriter: &Rewriter, mark: u64) -> Bytes {
    let grants = header.rights.grants.iter_mut().flatten();
    let roles = grants.flat_map(|grant| [&mut grant.grantee, &mut grant.grantor]);
    for role in roles.chain([&mut header.rights.owner]) {
        *role = rewriter.mapped(*role);
    }
    header.writer = mark;
    header.encode()
}

/// Returns whether a database receives large objects by ingestion.
pub(crate) fn ingests(database: &DatabasePlan) -> bool {
    !database.large_object_roles.is_empty() && database.is_new
}

/// Returns the databases that receive large objects in transactions, in the order of their sources.
pub(crate) fn written_targets(plan: &RestorePlan) -> Vec<&DatabasePlan> {
    let mut all = Vec::from_iter(&plan.databases);
    all.retain(|database| !database.large_object_roles.is_empty() && !database.is_new);
    all.sort_by_key(|database| database.source);
    all
}

/// Divides objects among transactions.
fn batches(objects: &[Object]) -> impl Iterator<Item = &[Object]> {
    let mut rest = objects;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take(PAGE_CHUNKS).take_while(|(_, header)| {
            bytes += header.size;
            bytes <= BATCH_BYTES
        });
        let (batch, later) = rest.split_at_checked(fitting.count().max(1))?;
        rest = later;
        Some(batch)
    })
}

/// The source's chunks, in key order.
struct Chunks {
    scan: Scan,
    page: std::iter::Peekable<std::vec::IntoIter<Row>>,
}

impl Chunks {
    /// Returns the next chunk within an object's keys. Skips chunks that belong to no object.
    async fn next_in(&mut self, keys: &Range<Bytes>) -> SqlResult<Option<Row>> {
        loop {
            match self.page.next_if(|row| row.key < keys.end) {
                Some(row) if row.key >= keys.start => return Ok(Some(row)),
                Some(_) => {}
                None if self.page.peek().is_some() => return Ok(None),
                None => match self.scan.next_page().await? {
                    Some(page) => self.page = page.to_vec().into_iter().peekable(),
                    None => return Ok(None),
                },
            }
        }
    }
}

/// Writes the remaining objects of existing databases. This precedes the ingestion of rows.
pub(crate) async fn write(
    state: &mut JobState<'_>,
    plan: &RestorePlan,
    source: &Source<'_>,
    rewriter: &Rewriter,
) -> SqlResult<()> {
    let resume_at = match state.job.progress.next.as_deref() {
        None | Some([]) => Bytes::new(),
        Some([CURSOR, key @ ..]) => Bytes::copy_from_slice(key),
        Some(_) => return Ok(()),
    };
    for database in written_targets(plan) {
        let from = DatabaseId(database.source);
        let all = spans::merged(vec![span(from, LARGE_OBJECT_HEADERS, None)]);
        let rest = spans::resumed(&all, Some(&resume_at));
        let Some(first) = rest.first() else { continue };
        let mut keys = span(from, LARGE_OBJECT_PAGES, None);
        // Both kinds of key continue with the OID.
        let oid = first.start.get(all[0].start.len()..).unwrap_or_default();
        keys.start = [&keys.start[..], &oid[..oid.len().min(4)]].concat().into();
        let scan = source.scan(spans::merged(vec![keys])).await?;
        let mut chunks = Chunks { scan, page: Vec::new().into_iter().peekable() };
        let mut headers = source.scan(rest).await?;
        while let Some(page) = headers.next_page().await? {
            let mut objects = Vec::new();
            for (key, value) in page.iter() {
                objects.push((last_number(key)?.1, Header::decode(value)?));
            }
            for batch in Vec::from_iter(batches(&objects)) {
                Box::pin(write_batch(state, (plan, database), rewriter, batch, &mut chunks))
                    .await?;
            }
        }
    }
    Ok(())
}

/// Writes whole objects and a checkpoint (LARGE-RESTORE-1, LARGE-RESTORE-2).
async fn write_batch(
    state: &mut JobState<'_>,
    (plan, database): (&RestorePlan, &DatabasePlan),
    rewriter: &Rewriter,
    objects: &[Object],
    chunks: &mut Chunks,
) -> SqlResult<()> {
    let from = DatabaseId(database.source);
    let to = DatabaseId(database.target);
    let header_key = |database, oid| span(database, LARGE_OBJECT_HEADERS, Some(oid)).start;
    let mut txn = state.engine.db.begin(TxnOptions::default());
    let keys = Vec::from_iter(objects.iter().map(|(oid, _)| header_key(to, *oid)));
    let present = txn.read_many(&keys, Access::Plain).await.or_sql()?;
    if let Some(at) = present.iter().position(Option::is_some) {
        // A checkpoint with an unknown outcome may have written it.
        state.lock_job(&mut txn).await?;
        let oid = objects[at].0;
        let name = &database.name;
        let text = format!("large object {oid} already exists in database \"{name}\"");
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, text)
            .hint("A session or another restore has created it. Restore under another name."));
    }
    let mut entries = objects.len() as u64;
    let mut next = Vec::new();
    for ((oid, header), key) in objects.iter().zip(keys) {
        txn.put(key, restored(header.clone(), rewriter, mark(plan))).or_sql()?;
        let [old, new] = [from, to].map(|id| span(id, LARGE_OBJECT_PAGES, Some(*oid)));
        while let Some(chunk) = chunks.next_in(&old).await? {
            let key = [&new.start[..], &chunk.key[old.start.len()..]].concat();
            txn.put(key.into(), chunk.value).or_sql()?;
            txn.flush(Flush::IfFull).await.or_sql()?;
            entries += 1;
        }
        next = [&[CURSOR][..], &row::after(&header_key(from, *oid))[..]].concat();
        state.engine.env.pace().await;
    }
    // A session may hold one of the keys. CANCEL JOB must not have to wait for that session too.
    txn.flush(Flush::Complete).await.or_sql()?;
    state.lock_job(&mut txn).await?;
    state.commit_checkpoint(txn, entries, Some(next.into())).await
}

/// Deletes the objects of a failed restore, except those that a session has written since then.
pub(crate) async fn remove(state: &JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    let db = &state.engine.db;
    for database in written_targets(plan) {
        let database = DatabaseId(database.target);
        let mut rest = span(database, LARGE_OBJECT_HEADERS, None);
        while !rest.is_empty() {
            // The deletions must not depend on the other objects, which sessions may keep changing.
            let mut objects = Header::list(&mut db.begin(TxnOptions::default()), &mut rest).await?;
            objects.retain(|(_, header)| header.writer == mark(plan));
            for batch in Vec::from_iter(batches(&objects)) {
                let mut txn = db.begin(TxnOptions::default());
                for (oid, _) in batch {
                    let found = LargeObject::find(&mut txn, database, *oid, true).await?;
                    if found.is_some_and(|it| it.header.writer == mark(plan)) {
                        Box::pin(delete(&mut txn, database, *oid)).await?;
                    }
                }
                Box::pin(txn.commit()).await.or_sql()?;
            }
        }
    }
    Ok(())
}

async fn delete(txn: &mut TxnHandle, database: DatabaseId, oid: u32) -> SqlResult<()> {
    let mut rest = span(database, LARGE_OBJECT_PAGES, Some(oid));
    while !rest.is_empty() {
        for row in next_page(txn, &mut rest).await? {
            // A slice of the page would keep all its chunks in memory.
            txn.delete(Bytes::copy_from_slice(&row.key)).or_sql()?;
        }
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    comments::remove_existing(txn, database, (oid, LARGE_OBJECT_COMMENT)).await?;
    txn.delete(span(database, LARGE_OBJECT_HEADERS, Some(oid)).start).or_sql()
}
