//! Copies large objects, which the stream does not carry.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};

use crate::connection::Connection;
use crate::state::{LARGE_OBJECTS, State};
use crate::text::{literal, quote};

const CHUNK_BYTES: u64 = 1 << 20;

/// Objects in one transaction.
const AT_ONCE: usize = 100;

/// Makes the large objects of `to` equal to those of `from`. With a state, `from` is the source, and
/// only objects that have changed since the last call are copied.
pub(crate) async fn copy(
    from: &mut Connection,
    to: &mut Connection,
    state: Option<&State>,
) -> anyhow::Result<()> {
    // Each write of a page gives it a new xmin, but a restored server uses the same ones again, so they
    // count only until a restart. Other users have to read the contents.
    let version = match state {
        None => "NULL",
        Some(_) if from.holds("has_table_privilege('pg_largeobject', 'SELECT')").await? => {
            "(SELECT md5(string_agg(pageno || ':' || p.xmin, ',' ORDER BY pageno) \
             || pg_postmaster_start_time()) \
             FROM pg_largeobject p WHERE loid = m.oid)"
        }
        Some(_) => "md5(lo_get(m.oid))",
    };
    from.run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
    let sql = format!(
        "SELECT m.oid, md5(ROW({version}, lomowner, lomacl, obj_description(m.oid, 'pg_largeobject'))::text) \
         FROM pg_largeobject_metadata m"
    );
    let wanted: BTreeMap<_, _> = from.rows(&sql).await?.into_iter().map(Into::into).collect();
    let mut present: BTreeMap<String, String> = BTreeMap::new();
    let existing = to.column("SELECT oid FROM pg_largeobject_metadata").await?;
    let mut copied = if state.is_some() { LARGE_OBJECTS.read(to).await? } else { BTreeMap::new() };
    for oid in existing {
        present.insert(oid.clone(), copied.remove(&oid).unwrap_or_default());
    }
    let all = wanted.keys().chain(present.keys().filter(|oid| !wanted.contains_key(*oid)));
    let changed: Vec<_> = all.filter(|oid| wanted.get(*oid) != present.get(*oid)).collect();
    for objects in changed.chunks(AT_ONCE) {
        match state {
            Some(state) => state.begin(to).await?,
            None => to.run("BEGIN").await?,
        }
        for &key in objects {
            let oid: u32 = key.parse()?;
            if present.contains_key(key) {
                to.run(&format!("SELECT lo_unlink({oid})")).await?;
            }
            if wanted.contains_key(key) {
                let outcome = copy_one(from, to, oid).await;
                outcome.with_context(|| format!("cannot copy large object {oid}"))?;
            }
        }
        if state.is_some() {
            let versions = objects.iter().filter_map(|oid| wanted.get_key_value(*oid));
            LARGE_OBJECTS.write(to, versions.map(|(oid, it)| (oid.clone(), it.clone()))).await?;
        }
        to.run("COMMIT").await?;
    }
    if !changed.is_empty() {
        eprintln!("Copied and verified large objects: {}", changed.len());
    }
    from.run("COMMIT").await
}

async fn copy_one(from: &mut Connection, to: &mut Connection, oid: u32) -> anyhow::Result<()> {
    to.run(&format!("SELECT lo_create({oid})")).await?;
    for offset in (0..).map(|chunk: u64| chunk * CHUNK_BYTES) {
        let read = format!("SELECT lo_get({oid}, {offset}, {CHUNK_BYTES})");
        let data = from.value(&read).await?;
        // The text is `\x` and two digits for each byte.
        let length = data.len().saturating_sub(2) as u64 / 2;
        if length > 0 {
            to.run(&format!("SELECT lo_put({oid}, {offset}, {})", literal(&data))).await?;
            ensure!(to.value(&read).await? == data, "the copy differs");
        }
        if length < CHUNK_BYTES {
            break;
        }
    }
    let object = format!("LARGE OBJECT {oid}");
    let row = format!("FROM pg_largeobject_metadata m WHERE m.oid = {oid}");
    let sql =
        format!("SELECT pg_get_userbyid(lomowner), obj_description({oid}, 'pg_largeobject') {row}");
    let [owner, comment] = from.row(&sql).await?;
    let mut statements = format!("ALTER {object} OWNER TO {};", quote(&owner));
    if !comment.is_empty() {
        statements += &format!("COMMENT ON {object} IS {};", literal(&comment));
    }
    let sql = format!(
        "SELECT privilege_type, \
         CASE grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(grantee)) END, \
         CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END \
         FROM (SELECT * {row}) o, aclexplode(lomacl) WHERE grantee <> lomowner"
    );
    for [privilege, role, option] in from.rows(&sql).await? {
        statements += &format!("GRANT {privilege} ON {object} TO {role}{option};");
    }
    to.run(&statements).await
}
