//! Reads the objects of a history from PostgreSQL's catalog.

use crate::compare::session::Session;

/// Lists all user-defined objects. Names are qualified only where the search path requires it.
const OBJECTS: &str = "
    SELECT relkind::text, oid::regclass::text, '', '' FROM pg_class WHERE oid >= 16384
        AND relnamespace <> 'pg_toast'::regnamespace
    UNION ALL SELECT 'column', quote_ident(attname), attrelid::regclass::text,
        CASE WHEN attgenerated <> '' THEN 'generated' WHEN typtype = 'e' THEN 'enum ' || t.oid::regtype
            WHEN typtype = 'c' THEN 'composite' WHEN typtype = 'd' THEN 'timestamptz' ELSE typname END
        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid >= 16384 AND attnum > 0
    UNION ALL SELECT 'constraint', quote_ident(conname), conrelid::regclass::text, ''
        FROM pg_constraint WHERE conrelid >= 16384 AND conparentid = 0
    UNION ALL SELECT CASE typtype WHEN 'e' THEN 'enum' ELSE 'domain' END, oid::regtype::text, '', ''
        FROM pg_type WHERE oid >= 16384 AND typtype IN ('e', 'd')
    UNION ALL SELECT 'label', quote_literal(enumlabel), enumtypid::regtype::text, '' FROM pg_enum
    UNION ALL SELECT 'function', oid::regprocedure::text, '', '' FROM pg_proc
        WHERE oid >= 16384 AND prorettype = 'int'::regtype
    UNION ALL SELECT 'schema', nspname, '', '' FROM pg_namespace WHERE oid >= 16384
    ORDER BY 1, 3, 2";

/// A user-defined object.
pub(super) struct Object {
    /// The `relkind` of a relation, or a word such as `column`.
    kind: String,
    /// The name, as SQL.
    pub(super) name: String,
    /// The table of a column or constraint, or the type of a label.
    parent: String,
    /// The type of a column.
    pub(super) ty: String,
}

/// The objects of a database.
pub(super) struct Schema(Vec<Object>);

impl Schema {
    pub(super) async fn read(session: &Session) -> anyhow::Result<Schema> {
        let rows = session.rows(OBJECTS).await?.into_iter().filter_map(|row| row.try_into().ok());
        Ok(Schema(
            rows.map(|[kind, name, parent, ty]: [String; 4]| Object { kind, name, parent, ty })
                .collect(),
        ))
    }

    /// Lists the objects of some kinds that belong to `parent`, which is empty for relations.
    pub(super) fn find(&self, kinds: &[&str], parent: &str) -> Vec<&Object> {
        self.0.iter().filter(|one| kinds.contains(&&*one.kind) && one.parent == parent).collect()
    }
}

/// Returns queries that read every table and view, and the rows of every partial index.
pub(super) async fn queries(session: &Session) -> anyhow::Result<Vec<String>> {
    session.rows("BEGIN; SET LOCAL datestyle = 'ISO'").await?;
    let text = "
        SELECT 'SELECT * FROM ' || oid::regclass FROM pg_class
            WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm')
        UNION SELECT format('SELECT %s FROM %s WHERE %s ORDER BY 1', pg_get_indexdef(indexrelid, 1, false),
            indrelid::regclass, pg_get_expr(indpred, indrelid)) FROM pg_index WHERE indpred IS NOT NULL
        ORDER BY 1; COMMIT";
    Ok(session.rows(text).await?.concat())
}
