//! Checks the names in function bodies, which both servers resolve only when a statement runs.
//!
//! A body's tokens show which functions, operators, types and relations it may use. The source's catalog
//! says which of those exist, and the target binds a query of each.

use std::collections::{BTreeMap, BTreeSet};

use cli_client::split::{Token, code_tokens, is_one_of};

use crate::connection::Connection;
use crate::findings::Findings;
use crate::scope::{self, Excluded};
use crate::tables::Table;
use crate::text::{list, literal};

const OPERATOR_CHARACTERS: &str = "+-*/<>=~!@#%^&|`?";

/// In their arguments, FROM precedes a value.
const CALLS_WITH_FROM: &str = "extract overlay substring trim";

/// The errors for an unknown name or feature.
const MISSING: [&str; 6] = ["42883", "42704", "42P01", "3F000", "0A000", "42501"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Use {
    /// `function`, `operator`, `type` or `relation`.
    kind: &'static str,
    name: String,
    /// The number of a call's arguments.
    arguments: usize,
    is_qualified: bool,
}

/// A user's function whose body is a string.
struct Routine {
    oid: u32,
    name: String,
    signature: String,
    is_sql: bool,
    has_path: bool,
    uses: BTreeSet<Use>,
}

async fn routines(source: &mut Connection, excluded: &Excluded) -> anyhow::Result<Vec<Routine>> {
    // The target binds a SQL body by itself, unless it is polymorphic.
    let sql = "SELECT p.oid, proname, p.oid::regprocedure, lanname = 'sql' AND NOT EXISTS \
        (SELECT FROM pg_type t WHERE t.oid = ANY (proargtypes) AND typtype = 'p'), \
        EXISTS (SELECT FROM unnest(proconfig) setting WHERE setting ^@ 'search_path='), prosrc \
        FROM pg_proc p JOIN pg_language l ON l.oid = prolang \
        WHERE p.oid >= 16384 AND lanname IN ('sql', 'plpgsql') AND pronamespace <> ALL ($SCHEMAS) \
        AND pronamespace::regnamespace::text !~ '^pg_' AND NOT EXISTS (SELECT FROM pg_depend \
        WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e')) ORDER BY proname, p.oid";
    let routine = |[oid, name, signature, is_sql, has_path, body]: [String; 6]| {
        let is_sql = is_sql == "t";
        let has_path = has_path == "t";
        Ok(Routine { oid: oid.parse()?, name, signature, is_sql, has_path, uses: uses(&body) })
    };
    source.rows(&excluded.fill(sql)).await?.into_iter().map(routine).collect()
}

fn uses(body: &str) -> BTreeSet<Use> {
    let tokens: Vec<_> = code_tokens(body).collect();
    let text = |at: usize| tokens.get(at).map_or("", |token| token.2);
    let is_name = |at: usize| matches!(tokens.get(at), Some((Token::Word | Token::QuotedName, ..)));
    let is_symbol = |at: usize| text(at).len() == 1 && OPERATOR_CHARACTERS.contains(text(at));
    let is_joined = |at: usize| at > 0 && tokens[at - 1].1 + 1 == tokens[at].1;
    let mut found = BTreeSet::new();
    let mut is_declaring = false;
    // The token before each open parenthesis, and the names of WITH queries.
    let mut openers = Vec::new();
    let mut queries = Vec::new();
    for at in 0..tokens.len() {
        match text(at) {
            "(" => openers.push(text(at.wrapping_sub(1))),
            ")" => openers.truncate(openers.len().saturating_sub(1)),
            _ => {}
        }
        let has_own_from = openers.last().is_some_and(|it| is_one_of(it, CALLS_WITH_FROM));
        let is_qualified = text(at.wrapping_sub(1)) == ".";
        let before = at.wrapping_sub(if is_qualified { 3 } else { 1 });
        let mut add =
            |kind, name, arguments| found.insert(Use { kind, name, arguments, is_qualified });
        if is_symbol(at) && !(is_symbol(at.wrapping_sub(1)) && is_joined(at)) {
            let rest = (at + 1..).take_while(|next| is_symbol(*next) && is_joined(*next));
            add("operator", [at].into_iter().chain(rest).map(text).collect(), 0);
        }
        if is_one_of(text(at), "declare begin") {
            is_declaring = is_one_of(text(at), "declare");
        }
        if !is_name(at) || text(at + 1) == "." {
            continue;
        }
        let name = match text(at).strip_prefix('"') {
            Some(rest) => rest.strip_suffix('"').unwrap_or(rest).replace("\"\"", "\""),
            None => text(at).to_ascii_lowercase(),
        };
        let earlier = text(before.wrapping_sub(1));
        let follows_keyword = is_one_of(text(before), "from join update")
            && !is_one_of(earlier, "distinct")
            || is_one_of(text(before), "into") && is_one_of(earlier, "insert merge");
        if is_one_of(text(before), "with recursive")
            || text(before) == "," && is_one_of(text(at + 1), "as") && text(at + 2) == "("
        {
            queries.push(name);
        } else if text(before) == ":" && earlier == ":"
            || is_declaring && is_name(before) && is_one_of(earlier, "declare ; constant")
        {
            add("type", name, 0);
        } else if text(at + 1) == "(" && !is_one_of(text(before), "into") {
            add("function", name, count_arguments(tokens[at + 2..].iter().map(|it| it.2)));
        } else if follows_keyword && !has_own_from && (is_qualified || !queries.contains(&name)) {
            add("relation", name, 0);
        }
    }
    found
}

/// Counts the arguments in the tokens after an opening parenthesis.
fn count_arguments<'a>(tokens: impl Iterator<Item = &'a str>) -> usize {
    let mut depth = 0;
    let mut count = 0;
    for token in tokens {
        match token {
            ")" | "]" if depth == 0 => break,
            ")" | "]" => depth -= 1,
            "(" | "[" => depth += 1,
            "," if depth == 0 => count += 1,
            _ => {}
        }
        count = count.max(1);
    }
    count
}

