//! SHOW TABLES, which is a query over the catalog.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;

/// Parses the rest of `SHOW TABLES [FROM schema]` and returns the text of its query.
pub(crate) fn query(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    let schemas = match cursor.eat("from") {
        true => {
            let name = sql_values::identifier::quoted_identifier(&cursor.ident()?);
            // The cast fails for a missing schema.
            format!("n.oid = '{}'::text::regnamespace", name.replace('\'', "''"))
        }
        false => "(n.nspname = ANY (current_schemas(false)) OR n.oid = pg_my_temp_schema())".into(),
    };
    cursor.finish()?;
    Ok(format!(
        "SELECT n.nspname AS schema_name, c.relname AS table_name, \
         CASE c.relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' \
         WHEN 'p' THEN 'partitioned table' ELSE 'table' END AS type, \
         pg_get_userbyid(c.relowner) AS owner \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.relkind IN ('r', 'p', 'v', 'm') AND {schemas} ORDER BY 1, 2"
    ))
}
