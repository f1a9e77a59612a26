//! Gets the source's schema from `pg_dump`, and decides when each statement runs.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use cli_client::split::{Token, code_tokens, token};

use crate::connection::{APPLICATION, Connection, Endpoint};
use crate::scope::{Excluded, oids};
use crate::slot;
use crate::text::shown;

/// The statements of a dump.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Schema {
    /// Before the copy. A load into an empty table builds its indexes as it goes.
    pub early: Vec<String>,
    /// Once all tables are at one position: triggers, foreign keys, unvalidated constraints and
    /// [postponed indexes](Schema::postpone_indexes).
    pub late: Vec<String>,
    /// At the cutover: what makes a trigger fire even for replicated changes.
    pub last: Vec<String>,
}

impl Schema {
    /// Builds the plain indexes of tables with several chunks after the copy. Only a table's first chunk
    /// is ingested. Each later one would scatter its entries over the whole index, which the store then
    /// has to compact again and again.
    pub(crate) async fn postpone_indexes(
        &mut self,
        source: &mut Connection,
        chunk_rows: u64,
    ) -> anyhow::Result<()> {
        let sql = include_str!("late_indexes.sql").replace("$ROWS", &chunk_rows.to_string());
        let heads = source.column(&sql).await?;
        let is_late = |statement: &mut String| heads.iter().any(|head| statement.starts_with(head));
        self.late.splice(..0, self.early.extract_if(.., is_late));
        Ok(())
    }
}

/// Which objects a dump has.
pub(crate) struct Selection {
    flags: Vec<String>,
    /// The name and the table of each foreign key that references an excluded table.
    loose_keys: Vec<[String; 2]>,
    /// The source's `server_version_num`.
    version: u32,
    /// The statements that the dump lacks, which must precede its event triggers.
    omitted: Vec<String>,
}

impl Selection {
    pub(crate) async fn without(
        source: &mut Connection,
        excluded: &Excluded,
    ) -> anyhow::Result<Self> {
        // Before version 17, pg_dump can only be told which extensions to keep.
        let sql = "SELECT format('--exclude-schema=%I', nspname) FROM pg_namespace WHERE oid = ANY ($SCHEMAS) \
            UNION ALL SELECT format('--exclude-table=%s.%I', relnamespace::regnamespace, relname) \
            FROM pg_class WHERE oid = ANY ($RELATIONS) AND relnamespace <> ALL ($SCHEMAS) \
            UNION ALL SELECT format('--extension=%I', extname) FROM pg_extension \
            WHERE cardinality($EXTENSIONS) > 0 AND (oid <> ALL ($EXTENSIONS) OR extname = 'plpgsql')";
        let mut selection = Selection::new(source, sql, excluded).await?;
        if selection.version < 150_000 {
            selection.omitted = source.column(&excluded.fill(include_str!("public.sql"))).await?;
        }
        Ok(selection)
    }

    pub(crate) async fn only(
        source: &mut Connection,
        tables: &BTreeSet<u32>,
        excluded: &Excluded,
    ) -> anyhow::Result<Self> {
        let sql = format!(
            "SELECT format('--table=%s.%I', relnamespace::regnamespace, relname) \
             FROM pg_class WHERE oid = ANY ({})",
            oids(tables)
        );
        Selection::new(source, &sql, excluded).await
    }

    async fn new(
        source: &mut Connection,
        flags: &str,
        excluded: &Excluded,
    ) -> anyhow::Result<Self> {
        let keys = "SELECT quote_ident(conname), conrelid::regclass FROM pg_constraint \
            WHERE confrelid = ANY ($RELATIONS)";
        let flags = source.column(&excluded.fill(flags)).await?;
        let loose_keys = source.rows(&excluded.fill(keys)).await?;
        let version = slot::version(source).await?;
        Ok(Selection { flags, loose_keys, version, omitted: Vec::new() })
    }

    fn keeps(&self, statement: &str) -> bool {
        self.loose_keys.iter().all(|[name, table]| {
            !statement.contains(&format!(" {table}\n    ADD CONSTRAINT {name} FOREIGN KEY "))
                && !is_comment_on(statement, &format!("{name} ON {table}"))
        })
    }
}

