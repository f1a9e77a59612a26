-- The source's tables that hold rows, with one row for each column.
WITH RECURSIVE floating (type, base) AS (
    SELECT oid, typname FROM pg_type
    WHERE typname IN ('float4', 'float8', 'point', 'box', 'circle', 'polygon', 'vector', 'halfvec')
        AND typtype = 'b'
    UNION
    SELECT t.oid, base FROM floating JOIN pg_type t ON type = t.typbasetype OR type = t.typelem AND t.typlen < 0
), keys AS (
    -- PostgreSQL does not log a deferrable key, and does not send generated columns.
    SELECT indrelid, indisprimary, indisreplident, (indkey::int2[])[0:indnkeyatts - 1] AS columns
    FROM pg_index
    WHERE (indisprimary OR indisreplident) AND indimmediate AND indisvalid AND NOT EXISTS (
        SELECT FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey) AND attgenerated <> '')
)
SELECT c.oid, nspname, relname, format('%I.%I', nspname, relname), relpersistence = 'p',
    greatest(reltuples, 0)::bigint,
    EXISTS (SELECT FROM pg_constraint WHERE confrelid = c.oid),
    CASE
        WHEN relreplident = 'f' OR identity.indrelid IS NOT NULL OR relpersistence <> 'p' THEN NULL
        WHEN relreplident = 'n' THEN 'NOTHING'
        ELSE coalesce((SELECT 'USING INDEX ' || quote_ident(i.relname)
            FROM pg_index JOIN pg_class i ON i.oid = indexrelid
            WHERE indrelid = c.oid AND indisreplident), 'DEFAULT')
    END,
    attname, format_type(atttypid, atttypmod), atttypid, atttypmod, attgenerated,
    attnum = ANY (coalesce(identity.columns, main.columns)), base
FROM pg_class c
JOIN pg_namespace n ON n.oid = relnamespace
LEFT JOIN keys identity ON identity.indrelid = c.oid
    AND (relreplident = 'd' AND identity.indisprimary OR relreplident = 'i' AND identity.indisreplident)
LEFT JOIN keys main ON main.indrelid = c.oid AND main.indisprimary
LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
LEFT JOIN floating ON type = atttypid
WHERE relkind = 'r' AND relpersistence <> 't' AND c.oid >= 16384
    AND nspname NOT IN ('pg_catalog', 'information_schema')
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
ORDER BY nspname, relname, attnum
