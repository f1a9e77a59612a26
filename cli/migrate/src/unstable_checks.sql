-- The checks of a table, its ancestors and its domains that a stored row may fail, ancestors' first.
-- Each has its name, and the statements that drop, restore and validate it.
WITH RECURSIVE ancestors (oid, depth) AS (
    SELECT $TABLE::oid, 0
    UNION SELECT inhparent, depth + 1 FROM ancestors a JOIN pg_inherits ON inhrelid = a.oid
), types (oid) AS (
    SELECT reltype FROM pg_class WHERE oid = $TABLE
    UNION SELECT part FROM types JOIN pg_type t USING (oid), LATERAL (
        VALUES (typbasetype), (typelem) UNION SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid) AS parts (part)
), checks AS (
    SELECT c.*, depth, CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype ELSE conrelid::regclass::text END AS holder,
        CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype ELSE 'TABLE ' || conrelid::regclass END AS altered,
        obj_description(c.oid, 'pg_constraint') AS comment
    FROM pg_constraint c LEFT JOIN ancestors a ON a.oid = conrelid
    WHERE contype = 'c' AND c.oid >= 16384 AND (a.oid IS NOT NULL OR conrelid = 0 AND contypid IN (TABLE types))
        AND (NOT convalidated OR conbin::text ~ 'SQLVALUEFUNCTION' OR EXISTS (
            SELECT FROM regexp_matches(conbin::text, 'funcid (\d+)', 'g') found, pg_proc p JOIN pg_language l ON l.oid = prolang
            WHERE p.oid = found[1]::oid AND (provolatile <> 'i' OR p.oid >= 16384 AND lanname NOT IN ('c', 'internal'))))
)
SELECT format('%I ON %s', conname, holder), format('ALTER %s DROP CONSTRAINT %I', altered, conname),
    -- An inherited check returns with its parent's.
    CASE coninhcount WHEN 0 THEN concat(
        format('ALTER %s ADD CONSTRAINT %I %s', altered, conname, pg_get_constraintdef(oid)),
        CASE WHEN convalidated THEN ' NOT VALID' END,
        CASE WHEN comment IS NOT NULL THEN format('; COMMENT ON CONSTRAINT %I ON %s IS %L', conname, holder, comment) END) END,
    CASE WHEN convalidated AND coninhcount = 0 AND conrelid <> 0 THEN format('ALTER %s VALIDATE CONSTRAINT %I', altered, conname) END
FROM checks ORDER BY depth DESC, conname
