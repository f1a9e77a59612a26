//! BACKUP: chooses the spans and the timestamp, and creates the job.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog_store::{databases, image};
use sql_parse::BackupTargets;
use sql_rows::{Spans, row};
use sql_statement::context::StatementContext;
use sql_values::error::SqlResult;
use txn::{Timestamp, zone_config};

use super::chain::{self, Predecessor};
use super::{Execution, Work, create_job, database_of, duration, keep};
use crate::encryption::{Cipher, Derivation};
use crate::manifest::{Header, Scope, TableName, new_id, pending_path};
use crate::repository::tuning;
use crate::source::{Source, snapshot_time};
use crate::state::{Access, Plan};
use crate::{selection, spans};

pub(super) async fn start(
    cx: &mut StatementContext<'_>,
    execution: &mut Execution<'_>,
    as_of: Option<Timestamp>,
) -> SqlResult<()> {
    let engine = cx.session.engine;
    let command = execution.command;
    let env = &engine.env;
    let passphrase = command.option("encryption_passphrase");
    let keep = keep(command)?;
    let protect_ms = duration(command, "protect_for")?.map(|time| time.as_millis() as u64);
    let source = Source::cluster(engine, snapshot_time(engine, as_of).await?).await;
    let (scope, ranges) = Box::pin(resolve(cx, &source, &command.targets)).await?;
    let mut header = Header {
        id: new_id(env, source.at),
        end: source.at.raw(),
        scope,
        spans: spans::merged(ranges.clone()),
        cluster_version: env.version.active().0,
        ..Header::default()
    };
    let mut cipher = Cipher::default();
    let mut closing = None;
    match Box::pin(chain::find_predecessor(engine, execution, &header)).await? {
        Predecessor::Extend(parent) => {
            cipher = parent.unlock(env, passphrase)?;
            header = chain::increment(parent.header, header);
        }
        Predecessor::Close(last) => {
            closing = Box::pin(chain::close(engine, execution, last, &mut header, ranges)).await?;
        }
        Predecessor::None => {}
    }
    if let Some(passphrase) = passphrase.filter(|_| header.ancestors.is_empty()) {
        let derivation = Derivation::new(env, tuning(engine).key_iterations);
        cipher = header.encryption.insert(derivation).cipher(env, passphrase)?;
    }
    execution.repository.put(&pending_path(&header.id), Bytes::new()).await?;
    let subject = format!("{} INTO {}", header.scope.describe(), execution.repository.name);
    let mut plan = Plan { header: Some(header.clone()), protect_ms, keep, ..Plan::default() };
    let mut access = Access::new(&command.location.0, cipher);
    if let Some((increment, cipher)) = &closing {
        execution.repository.put(&pending_path(&increment.id), Bytes::new()).await?;
        plan.successor = plan.header.replace(increment.clone());
        access = access.preceded_by(*cipher);
    }
    let is_detached = command.option("detached").is_some();
    let job = create_job(cx, ("BACKUP", subject), plan, access, is_detached).await?;
    let closing = closing.map(|(increment, _)| increment.id);
    execution.job = Some((job, Work::Backup { planned: header, closing }));
    Ok(())
}

/// Returns the targets' names and spans. The spans include rows that are not published yet, because
/// a later increment may hold only their publication.
async fn resolve(
    cx: &mut StatementContext<'_>,
    source: &Source<'_>,
    targets: &BackupTargets,
) -> SqlResult<(Scope, Vec<Range<Bytes>>)> {
    let known = source.image(Vec::new()).await?.databases()?;
    let find = |name: &str| {
        let found = known.iter().find(|database| database.name == name);
        found.map(|database| database.id).ok_or_else(|| databases::unknown(name))
    };
    let mut scope = Scope::default();
    let mut ranges = image::shared_spans();
    match targets {
        BackupTargets::All => {
            ranges.extend(image::cluster_spans());
            ranges.push(image::schedule_span(None));
            ranges.push(row::prefix_span(&zone_config::settings_key()));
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
                ranges.push(image::schedule_span(Some(find(name)?)));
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
                let schema = table.schema.clone();
                let name = table.name.clone();
                scope.tables.push(TableName { schema, name });
            }
            let all = &mut contents.descriptors;
            let chosen = selection::with_parts(all, &ids);
            for id in &chosen {
                let slots = all[id].relation().map(|table| table.slots()).unwrap_or_default();
                ranges.extend(Spans::around_slots(row::table_span(database.place(*id)), &slots));
            }
            selection::isolate(all, &chosen, &[]);
            let mut needed = selection::with_dependencies(all, &chosen, |_| true)?;
            needed.retain(|id| chosen.contains(id) || all[id].sequence().is_some());
            ranges.extend(needed.iter().filter_map(|id| image::state_span(&all[id])));
            ranges.extend(image::database_spans(database, Some(&Vec::from_iter(needed))));
        }
    }
    Ok((scope, ranges))
}
