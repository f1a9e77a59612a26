-- Grows a PostgreSQL database to about 200,000 rows, as if many tenants had done the same work.
-- Each copy of the rows shifts all keys and references alike, so that it refers to itself.
DO $$
DECLARE
    tables regclass[] := ARRAY(
        SELECT oid FROM pg_class
        WHERE oid >= 16384 AND relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't');
    target regclass;
    total bigint := 1;
    size bigint;
    names text;
    shifted text;
    reference record;
BEGIN
    -- Neither triggers nor foreign keys act on the copies.
    SET LOCAL session_replication_role = replica;
    FOREACH target IN ARRAY tables LOOP
        EXECUTE format('SELECT count(*) FROM %s', target) INTO size;
        total := total + size;
    END LOOP;
    FOREACH target IN ARRAY tables LOOP
        SELECT string_agg(quote_ident(attname), ', '), string_agg(format(CASE
                WHEN NOT is_key THEN 't.%I'
                WHEN atttypid IN ('int4'::regtype, 'int8'::regtype) THEN 't.%I + copy.n * 100000'
                WHEN atttypid = 'uuid'::regtype THEN 'md5(t.%I::text || copy.n)::uuid'
                WHEN atttypid IN ('text'::regtype, 'varchar'::regtype) THEN '(copy.n || ''~'' || t.%I)::%s'
                ELSE 't.%I' END, attname, format_type(atttypid, atttypmod)), ', ')
        INTO names, shifted
        FROM pg_attribute, LATERAL (
            SELECT (attname ~ '(^|_)id$'
                OR EXISTS (SELECT FROM pg_index WHERE indrelid = target AND indisunique AND attnum = ANY (indkey))
                OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = target AND contype = 'f' AND attnum = ANY (conkey)))
                AND NOT EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = target AND attnum = ANY (partattrs))
        ) role (is_key)
        WHERE attrelid = target AND attnum > 0 AND NOT attisdropped AND attgenerated = '';
        CONTINUE WHEN names IS NULL;
        BEGIN
            EXECUTE format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s
                FROM generate_series(1, %s) copy (n), %1$s t ORDER BY copy.n ON CONFLICT DO NOTHING',
                target, names, shifted, least(1000, 200000 / total));
        EXCEPTION WHEN integrity_constraint_violation OR data_exception OR object_not_in_prerequisite_state THEN
            RAISE LOG '% keeps its size: %', target, SQLERRM;
        END;
    END LOOP;
    -- The copies may refer to a table that kept its size, which a restore would refuse.
    FOR reference IN SELECT conrelid::regclass AS child, conname, pg_get_constraintdef(oid) AS definition
        FROM pg_constraint WHERE contype = 'f' AND conparentid = 0
    LOOP
        EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', reference.child, reference.conname);
        BEGIN
            EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I %s', reference.child, reference.conname, reference.definition);
        EXCEPTION WHEN foreign_key_violation THEN
            RAISE LOG '% loses %', reference.child, reference.conname;
        END;
    END LOOP;
END $$