/// True if a statement comments on a constraint, whose name includes its table or domain.
pub(crate) fn is_comment_on(statement: &str, name: &str) -> bool {
    statement.starts_with(&format!("COMMENT ON CONSTRAINT {name} IS "))
}

pub(crate) async fn read(
    program: &Path,
    source: &Endpoint,
    snapshot: Option<&str>,
    selection: &Selection,
) -> anyhow::Result<Schema> {
    let mut command = Command::new(program);
    command.args(["--schema-only", "--no-password", "--encoding=UTF8", "--no-tablespaces"]);
    command.args(["--no-publications", "--no-subscriptions", "--lock-wait-timeout=60s"]);
    command.args(snapshot.map(|name| format!("--snapshot={name}"))).args(&selection.flags);
    for name in ["PGSERVICE", "PGHOSTADDR", "MERIDIAN_FROM", "MERIDIAN_TO"] {
        command.env_remove(name);
    }
    let options = source.config.get("options").unwrap_or_default();
    command.envs(source.config.environment()).env("PGAPPNAME", APPLICATION);
    command.env("PGOPTIONS", format!("{options} -c standard_conforming_strings=on"));
    let output = tokio::task::spawn_blocking(move || command.stdin(Stdio::null()).output()).await?;
    let advice = "--pg-dump must name a pg_dump that is at least as new as the source";
    let output = output.with_context(|| format!("cannot run {}: {advice}", program.display()))?;
    let errors = shown(&String::from_utf8_lossy(&output.stderr).trim().replace('\n', " "));
    ensure!(output.status.success(), "pg_dump failed ({advice}): {errors}");
    let mut schema = arrange(str::from_utf8(&output.stdout)?)?;
    schema.late.retain(|statement| selection.keeps(statement));
    if selection.version >= 170_000 {
        schema.early.iter_mut().for_each(spell_out_all);
    }
    schema.early.splice(..0, selection.omitted.iter().cloned());
    Ok(schema)
}

/// Lists the privileges of GRANT ALL on tables. They include MAINTAIN from PostgreSQL 17 on, but not in
/// a session of Meridian that reports version 15.
fn spell_out_all(statement: &mut String) {
    if !statement.starts_with("GRANT ") && !statement.starts_with("ALTER DEFAULT PRIVILEGES ") {
        return;
    }
    let tokens = Vec::from_iter(code_tokens(statement).map(|(_, at, word)| (at, word)));
    let start = tokens.windows(4).find_map(|words| match words {
        [(_, "GRANT"), (at, "ALL"), (_, "ON"), (_, "TABLE" | "TABLES")] => Some(*at),
        _ => None,
    });
    if let Some(start) = start {
        let all = "SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER, MAINTAIN";
        statement.replace_range(start..start + "ALL".len(), all);
    }
}

/// Orders the statements of partitions whose parent already has its indexes. Attaching a table then
/// attaches its indexes too, and would create those that it does not have yet.
pub(crate) fn attach_last(statements: &[String]) -> Vec<&String> {
    let attaches = |statement: &&String| {
        let words = Vec::from_iter(code_tokens(statement).map(|(_, _, word)| word));
        words.windows(2).any(|pair| pair == ["ATTACH", "PARTITION"])
    };
    let (last, mut first): (Vec<_>, Vec<_>) = statements.iter().partition(attaches);
    first.extend(last.into_iter().filter(|statement| !statement.starts_with("ALTER INDEX")));
    first
}

/// Returns the table of a statement in [`Schema::late`] or [`Schema::last`]: its first qualified name.
pub(crate) fn subject(statement: &str) -> Option<String> {
    let words = Vec::from_iter(code_tokens(statement).map(|(_, _, word)| word));
    words.windows(3).find(|name| name[1] == ".").map(<[&str]>::concat)
}

