-- The beginning of CREATE INDEX for each index that is built after the copy of a table with over $ROWS rows.
-- Nothing may need it earlier: it enforces nothing, the follower finds rows by their key, and no other
-- statement of the dump names it. It calls no user's code, so it needs no search path.
SELECT format('CREATE INDEX %I ON %I.%I USING ', i.relname, nspname, t.relname)
FROM pg_index JOIN pg_class i ON i.oid = indexrelid JOIN pg_class t ON t.oid = indrelid
JOIN pg_namespace n ON n.oid = t.relnamespace
WHERE t.relkind = 'r' AND t.relpersistence = 'p' AND greatest(t.reltuples, pg_stat_get_live_tuples(t.oid)) > $ROWS
    AND NOT (indisunique OR indisexclusion OR indisclustered OR i.relispartition)
    AND EXISTS (SELECT FROM pg_index own WHERE own.indrelid = t.oid AND own.indisprimary AND own.indimmediate)
    AND obj_description(i.oid, 'pg_class') IS NULL
    AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = i.oid AND attstattarget >= 0)
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (i.tableoid, i.oid)
        AND refclassid NOT IN ('pg_class'::regclass, 'pg_opclass'::regclass, 'pg_collation'::regclass))
