-- What in the source prevents a migration, with the remedy.
WITH me AS (
    SELECT rolsuper AS is_super, quote_ident(rolname) AS name, rolbypassrls FROM pg_roles WHERE rolname = current_user
), relations AS (
    SELECT c.*, c.oid::regclass::text AS name FROM pg_class c
    WHERE oid >= 16384 AND relpersistence <> 't' AND relnamespace <> 'information_schema'::regnamespace
        AND oid <> ALL ($RELATIONS)
)
SELECT 'The source has wal_level = ' || current_setting('wal_level') || '.',
    'Run ALTER SYSTEM SET wal_level = logical, and restart it.'
WHERE current_setting('wal_level') <> 'logical'
UNION ALL
SELECT 'The source is a standby.', 'Name its primary in --from.' WHERE pg_is_in_recovery()
UNION ALL
SELECT 'The source has fewer than two free replication slots.', 'Raise max_replication_slots, or drop unused slots.'
WHERE current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots) < 2
UNION ALL
SELECT 'The source has fewer than two free WAL senders.', 'Raise max_wal_senders.'
WHERE current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication) < 2
UNION ALL
SELECT 'synchronous_standby_names contains *, so commits could wait for the migration.', 'List the standbys by name.'
WHERE strpos(current_setting('synchronous_standby_names'), '*') > 0
UNION ALL
SELECT format('Subscription %I writes to the source, and a cutover cannot stop it.', subname),
    format('Run ALTER SUBSCRIPTION %I DISABLE.', subname)
FROM pg_subscription WHERE subenabled AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
UNION ALL
SELECT format('Event trigger %I would fire for the migration''s own commands, and could stop the cutover.', evtname),
    CASE evtenabled WHEN 'O' THEN 'Connect as a role that may set session_replication_role, or disable'
    ELSE format('Run ALTER EVENT TRIGGER %I ENABLE, or disable', evtname) END || ' the trigger until the migration ends.'
FROM pg_event_trigger WHERE evtname <> 'meridian_read_only'
    AND (evtenabled IN ('A', 'R') OR evtenabled = 'O' AND current_setting('session_replication_role') <> 'replica')
UNION ALL
SELECT format('%s is partitioned by the hash of an enum, so Meridian would put its rows into other partitions.', name),
    'Partition it by LIST, or by the hash of another column. Or leave it out with --exclude-table, and copy it after the cutover with pg_dump --load-via-partition-root.'
FROM relations r JOIN pg_partitioned_table ON partrelid = r.oid WHERE partstrat = 'h'
    -- A label's hash is that of its OID, which each server chooses.
    AND EXISTS (SELECT FROM pg_opclass c WHERE c.oid = ANY (partclass) AND opcintype = 'anyenum'::regtype)
UNION ALL
SELECT format('The source has the schema %I, which belongs to migrations.', nspname),
    'Finish or abandon the migration that made it, or rename it.'
FROM pg_namespace WHERE nspname IN ('meridian_migrate', 'meridian_read_only')
UNION ALL
SELECT format('%s does not own the source database, and so cannot stop its writes.', name), 'Connect as its owner or as a superuser.'
FROM me, pg_database WHERE datname = current_database() AND NOT pg_has_role(datdba, 'USAGE')
UNION ALL
SELECT format('%s cannot end sessions at the cutover.', name), format('Run GRANT pg_signal_backend TO %s.', name)
FROM me WHERE NOT pg_has_role('pg_signal_backend', 'USAGE')
UNION ALL
SELECT format('%s does not own %s, and so cannot publish it.', me.name, r.name),
    format('Run GRANT %s TO %s, or connect as a superuser.', relowner::regrole, me.name)
FROM me, relations r WHERE relkind IN ('r', 'p') AND NOT pg_has_role(relowner, 'USAGE')
UNION ALL
SELECT format('%s cannot read all of %s.', me.name, r.name), 'Grant it SELECT and BYPASSRLS, or connect as a superuser.'
FROM me, relations r WHERE relkind IN ('r', 'S') AND (NOT has_table_privilege(r.oid, 'SELECT') OR row_security_active(r.oid))
UNION ALL
SELECT format('%s cannot read the large objects of %s.', name, lomowner::regrole),
    format('Run GRANT %s TO %s, or connect as a superuser.', lomowner::regrole, name)
FROM me, (SELECT DISTINCT lomowner FROM pg_largeobject_metadata) AS owners WHERE NOT pg_has_role(lomowner, 'USAGE')