/// An object of the source that a use may mean.
struct Candidate {
    is_built_in: bool,
    /// A query that binds if the target has it. It is empty for a function that the dump creates.
    probe: String,
}

async fn candidates<'a>(
    source: &mut Connection,
    routines: &'a [Routine],
    excluded: &Excluded,
) -> anyhow::Result<BTreeMap<&'a Use, Vec<Candidate>>> {
    let all: BTreeSet<_> = routines.iter().flat_map(|routine| &routine.uses).collect();
    let (all, mut found) = (Vec::from_iter(all), BTreeMap::<_, Vec<_>>::new());
    for some in all.chunks(1_000) {
        let row = |(at, it): (usize, &&Use)| {
            format!("({at}, '{}', {}::name, {})", it.kind, literal(&it.name), it.arguments)
        };
        let sql = excluded.fill(include_str!("candidates.sql"));
        let sql = sql.replace("$USES", &list(some.iter().enumerate().map(row)));
        for [at, is_built_in, probe] in source.rows(&sql).await? {
            let candidate = Candidate { is_built_in: is_built_in == "t", probe };
            found.entry(some[at.parse::<usize>()?]).or_default().push(candidate);
        }
    }
    Ok(found)
}

/// Lists what the bodies need and the target lacks. Its open transaction has the schema, which
/// `statements` have created, and the applications' search path.
pub(crate) async fn check(
    source: &mut Connection,
    target: &mut Connection,
    statements: &[String],
    excluded: &Excluded,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let remedy = "Rewrite it before the migration, unless nothing runs that part of it.";
    let routines = routines(source, excluded).await?;
    let mut missing = BTreeMap::new();
    for (used, candidates) in candidates(source, &routines, excluded).await? {
        if let Some(message) = probe(target, &candidates).await? {
            missing.insert(used, message);
        }
    }
    for routine in routines.iter().filter(|routine| !routine.is_sql) {
        for (used, message) in routine.uses.iter().filter_map(|it| missing.get_key_value(it)) {
            let what = format!(
                "Function {} will fail on Meridian where it uses the {} {}: {message}.",
                routine.signature, used.kind, used.name
            );
            findings.risk(what, remedy);
        }
    }
    target.run("SET LOCAL check_function_bodies = on").await?;
    for statement in statements {
        let definition = statement.strip_prefix("CREATE ").unwrap_or_default();
        if (definition.starts_with("FUNCTION ") || definition.starts_with("PROCEDURE "))
            && let Some(error) = target.attempt(&format!("CREATE OR REPLACE {definition}")).await?
        {
            let name = definition.split_once('(').unwrap_or_default().0;
            let name = name.split_once(' ').unwrap_or_default().1;
            let what = format!(
                "Function {name} will fail on Meridian: {} (SQLSTATE {}).",
                error.message, error.code
            );
            findings.risk(what, remedy);
        }
    }
    Ok(())
}