fn arrange(dump: &str) -> anyhow::Result<Schema> {
    let mut schema = Schema::default();
    for statement in split(dump)? {
        // pg_dump writes keywords in capitals, and quotes every name that has any.
        let words = code_tokens(statement).filter(|(kind, ..)| *kind == Token::Word);
        let words: Vec<_> = words.map(|(_, _, word)| word).collect();
        let has = |phrase: [&str; 2]| words.windows(2).any(|pair| pair == phrase);
        let part = match words[..] {
            // The connections have their own settings.
            ["SET", ..] | ["SELECT", "pg_catalog", "set_config", ..] => continue,
            ["ALTER", ..] if has(["ALWAYS", "TRIGGER"]) || has(["REPLICA", "TRIGGER"]) => {
                &mut schema.last
            }
            ["ALTER", ..] if has(["FOREIGN", "KEY"]) || has(["NOT", "VALID"]) => &mut schema.late,
            ["ALTER", ..] if has(["DISABLE", "TRIGGER"]) => &mut schema.late,
            ["CREATE", "TRIGGER" | "CONSTRAINT", ..]
            | ["COMMENT", "ON", "TRIGGER" | "CONSTRAINT", ..] => &mut schema.late,
            _ => &mut schema.early,
        };
        part.push(statement.to_owned());
    }
    Ok(schema)
}

/// Returns the statements without their semicolons. Unlike the shell's rule for bodies, this one
/// accepts a parameter named `begin`.
fn split(dump: &str) -> anyhow::Result<Vec<&str>> {
    let mut statements = Vec::new();
    let mut start = None;
    let mut at = 0;
    let mut depth = 0_usize;
    let mut previous = "";
    while at < dump.len() {
        let (kind, end) = token(dump, at);
        let mut end = end.unwrap_or(dump.len());
        let text = &dump[at..end];
        match text {
            _ if kind == Token::Comment || text.trim_ascii().is_empty() => {
                at = end;
                continue;
            }
            // A command for psql, such as \restrict.
            "\\" if start.is_none() => end = dump[at..].find('\n').map_or(dump.len(), |n| at + n),
            ";" if depth == 0 => statements.extend(start.take().map(|start| &dump[start..at])),
            "(" | "CASE" => depth += 1,
            "ATOMIC" if previous == "BEGIN" => depth += 1,
            ")" | "END" => depth = depth.saturating_sub(1),
            _ => start = start.or(Some(at)),
        }
        previous = text;
        at = end;
    }
    ensure!(start.is_none(), "the output of pg_dump ends within a statement");
    Ok(statements)
}

/// Returns the beginning of a statement, for messages.
pub(crate) fn summary(statement: &str) -> String {
    let words = statement.split_whitespace().flat_map(|word| word.chars().chain([' ']));
    let text: String = words.take(120).collect();
    shown(text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_split_and_ordered_whatever_the_names_say() {
        let early = [
            "CREATE FUNCTION f(begin date) RETURNS int BEGIN ATOMIC SELECT CASE WHEN a THEN 1 END; END",
            "ALTER TABLE \"x; FOREIGN KEY\n\\\" ADD CONSTRAINT k PRIMARY KEY (always, trigger)",
            "CREATE FUNCTION g() RETURNS int AS $_$ BEGIN; $$ $_$",
        ];
        let late = [
            "ALTER TABLE t ADD CONSTRAINT c CHECK (a > 0) NOT VALID",
            "CREATE TRIGGER r AFTER INSERT ON t EXECUTE FUNCTION g()",
            "ALTER TABLE ONLY t ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES u(a)",
        ];
        let last = ["ALTER TABLE t ENABLE ALWAYS TRIGGER r"];
        let all = [&late[..1], &early, &last, &late[1..]].concat().join(";\n-- it's\n");
        let dump = format!("\\restrict a1\nSET a = 0;\n{all};\n\\unrestrict a1\n");
        let schema = arrange(&dump).unwrap();
        assert_eq!(schema.early, early);
        assert_eq!(schema.late, late);
        assert_eq!(schema.last, last);
        assert!(arrange("CREATE TABLE t (").is_err());
    }
}
