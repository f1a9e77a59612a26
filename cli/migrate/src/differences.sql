-- What will behave differently without an error, with the remedy.
WITH this AS (
    SELECT d.*, to_jsonb(d) AS fields FROM pg_database d WHERE datname = current_database()
), relations AS (
    SELECT c.*, c.oid::regclass::text AS name FROM pg_class c
    WHERE oid >= 16384 AND relpersistence <> 't' AND relnamespace <> 'information_schema'::regnamespace
        AND oid <> ALL ($RELATIONS)
), columns AS (
    SELECT format('%s.%I', name, attname) AS name, coalesce(element.typname, t.typname) AS type
    FROM relations r JOIN pg_attribute ON attrelid = r.oid JOIN pg_type t ON t.oid = atttypid
    LEFT JOIN pg_type element ON element.oid IN (t.typelem, t.typbasetype)
    WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped
), code AS (
    SELECT 'Function ' || oid::regprocedure AS name, prosrc AS text FROM pg_proc
    WHERE oid >= 16384 AND pronamespace <> ALL ($SCHEMAS)
    UNION ALL SELECT 'View ' || name, pg_get_viewdef(oid) FROM relations WHERE relkind IN ('v', 'm')
)
SELECT format('The source stores %s, and Meridian stores UTF-8. The copy fails at text that cannot be converted.', pg_encoding_to_char(encoding)),
    'Correct such text, and set client_encoding in applications that do not use UTF-8.'
FROM this WHERE pg_encoding_to_char(encoding) <> 'UTF8'
UNION ALL
VALUES ('ctid encodes the primary key, not a place in a file. xmin is a hash, not a transaction ID.',
        'Use ctid only to find a row again, and xmin only for optimistic locking. Do not keep either across the cutover.'),
    ('Without ORDER BY, rows tend to arrive in key order instead of insertion order.', 'Add ORDER BY where the order matters.'),
    ('pg_hba.conf and most of postgresql.conf are not carried over.', 'Set hba_rules and the cluster settings on Meridian.')
UNION ALL
SELECT name || ' mentions ctid, xmin or xmax.', 'Make sure that it works with Meridian''s values.'
FROM code WHERE text ~* '\m(ctid|xmin|xmax)\M'
UNION ALL
SELECT 'Meridian''s sequences can leave larger gaps.', 'Do not rely on consecutive values.'
WHERE EXISTS (SELECT FROM relations WHERE relkind = 'S')
UNION ALL
SELECT format('%s is unlogged, so its changes cannot be followed. It is copied while writes are stopped.', name),
    format('If it is large, run ALTER TABLE %s SET LOGGED first.', name)
FROM relations WHERE relkind = 'r' AND relpersistence = 'u'
UNION ALL
SELECT format('Materialized view %s is computed again shortly before the cutover. It can then be fresher than in the source.', name),
    'If it must keep older rows, store them in a table.'
FROM relations WHERE relkind = 'm' AND relispopulated
UNION ALL
SELECT format('%s holds OIDs. Large objects keep theirs, but tables, types and roles get new ones.', name),
    'Store the names of such objects instead.'
FROM columns WHERE type = 'oid'
UNION ALL
SELECT format('%s holds money, which Meridian shows in dollars and cents whatever lc_monetary is.', name),
    'If the source uses another currency format, change the column to numeric first.'
FROM columns WHERE type = 'money'
UNION ALL
SELECT 'The cutover makes the whole source database read-only by default, including the excluded tables.',
    'Move those that must stay writable to another database.'
WHERE EXISTS (SELECT FROM pg_class WHERE relkind = 'r' AND oid = ANY ($RELATIONS))
UNION ALL
SELECT format('The foreign key %I of %s is left out, because %s is excluded.', conname, r.name, confrelid::regclass),
    'Make sure that applications do not rely on it.'
FROM pg_constraint JOIN relations r ON r.oid = conrelid WHERE conparentid = 0 AND confrelid = ANY ($RELATIONS)
UNION ALL
SELECT format('Publication %I is not carried over.', pubname), 'Create it on Meridian, and point its consumers there after the cutover.'
FROM pg_publication WHERE pubname !~ '^meridian_migrate_'
UNION ALL
SELECT format('Subscription %I is not carried over.', subname), 'Feed its tables in another way.'
FROM pg_subscription, this WHERE subdbid = this.oid
UNION ALL
SELECT 'Tablespaces are not carried over.', 'Place data with zone configurations.'
WHERE EXISTS (SELECT FROM relations WHERE reltablespace <> 0)
UNION ALL
SELECT 'On Meridian, a CONNECTION LIMIT applies to each node.', 'Divide the limits by the number of nodes.'
FROM this WHERE datconnlimit >= 0 OR EXISTS (SELECT FROM pg_roles WHERE rolconnlimit >= 0)
UNION ALL
SELECT format('The slot %s of another migration retains WAL in the source.', slot_name),
    format('If that migration is over, run SELECT pg_drop_replication_slot(%L); DROP PUBLICATION %I.', slot_name, slot_name)
FROM pg_replication_slots WHERE slot_name ~ '^meridian_migrate_' AND database = current_database()
UNION ALL
SELECT 'If the migration falls behind by more than max_slot_wal_keep_size, it has to start again.',
    'Make sure that the limit covers the WAL that is written during the copy.'
WHERE current_setting('max_slot_wal_keep_size') <> '-1'
