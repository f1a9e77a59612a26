-- A hash of each definition in the source. It leaves out what VACUUM, ANALYZE, TRUNCATE and REINDEX change.
-- The hash of a partition also covers the objects that go when it is dropped or detached.
WITH spaces AS (
    SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'meridian_read_only')
        AND oid <> ALL ($SCHEMAS)
), relations AS (
    SELECT * FROM pg_class WHERE relnamespace IN (SELECT oid FROM spaces) AND relkind NOT IN ('i', 'I') AND oid <> ALL ($RELATIONS)
), parts (class, object, definition) AS (
    SELECT tableoid, oid, x::text FROM pg_namespace x WHERE oid IN (SELECT oid FROM spaces)
    UNION ALL SELECT 'pg_class'::regclass, oid, (relname, relnamespace, relowner, relkind, relpersistence, relacl, relrowsecurity,
        relforcerowsecurity, relreplident, relpartbound, CASE relkind WHEN 'v' THEN reloptions END)::text FROM relations
    -- A change of type with USING rewrites values and sends nothing. If the type stays, only xmin shows it.
    UNION ALL SELECT 'pg_class'::regclass, attrelid, (attnum, attname, atttypid, atttypmod, attcollation, attnotnull, attidentity,
        attgenerated, attacl, CASE relkind WHEN 'r' THEN a.xmin END)::text
        FROM pg_attribute a JOIN relations r ON r.oid = attrelid WHERE attnum > 0 AND NOT attisdropped
    UNION ALL SELECT 'pg_class'::regclass, indrelid, (relname, relam, indkey, indisunique, indisreplident, indclass, indoption, indexprs, indpred)::text
        FROM pg_index JOIN pg_class i ON i.oid = indexrelid WHERE indisvalid AND indrelid IN (SELECT oid FROM relations)
    UNION ALL SELECT 'pg_class'::regclass, adrelid, (adnum, adbin)::text FROM pg_attrdef WHERE adrelid IN (SELECT oid FROM relations)
    UNION ALL SELECT 'pg_class'::regclass, inhrelid, x::text FROM pg_inherits x WHERE inhrelid IN (SELECT oid FROM relations)
    UNION ALL SELECT 'pg_class'::regclass, seqrelid, x::text FROM pg_sequence x WHERE seqrelid IN (SELECT oid FROM relations)
    UNION ALL SELECT 'pg_class'::regclass, ev_class, x::text FROM pg_rewrite x WHERE ev_class IN (SELECT oid FROM relations)
    UNION ALL SELECT 'pg_class'::regclass, polrelid, x::text FROM pg_policy x WHERE polrelid IN (SELECT oid FROM relations)
    UNION ALL SELECT 'pg_class'::regclass,
        CASE WHEN tgconstrrelid = ANY ($PARTITIONS) AND tgrelid <> ALL ($PARTITIONS) THEN tgconstrrelid ELSE tgrelid END,
        (tgname, tgfoid, tgtype, tgenabled, tgattr, tgargs, tgqual, tginitdeferred)::text
        FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
        WHERE tgrelid IN (SELECT oid FROM relations) AND pronamespace IN (SELECT oid FROM spaces UNION ALL SELECT 11)
        AND tgconstrrelid <> ALL ($RELATIONS)
    UNION ALL SELECT CASE WHEN holder IS NULL THEN tableoid ELSE 'pg_class'::regclass END, coalesce(holder, oid),
        (conname, contype, condeferrable, condeferred, convalidated, conkey, confrelid, confkey, confupdtype, confdeltype, conbin)::text
        FROM pg_constraint, LATERAL (SELECT CASE WHEN conparentid <> 0 AND confrelid = ANY ($PARTITIONS) THEN confrelid
            WHEN conrelid = ANY ($PARTITIONS) THEN conrelid END) AS h (holder)
        WHERE connamespace IN (SELECT oid FROM spaces)
        AND conrelid <> ALL ($RELATIONS) AND (conparentid = 0 OR confrelid <> ALL ($RELATIONS))
    UNION ALL SELECT tableoid, oid, x::text FROM pg_type x
        WHERE typnamespace IN (SELECT oid FROM spaces) AND typrelid = 0 AND typelem = 0
    UNION ALL SELECT 'pg_type'::regclass, enumtypid, x::text FROM pg_enum x
        WHERE enumtypid IN (SELECT oid FROM pg_type WHERE typnamespace IN (SELECT oid FROM spaces))
    UNION ALL SELECT tableoid, oid, x::text FROM pg_proc x WHERE pronamespace IN (SELECT oid FROM spaces)
    UNION ALL SELECT tableoid, oid, x::text FROM pg_operator x WHERE oid >= 16384
    UNION ALL SELECT tableoid, oid, x::text FROM pg_cast x WHERE oid >= 16384
    UNION ALL SELECT tableoid, oid, x::text FROM pg_collation x WHERE collnamespace IN (SELECT oid FROM spaces)
    UNION ALL SELECT tableoid, oid, x::text FROM pg_ts_dict x WHERE oid >= 16384
    UNION ALL SELECT 'pg_ts_config'::regclass, mapcfg, x::text FROM pg_ts_config_map x WHERE mapcfg >= 16384
    UNION ALL SELECT tableoid, oid, x::text FROM pg_extension x WHERE oid <> ALL ($EXTENSIONS)
    UNION ALL SELECT tableoid, oid, x::text FROM pg_event_trigger x WHERE evtname <> 'meridian_read_only'
    UNION ALL SELECT tableoid, oid, x::text FROM pg_default_acl x
    -- A table that leaves the publication for a moment loses changes.
    UNION ALL SELECT tableoid, oid, (x, x.xmin)::text FROM pg_publication x WHERE pubname = '$PUBLICATION'
    UNION ALL SELECT CASE WHEN prrelid = ANY ($PARTITIONS) THEN 'pg_class' ELSE 'pg_publication' END::regclass,
        CASE WHEN prrelid = ANY ($PARTITIONS) THEN prrelid ELSE prpubid END, x::text FROM pg_publication_rel x
        WHERE prpubid IN (SELECT oid FROM pg_publication WHERE pubname = '$PUBLICATION') AND prrelid <> ALL ($RELATIONS)
)
SELECT class || '/' || object, encode(sha256(convert_to(string_agg(definition, ',' ORDER BY definition COLLATE "C"), 'UTF8')), 'hex')
FROM (SELECT class::oid, object, definition FROM parts) AS parts
WHERE (class, object) NOT IN (SELECT classid, objid FROM pg_depend
    WHERE refclassid = 'pg_extension'::regclass AND refobjid = ANY ($EXTENSIONS) AND deptype = 'e')
GROUP BY class, object
