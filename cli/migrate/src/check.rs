//! Lists what would be refused or would behave differently.
//!
//! The target runs the whole schema, and for `--check` all rows, in a transaction that is rolled back.
//! So the target itself is the rule book, and a killed check leaves neither a database nor roles behind.

use crate::connection::{Connection, Endpoint};
use crate::dump::{self, Schema, Selection};
use crate::findings::Findings;
use crate::options::Migrate;
use crate::roles::{self, Carried};
use crate::scope::{Excluded, Scope};
use crate::search_path::{self, Paths};
use crate::tables::{self, Table};
use crate::text::{list, quote};
use crate::trial::{self, Trial};
use crate::{bodies, distribution, fallback, locale, slot, unlogged};

/// The size of a row that a node with the default `--sql-memory` can copy.
const MAX_ROW_BYTES: usize = 256 << 20;

/// Earlier versions leave a key out of the log if it is an unchanged TOAST value.
const MIN_VERSION: u32 = 140_003;

pub(crate) async fn run(
    endpoint: &Endpoint,
    target: &mut Connection,
    options: &Migrate,
) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let source = &mut endpoint.connect().await?;
    source.run("SET default_transaction_read_only = on").await?;
    if slot::version(source).await? < MIN_VERSION {
        findings.refuse("The source is older than PostgreSQL 14.3.", "Upgrade it, or use pg_dump.");
        return Ok(findings);
    }
    let scope = Scope::of(options);
    for pattern in scope.unmatched(source).await? {
        findings.refuse(format!("The source has no {pattern} to exclude."), "Correct the pattern.");
    }
    let excluded = scope.resolve(source).await?;
    for [what, remedy] in source.rows(&excluded.fill(include_str!("refusals.sql"))).await? {
        findings.refuse(what, remedy);
    }
    locale::check(source, target, &mut findings).await?;
    for [what, remedy] in source.rows(&excluded.fill(include_str!("differences.sql"))).await? {
        findings.differ(what, remedy);
    }
    if let Err(error) = endpoint.connect_for_replication().await {
        findings.refuse(
            format!("The source refuses a replication connection: {error:#}."),
            "Give the role the REPLICATION attribute, and admit it in pg_hba.conf.",
        );
    }
    let tables = tables::read(source, &scope).await?;
    check_identities(source, &tables, &mut findings).await?;
    check_row_sizes(source, &tables, &mut findings).await?;
    if options.fallback {
        fallback::check(source, target, &tables, &scope, &mut findings).await?;
    }
    if !is_empty(target, &mut findings).await? {
        return Ok(findings);
    }
    let selection = Selection::without(source, &excluded).await?;
    let schema = dump::read(&options.pg_dump, endpoint, None, &selection).await;
    let schema = schema.map_err(|error| {
        findings.refuse(format!("{error:#}"), "Correct that. The schema has not been checked.");
    });
    target.run("BEGIN").await?;
    let is_safe = roles::carry(source, target, &mut Carried::default(), &mut findings).await?;
    // A refused namesake would lend its rights to the schema's code.
    if let (Ok(schema), true) = (schema, is_safe) {
        for statement in &schema.early {
            check_statement(target, statement, &mut findings).await?;
        }
        if let Some(column) = &options.distribute_by {
            distribution::check(target, column, &tables, &mut findings).await?;
        }
        // A migration's own copy tries the rows, and can resume once they are corrected.
        let trial = match options.check && !options.skip_rows {
            true => Box::pin(trial::run(source, target, &tables, &mut findings)).await?,
            false => Trial::default(),
        };
        if trial.is_whole {
            locale::compare_orders(source, target, &mut findings).await?;
        }
        check_rest(source, target, &schema, &trial, &excluded, &mut findings).await?;
    }
    target.run("ROLLBACK").await?;
    findings.rank_risks(options.strict);
    Ok(findings)
}

/// Runs what a migration runs after the copy, and checks the functions.
async fn check_rest(
    source: &mut Connection,
    target: &mut Connection,
    schema: &Schema,
    trial: &Trial,
    excluded: &Excluded,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let checks = trial.checks.iter().map(|check| &check.restoration).filter(|it| !it.is_empty());
    for statement in checks.chain(&schema.late).chain(&schema.last) {
        check_statement(target, statement, findings).await?;
    }
    let path = Paths::read(source).await?.map(|paths| paths.whole("", ""));
    search_path::enter(target, path.as_deref()).await?;
    for view in unlogged::materialized_views(source, excluded).await? {
        if trial.is_whole && target.has_relation(&view).await? {
            let sql = format!("REFRESH MATERIALIZED VIEW {view}");
            target.run("SET LOCAL row_security = on").await?;
            check_statement(target, &sql, findings).await?;
        }
    }
    Box::pin(bodies::check(source, target, &schema.early, excluded, findings)).await
}

