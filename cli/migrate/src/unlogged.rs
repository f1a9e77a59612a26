//! Copies the other things that the stream does not carry: sequences, unlogged tables and the
//! contents of materialized views.

use anyhow::{Context, ensure};

use crate::as_owner::{self, VIEW};
use crate::batch::clear;
use crate::connection::Connection;
use crate::scope::Excluded;
use crate::state::State;
use crate::tables::Table;
use crate::text::{list, literal, shown};
use crate::{mismatch, rows};

/// Gives each sequence of `to` the value that it has in `from`.
pub(crate) async fn copy_sequences(
    from: &mut Connection,
    to: &mut Connection,
    excluded: &Excluded,
) -> anyhow::Result<()> {
    let sql = "SELECT oid::regclass FROM pg_class \
        WHERE relkind = 'S' AND relpersistence <> 't' AND oid <> ALL ($RELATIONS)";
    for names in from.column(&excluded.fill(sql)).await?.chunks(200) {
        let (wanted, found) = tokio::try_join!(positions(from, names), positions(to, names))?;
        let mut statements = String::new();
        for ((name, wanted), found) in names.iter().zip(&wanted).zip(&found) {
            if wanted != found {
                let [name, value, is_called] = [name, &wanted[0], &wanted[1]].map(|it| literal(it));
                statements += &format!("SELECT setval({name}, {value}, {is_called});");
            }
        }
        if !statements.is_empty() {
            to.run(&statements).await?;
            ensure!(
                positions(to, names).await? == wanted,
                "a sequence of the {} is in use",
                to.name
            );
        }
    }
    Ok(())
}

/// Returns `last_value` and `is_called` of each sequence.
async fn positions(server: &mut Connection, names: &[String]) -> anyhow::Result<Vec<[String; 2]>> {
    if !server.is_source() {
        let read = |name| format!("SELECT last_value, is_called FROM {name};");
        return server.rows(&names.iter().map(read).collect::<String>()).await;
    }
    // An owner can replace a sequence with a table, and planning that query would run its code.
    let known = list(names.iter().map(|name| format!("{}::regclass", literal(name))));
    let sql = format!("SELECT oid FROM pg_class WHERE relkind = 'S' AND oid IN ({known})");
    let oids: Result<Vec<u32>, _> =
        server.column(&sql).await?.iter().map(|it| it.parse()).collect();
    let read = |(at, name)| format!("SELECT {at} AS place, last_value, is_called FROM {name}");
    let query = Vec::from_iter(names.iter().enumerate().map(read)).join(" UNION ALL ");
    server.run("BEGIN").await?;
    as_owner::begin(server, "").await?;
    as_owner::bind(server, &query, &oids?).await?;
    let sql = format!("SELECT last_value, is_called FROM {VIEW} ORDER BY place; ROLLBACK");
    server.rows(&sql).await
}

/// Replaces the rows of each unlogged table that differs. With a state, `to` is the target.
pub(crate) async fn copy_tables(
    from: &mut Connection,
    to: &mut Connection,
    tables: &[Table],
    state: Option<&State>,
) -> anyhow::Result<()> {
    for table in tables.iter().filter(|table| !table.is_logged) {
        // Reading as the owner creates objects.
        let mode = if from.is_source() { "" } else { "READ ONLY" };
        let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ {mode}");
        from.run(&format!("{begin}; LOCK TABLE ONLY {} IN ACCESS SHARE MODE", table.name)).await?;
        let (expected, found) = rows::checksums(from, to, table, None).await?;
        if expected != found {
            if let Some(state) = state {
                state.begin(to).await?;
                to.run(&clear(table)).await?;
                rows::copy(from, to, table).await?;
            } else {
                to.run("BEGIN; SET LOCAL session_replication_role = replica").await?;
                rows::copy_back(from, to, table).await?;
            }
            to.run("COMMIT").await?;
            let checksum = mismatch::verify(from, to, table, None, "").await?;
            eprintln!("Copied {}: {checksum}", table.shown());
        }
        from.run("COMMIT").await?;
    }
    Ok(())
}

/// Returns the source's populated materialized views, each after those that it reads.
pub(crate) async fn materialized_views(
    source: &mut Connection,
    excluded: &Excluded,
) -> anyhow::Result<Vec<String>> {
    let sql = "WITH RECURSIVE reader (oid, depth) AS ( \
        SELECT oid, 0 FROM pg_class WHERE relkind = 'm' \
        UNION SELECT ev_class, depth + 1 FROM reader \
        JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = reader.oid \
        JOIN pg_rewrite r ON classid = 'pg_rewrite'::regclass AND objid = r.oid \
        WHERE ev_class <> reader.oid AND depth < 100) \
        SELECT oid::regclass FROM reader JOIN pg_class USING (oid) \
        WHERE relkind = 'm' AND relispopulated AND oid <> ALL ($RELATIONS) \
        GROUP BY oid ORDER BY max(depth), oid";
    source.column(&excluded.fill(sql)).await
}

/// No statement can write rows into a materialized view, so the server computes them.
pub(crate) async fn refresh(server: &mut Connection, views: &[String]) -> anyhow::Result<()> {
    for view in views {
        // Both servers refresh a view as its owner, restricted, so it may read other views.
        // The view's functions may expect the settings that applications have.
        let sql = format!(
            "SELECT set_config(name, '', true) FROM pg_settings \
             WHERE name = 'restrict_nonsystem_relation_kind'; \
             SET LOCAL search_path TO DEFAULT; SET LOCAL TimeZone TO DEFAULT; \
             SET LOCAL row_security = on; REFRESH MATERIALIZED VIEW {view}"
        );
        server.run(&sql).await.with_context(|| format!("cannot refresh {}", shown(view)))?;
        eprintln!("Refreshed {}", shown(view));
    }
    Ok(())
}
