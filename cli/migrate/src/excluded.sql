-- The objects that the patterns name, with what belongs to them.
WITH RECURSIVE patterns (schemas, tables, extensions) AS (
    SELECT $PATTERNS
), spaces AS (
    SELECT oid FROM pg_namespace, patterns WHERE nspname LIKE ANY (schemas)
), relations AS (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, patterns
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND relpersistence <> 't'
        AND (n.oid IN (TABLE spaces) OR relname LIKE ANY (tables) OR nspname || '.' || relname LIKE ANY (tables)
            OR format('%I.%I', nspname, relname) LIKE ANY (tables))
    -- Partitions and owned sequences depend on their table in these ways.
    UNION SELECT c.oid FROM relations r
        JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = r.oid AND deptype IN ('a', 'i')
        JOIN pg_class c ON classid = 'pg_class'::regclass AND objid = c.oid AND relkind IN ('r', 'p', 'S', 'f')
)
SELECT 'schema', oid FROM spaces
UNION ALL SELECT 'table', oid FROM relations
UNION ALL SELECT 'extension', oid FROM pg_extension, patterns
WHERE extname LIKE ANY (extensions) OR extnamespace IN (TABLE spaces)