/// Returns the target's error if it has none of the candidates.
async fn probe(
    target: &mut Connection,
    candidates: &[Candidate],
) -> anyhow::Result<Option<String>> {
    let mut message = None;
    for Candidate { probe, .. } in candidates {
        if probe.is_empty() {
            return Ok(None);
        }
        match target.attempt(&format!("PREPARE probe AS {probe}; DEALLOCATE probe")).await? {
            Some(error) if MISSING.contains(&error.code.as_str()) => message = Some(error.message),
            _ => return Ok(None),
        }
    }
    Ok(message)
}

/// Returns each function that a write of these tables runs and that needs a search path, with a name
/// that shows it.
pub(crate) async fn needing_a_path(
    source: &mut Connection,
    tables: &[Table],
    excluded: &Excluded,
) -> anyhow::Result<Vec<(String, String)>> {
    let sql = format!(
        "SELECT DISTINCT refobjid FROM pg_depend WHERE refclassid = 'pg_proc'::regclass \
         AND (classid, objid) IN (WITH own AS (SELECT unnest({})) \
         SELECT tableoid, oid FROM pg_class WHERE oid IN (TABLE own) \
         OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid IN (TABLE own)) \
         UNION SELECT tableoid, oid FROM pg_constraint WHERE conrelid IN (TABLE own) \
         OR contypid IN (SELECT atttypid FROM pg_attribute WHERE attrelid IN (TABLE own) AND attnum > 0 \
         AND NOT attisdropped) \
         UNION SELECT d.tableoid, d.oid FROM pg_attrdef d JOIN pg_attribute \
         ON (attrelid, attnum) = (adrelid, adnum) WHERE attgenerated <> '' AND adrelid IN (TABLE own))",
        scope::oids(tables.iter().filter(|table| table.is_logged).map(|table| &table.oid))
    );
    let called = source.column(&sql).await?;
    let routines = routines(source, excluded).await?;
    let candidates = candidates(source, &routines, excluded).await?;
    let mut due: Vec<_> =
        routines.iter().filter(|it| called.contains(&it.oid.to_string())).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(routine) = due.pop() {
        // Its own path also applies to the functions that it calls.
        if routine.has_path || !seen.insert(routine.oid) {
            continue;
        }
        let needs_path = |it: &&Use| {
            let candidates = candidates.get(it).filter(|_| !it.is_qualified);
            candidates.is_some_and(|all| all.iter().all(|it| !it.is_built_in))
        };
        let example = routine.uses.iter().find(needs_path);
        found.extend(example.map(|it| (routine.signature.clone(), it.name.clone())));
        for call in routine.uses.iter().filter(|it| it.kind == "function" && it.is_qualified) {
            due.extend(routines.iter().filter(|it| it.name == call.name));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_show_what_a_body_uses() {
        let body = "DECLARE p path; BEGIN -- no(1)
            INSERT INTO s.log (a) SELECT F(g(), ARRAY[1, 2], 'h(1)')::\"T\" ?@> s.k(1) FROM t
            WHERE a IS DISTINCT FROM b; WITH w AS (SELECT trim(FROM c)) SELECT 1 INTO v FROM w; END";
        let shown =
            |it: Use| format!("{} {} {} {}", it.kind, it.name, it.arguments, it.is_qualified);
        let expected = [
            "function as 1 false",
            "function f 3 false",
            "function g 0 false",
            "function k 1 true",
            "function trim 1 false",
            "operator ?@> 0 false",
            "relation log 0 true",
            "relation t 0 false",
            "type T 0 false",
            "type path 0 false",
        ];
        assert_eq!(Vec::from_iter(uses(body).into_iter().map(shown)), expected);
    }
}
