-- The tables whose stored expressions could misuse the rights of the role that evaluates them.
-- The second column is true if PostgreSQL's planner may evaluate one for any query of the table.
WITH RECURSIVE expression (relation, owner, tree, is_planned) AS (
    SELECT c.oid, relowner, tree, is_planned FROM pg_class c JOIN (
        SELECT indrelid, concat(indexprs, indpred), true FROM pg_index
        UNION ALL SELECT stxrelid, stxexprs::text, true FROM pg_statistic_ext
        UNION ALL SELECT conrelid, conbin::text, false FROM pg_constraint
        UNION ALL SELECT relid, partexprs::text, false FROM pg_partitioned_table, pg_partition_tree(partrelid)
        UNION ALL SELECT adrelid, adbin::text, false FROM pg_attrdef
            JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE attgenerated <> ''
    ) AS e (relation, tree, is_planned) ON relation = c.oid
    WHERE c.oid >= 16384
), part (whole, type) AS (
    SELECT oid, unnest(ARRAY[typbasetype, typelem]) FROM pg_type
    UNION ALL SELECT t.oid, atttypid FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
    UNION ALL SELECT unnest(ARRAY[rngtypid, rngmultitypid]), rngsubtype FROM pg_range
    UNION ALL SELECT contypid, found[1]::oid FROM pg_constraint, regexp_matches(conbin::text, ':resulttype (\d+)', 'g') found
), used (relation, type, is_planned) AS (
    SELECT oid, reltype, false FROM pg_class WHERE oid >= 16384 AND relkind = 'r'
    UNION SELECT relation, found[1]::oid, is_planned FROM expression, regexp_matches(tree, ':resulttype (\d+)', 'g') found
    UNION SELECT relation, part.type, is_planned FROM used JOIN part ON whole = used.type WHERE part.type >= 16384
), code AS (
    TABLE expression
    UNION ALL SELECT relation, typowner, conbin::text, is_planned
    FROM used JOIN pg_type t ON t.oid = type JOIN pg_constraint ON contypid = type
)
SELECT relation, bool_or(is_planned)
FROM code, regexp_matches(tree, 'funcid (\d+)', 'g') found, pg_proc p JOIN pg_language l ON l.oid = prolang
WHERE p.oid = found[1]::oid
    AND (provolatile = 'v' OR p.oid >= 16384 AND lanname NOT IN ('c', 'internal')
        -- These stable functions read a view, check a domain or call a cast that their arguments name.
        OR provolatile = 's' AND (proname ~ '_to_xml|^(domain|record|array|range|multirange)_(in|recv)$|_(populate|to)_record'
            OR proname ~ 'json' AND tree ~ 'type(id)? \d{5}' AND EXISTS (SELECT FROM pg_cast
                WHERE oid >= 16384 AND castfunc <> 0 AND casttarget IN ('json'::regtype, 'jsonb'::regtype))))
    AND NOT (pg_has_role(owner, session_user, 'MEMBER') AND pg_has_role(proowner, session_user, 'MEMBER'))
GROUP BY relation
