//! Migrates the records of the catalog that are no part of a descriptor.

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::roles::BOOTSTRAP_NAME;
use sql_catalog::descriptor::{Descriptor, Format};
use sql_catalog::system::KEY_COMMENT;
use sql_records::jobs::{self, Job, Task};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, Db, TxnOptions};

use crate::comments::{Comment, PG_CONSTRAINT};
use crate::lease::Leases;
use crate::{ALL_ROWS, codec};

/// Moves the comments of key constraints away from the place of their indexes' comments.
#[txn::boxed]
pub async fn move_comments(db: &Db, database: DatabaseId, all: &[Descriptor]) -> SqlResult<()> {
    let earlier = all.iter().filter(|it| it.format < Format::Current);
    let indexes = earlier.flat_map(Descriptor::indexes).filter(|index| index.constraint);
    let oids = std::collections::BTreeSet::from_iter(indexes.map(|index| index.oid));
    if oids.is_empty() {
        return Ok(());
    }
    let mut txn = db.begin(TxnOptions::default());
    let rows = txn.peek_span(keys::comments(database), ALL_ROWS).await.or_sql()?.to_vec();
    for row in rows {
        let Some((oid, 0)) = keys::commented_in(&row.key) else { continue };
        if !oids.contains(&oid) || codec::decode::<Comment>(&row.value)?.class != PG_CONSTRAINT {
            continue;
        }
        let own = keys::comment(database, oid, KEY_COMMENT);
        let found = txn.read_many(&[row.key.clone(), own.clone()], Access::Plain).await.or_sql()?;
        // A statement may have replaced either comment since the scan.
        if found[0].as_ref() == Some(&row.value) {
            txn.delete(row.key).or_sql()?;
            txn.put(own, found[1].clone().unwrap_or(row.value)).or_sql()?;
        }
    }
    txn.commit().await.map(drop).or_sql()
}

/// Gives a canceled job to each index build from before there were jobs. Its client expects an
/// unfinished build to leave nothing behind. `now` is in microseconds since 2000.
#[txn::boxed]
pub async fn cancel_builds(leases: &Leases, now: i64) -> SqlResult<()> {
    let (mut txn, (start, end)) = (leases.db().begin(TxnOptions::default()), keys::builds());
    for row in txn.scan(start, end, ALL_ROWS).await.or_sql()? {
        let Some((table, index)) = keys::build_in(&row.key) else { continue };
        let mut job = Job {
            id: leases.ids().allocate(leases.db(), 1).await?,
            database: DatabaseId::FIRST.0,
            table: table.0,
            task: Some(Task::Index(index.0)),
            description: "CREATE INDEX".to_owned(),
            role: BOOTSTRAP_ROLE,
            user: BOOTSTRAP_NAME.to_owned(),
            created: now,
            modified: now,
            ..Job::default()
        };
        job.cancel();
        jobs::put(&mut txn, &job).or_sql()?;
        txn.delete(row.key).or_sql()?;
    }
    txn.commit().await.map(drop).or_sql()
}
