//! Lists what would be refused or would behave differently.
//!
//! The source is only read. The target runs the whole schema in a transaction that is rolled back,
//! so its own binder is the rule book, and a killed check leaves neither a database nor roles behind.

use super::connection::{Connection, Endpoint};
use super::findings::Findings;
use super::roles::{self, Carried};
use super::tables::{self, Table};
use super::text::{list, quote};
use super::{dump, fallback, slot};
use crate::args::Migrate;

/// The size of a row that a node with the default `--sql-memory` can copy.
const MAX_ROW_BYTES: usize = 256 << 20;

/// Earlier versions leave a key out of the log if it is an unchanged TOAST value.
const MIN_VERSION: u32 = 140_003;

pub(super) async fn run(
    endpoint: &Endpoint,
    target: &mut Connection,
    options: &Migrate,
) -> anyhow::Result<Findings> {
    let (mut findings, source) = (Findings::default(), &mut endpoint.connect().await?);
    source.run("SET default_transaction_read_only = on").await?;
    if slot::version(source).await? < MIN_VERSION {
        findings.refuse("The source is older than PostgreSQL 14.3.", "Upgrade it, or use pg_dump.");
        return Ok(findings);
    }
    for [what, remedy] in source.rows(include_str!("refusals.sql")).await? {
        findings.refuse(what, remedy);
    }
    for [what, remedy] in source.rows(include_str!("differences.sql")).await? {
        findings.differ(what, remedy);
    }
    if let Err(error) = endpoint.connect_for_replication().await {
        findings.refuse(
            format!("The source refuses a replication connection: {error:#}."),
            "Give the role the REPLICATION attribute, and admit it in pg_hba.conf.",
        );
    }
    let tables = tables::read(source).await?;
    check_identities(source, &tables, &mut findings).await?;
    check_row_sizes(source, &tables, &mut findings).await?;
    if options.fallback {
        fallback::check(source, target, &tables, &mut findings).await?;
    }
    if !is_empty(target, &mut findings).await? {
        return Ok(findings);
    }
    let schema = dump::read(&options.pg_dump, endpoint, None).await.unwrap_or_else(|error| {
        findings.refuse(format!("{error:#}"), "Correct that. The schema has not been checked.");
        dump::Schema::default()
    });
    target.run("BEGIN").await?;
    let is_safe = roles::carry(source, target, &mut Carried::default(), &mut findings).await?;
    // A refused namesake would lend its rights to the schema's code.
    for statement in schema.early.iter().chain(&schema.late).chain(&schema.last).filter(|_| is_safe)
    {
        check_statement(target, statement, &mut findings).await?;
    }
    target.run("ROLLBACK").await?;
    Ok(findings)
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
        None if is_missing => {
            "If it uses an object that is refused above, start there. Otherwise rewrite or drop it \
             in the source."
                .to_owned()
        }
        None => "Rewrite the object without that feature, or drop it in the source.".to_owned(),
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
    if table.may_plan_code() {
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
    let size: String = table.all_columns().map(size).collect();
    let sql =
        format!("SELECT count(*) FROM ONLY {} WHERE 0::bigint{size} > {MAX_ROW_BYTES}", table.name);
    Ok(source.value(&sql).await?.parse()?)
}