async fn check_statement(
    target: &mut Connection,
    statement: &str,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let summary = dump::summary(statement);
    let Some(error) = target.attempt(statement).await? else {
        for warning in &target.warnings {
            let remedy = "Make sure that applications do not rely on it.";
            findings.differ(format!("{summary}: {warning}."), remedy);
        }
        return Ok(());
    };
    let is_missing = ["42P01", "42704", "42883", "3F000"].contains(&error.code.as_str());
    let remedy = match error.hint {
        Some(hint) => hint,
        None if error.code.starts_with("23") => {
            format!("Correct the source's rows. {}", error.detail.unwrap_or_default())
        }
        None if is_missing => {
            "If it uses an object that is refused above, start there. Otherwise exclude it, or \
             rewrite or drop it in the source."
                .to_owned()
        }
        None => "Rewrite the object without that feature, exclude it, or drop it in the source."
            .to_owned(),
    };
    findings.refuse(format!("{summary}: {} (SQLSTATE {}).", error.message, error.code), remedy);
    Ok(())
}

async fn is_empty(target: &mut Connection, findings: &mut Findings) -> anyhow::Result<bool> {
    let sql = "WITH own AS (SELECT oid, nspname FROM pg_namespace \
        WHERE nspname !~ '^pg_' AND nspname <> 'information_schema') \
        SELECT nspname::text FROM own WHERE nspname <> 'public' \
        UNION ALL SELECT relname::text FROM pg_class WHERE relnamespace IN (SELECT oid FROM own) \
        UNION ALL SELECT proname::text FROM pg_proc WHERE pronamespace IN (SELECT oid FROM own) \
        UNION ALL SELECT typname::text FROM pg_type WHERE typnamespace IN (SELECT oid FROM own) \
        UNION ALL SELECT 'large object ' || oid FROM pg_largeobject_metadata LIMIT 3";
    let objects = target.column(sql).await?;
    if !objects.is_empty() {
        findings.refuse(
            format!("The target database is not empty: it has {}.", list(&objects)),
            "Create a new database, and name it in --to. The schema has not been checked.",
        );
    }
    Ok(objects.is_empty())
}

async fn check_identities(
    source: &mut Connection,
    tables: &[Table],
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let full = source.column("SELECT oid FROM pg_class WHERE relreplident = 'f'").await?;
    for table in tables.iter().filter(|table| table.is_logged) {
        let is_full = table.weak_identity.is_some() || full.contains(&table.oid.to_string());
        if is_full && table.generated.iter().any(|column| column.is_virtual) {
            findings.refuse(
                format!(
                    "{} has a virtual generated column, and no key as its replica identity. \
                     Publishing it would make its updates fail.",
                    table.name
                ),
                "Give it a primary key and REPLICA IDENTITY DEFAULT.",
            );
        } else if table.weak_identity.is_some() {
            findings.differ(
                format!(
                    "{} has no usable replica identity. It gets REPLICA IDENTITY FULL until the \
                     migration ends, which logs more. Without a key, following its updates and \
                     deletes takes scans, and the write pause includes one.",
                    table.name
                ),
                "If it is large, give it a primary key first.",
            );
        }
    }
    Ok(())
}

async fn check_row_sizes(
    source: &mut Connection,
    tables: &[Table],
    findings: &mut Findings,
) -> anyhow::Result<()> {
    // Even compressed, such a row does not fit in a page.
    let sql = "SELECT oid FROM pg_class WHERE relkind = 'r' AND reltoastrelid <> 0 \
        AND pg_relation_size(reltoastrelid) > 0 AND has_table_privilege(oid, 'SELECT') \
        AND has_schema_privilege(relnamespace, 'USAGE') AND NOT row_security_active(oid)";
    let toasted = source.column(sql).await?;
    for table in tables.iter().filter(|table| toasted.contains(&table.oid.to_string())) {
        let count = count_large_rows(source, table).await?;
        if count > 0 {
            findings.differ(
                format!("{} has rows above 256 MiB: {count}.", table.name),
                "Raise --sql-memory to four times their size. A row's text may have 576 MiB.",
            );
        }
    }
    Ok(())
}

async fn count_large_rows(source: &mut Connection, table: &Table) -> anyhow::Result<u64> {
    if table.may_plan_code() || table.source_path != table.path {
        source.open_stream(&table.copy_to_client()).await?;
        let mut count = 0;
        while let Some(line) = source.read_stream().await? {
            let fields = line.split(|byte| *byte == b'\t').zip(&table.columns);
            // COPY writes each byte of a `bytea` as two digits.
            let sizes = fields.map(|(text, it)| text.len() >> u8::from(it.type_name == "bytea"));
            count += u64::from(sizes.sum::<usize>() > MAX_ROW_BYTES);
        }
        return Ok(count);
    }
    let size = |column: &tables::Column| {
        let value = match quote(&column.name) {
            name if column.type_name == "bytea" => name,
            name if column.is_built_in() => format!("{name}::text"),
            // A cast could be the type owner's function. This calls the type's output function.
            name => format!("concat({name})"),
        };
        format!(" + coalesce(octet_length({value}), 0)")
    };
    let size: String = table.stored_columns().map(size).collect();
    let sql =
        format!("SELECT count(*) FROM ONLY {} WHERE 0::bigint{size} > {MAX_ROW_BYTES}", table.name);
    search_path::enter(source, table.source_path.as_deref()).await?;
    let count = source.value(&sql).await?.parse()?;
    search_path::leave(source, table.source_path.as_deref()).await.map(|()| count)
}
