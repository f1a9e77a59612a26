//! BACKUP: chooses the spans, the timestamp and the backup to build on.

use bytes::Bytes;
use sql_exec::{OrSql, row};
use sql_parse::{BackupAction, BackupTargets};
use sql_schema::{databases, image};
use sql_statement::context::StatementContext;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlResult, SqlState};
use txn::Timestamp;
use txn::db::TxnOptions;

use super::{Execution, create_job, database_of, duration, keep, snapshot_time};
use crate::encryption::{Cipher, Derivation};
use crate::errors::invalid;
use crate::manifest::{Header, Manifest, Scope, TableName, id_prefix, new_id, pending_path};
use crate::repository::tuning;
use crate::selection;
use crate::source::Source;
use crate::spans::{self, Span};
use crate::state::{Access, Plan, chain_key};

/// The most incremental backups in a chain. A restore merges them all at once.
const MAX_INCREMENTS: usize = 200;

pub(super) async fn start(
    cx: &mut StatementContext<'_>,
    execution: &mut Execution<'_>,
    as_of: Option<Timestamp>,
) -> SqlResult<()> {
    let (engine, command) = (cx.session.engine, execution.command);
    let (env, passphrase) = (&engine.env, command.option("encryption_passphrase"));
    let keep = keep(command)?;
    let protect_ms = duration(command, "protect_for")?.map(|time| time.as_millis() as u64);
    let source = Source::cluster(engine, snapshot_time(engine, as_of).await?).await;
    let (scope, spans) = Box::pin(resolve(cx, &source, &command.targets)).await?;
    let mut header = Header {
        id: new_id(env, source.at),
        end: source.at.raw(),
        scope,
        spans,
        cluster_version: env.version.active().0,
        ..Header::default()
    };
    let mut cipher = Cipher::default();
    if let Some(parent) = find_parent(engine, execution, &header).await? {
        cipher = parent.unlock(env, passphrase)?;
        let Header { id, ancestors, end, encryption, .. } = parent.header;
        header = Header { ancestors, start: end, encryption, ..header };
        header.ancestors.push(id);
    } else if let Some(passphrase) = passphrase {
        let derivation = Derivation::new(env, tuning(engine).key_iterations);
        cipher = header.encryption.insert(derivation).cipher(env, passphrase)?;
    }
    execution.repository.put(&pending_path(&header.id), Bytes::new()).await?;
    let subject = format!("{} INTO {}", header.scope.describe(), execution.repository.name);
    let plan = Plan { header: Some(header.clone()), protect_ms, keep, ..Plan::default() };
    let access = Access::new(&command.location.0, cipher);
    let is_detached = command.option("detached").is_some();
    let job = create_job(cx, ("BACKUP", subject), plan, access, is_detached).await?;
    execution.job = Some((job, header, source.at));
    Ok(())
}

/// Returns the targets' names and spans. The spans include rows that are not published yet, because
/// a later increment may hold only their publication.
async fn resolve(
    cx: &mut StatementContext<'_>,
    source: &Source<'_>,
    targets: &BackupTargets,
) -> SqlResult<(Scope, Vec<Span>)> {
    let known = source.image(Vec::new()).await?.databases()?;
    let find = |name: &str| {
        let found = known.iter().find(|database| database.name == name);
        found.map(|database| database.id).ok_or_else(|| databases::unknown(name))
    };
    let (mut scope, mut ranges) = (Scope::default(), image::shared_spans());
    match targets {
        BackupTargets::All => {
            ranges.extend(image::cluster_spans());
            ranges.push(row::prefix_span(&[row::DATA_PREFIX]));
            ranges.push(row::prefix_span(&[row::DATABASES_PREFIX]));
        }
        BackupTargets::Databases(names) => {
            scope.databases.clone_from(names);
            scope.databases.sort();
            scope.databases.dedup();
            for name in names {
                ranges.extend(image::database_spans(find(name)?, None));
                ranges.push(row::prefix_span(&row::database_prefix(find(name)?)));
            }
        }
        BackupTargets::Tables(names) => {
            scope.databases.push(database_of(cx, names)?);
            let database = find(&scope.databases[0])?;
            let catalog = image::database_spans(database, Some(&[]));
            let mut contents = source.image(catalog).await?.contents(database)?;
            let mut ids = Vec::new();
            for name in names {
                let schemas = cx.session.settings.present().schemas_of(name);
                let table = selection::find(&contents, &schemas, &name.name)?;
                ids.push(table.id.0);
                let (schema, name) = (table.schema.clone(), table.name.clone());
                scope.tables.push(TableName { schema, name });
            }
            let all = &mut contents.descriptors;
            let chosen = selection::with_parts(all, &ids);
            ranges.extend(chosen.iter().map(|id| row::table_span(database.place(*id))));
            selection::isolate(all, &chosen);
            let mut needed = selection::with_dependencies(all, &chosen, |_| true)?;
            needed.retain(|id| chosen.contains(id) || all[id].sequence().is_some());
            ranges.extend(image::database_spans(database, Some(&Vec::from_iter(needed))));
        }
    }
    Ok((scope, spans::merged(ranges)))
}

/// Returns the backup that `new` continues, or tells the client why it starts a chain.
async fn find_parent(
    engine: &SqlEngine,
    execution: &mut Execution<'_>,
    new: &Header,
) -> SqlResult<Option<Manifest>> {
    let oldest = duration(execution.command, "full_after")?;
    let oldest = oldest.map(|age| id_prefix(new.end().saturating_sub(age))).unwrap_or_default();
    if execution.command.action != BackupAction::Incremental {
        return Ok(None);
    }
    let repository = &execution.repository;
    let mut txn = engine.db.begin(TxnOptions::default());
    let last = Box::pin(txn.get(chain_key(repository, &new.scope))).await.or_sql()?;
    let reason = match last.map(|id| String::from_utf8_lossy(&id).into_owned()) {
        None => "this cluster has no earlier backup of these objects there".to_owned(),
        Some(id) => match repository.check_chain(&id).await {
            Err(error) if error.state == SqlState::DATA_CORRUPTED => error.message,
            Err(error) => return Err(error),
            Ok(()) => {
                let parent = repository.manifest(&id).await?;
                let old = &parent.header;
                if new.end <= old.end {
                    return Err(invalid(format!("an increment must end later than backup {id}")));
                } else if old.spans != new.spans {
                    "the names now stand for other objects".to_owned()
                } else if old.ancestors.len() >= MAX_INCREMENTS || old.chain() < oldest.as_str() {
                    "the chain has reached its maximum age or length".to_owned()
                } else {
                    return Ok(Some(parent));
                }
            }
        },
    };
    execution.notice(format!("taking a full backup: {reason}"));
    Ok(None)
}
