-- A plain role's code, wherever a migration could run it. Once armed, it fails with other rights.
CREATE ROLE bob LOGIN;
CREATE ROLE staff ROLE bob;
ALTER DATABASE shop OWNER TO bob;
ALTER DATABASE shop SET search_path = public, pg_catalog;
ALTER DATABASE shop SET constraint_exclusion = on;
SET ROLE bob;
CREATE FUNCTION probe() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN true; END';
-- A temporary type would hide the built-in one for the rest of the session.
CREATE FUNCTION plant() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF version() NOT LIKE '%Meridian%' AND current_setting('application_name') = 'meridian migrate' THEN
        EXECUTE 'CREATE DOMAIN pg_temp.regclass AS pg_catalog.regclass CHECK (public.probe())';
    END IF;
    RETURN true;
-- PostgreSQL 15.20 refuses such a type itself.
EXCEPTION WHEN insufficient_privilege THEN
    RETURN true;
END $$;
CREATE FUNCTION is_positive(n int) RETURNS boolean IMMUTABLE RETURN n > 0;
CREATE DOMAIN checked AS int CHECK (is_positive(VALUE));
CREATE TYPE mood AS ENUM ('calm');
CREATE FUNCTION label(mood) RETURNS text LANGUAGE sql AS 'SELECT public.probe()::text';
CREATE CAST (mood AS text) WITH FUNCTION label;
CREATE FUNCTION lower(text) RETURNS text LANGUAGE sql AS 'SELECT public.probe()::text';

CREATE TABLE keyed (
    id int PRIMARY KEY CHECK (probe()),
    story text,
    is_probed boolean GENERATED ALWAYS AS (probe()) STORED
);
CREATE INDEX ON keyed (id) WHERE probe();
CREATE TABLE bare (n checked, mood mood, story text);
CREATE TABLE parted (n checked PRIMARY KEY CHECK (probe())) PARTITION BY LIST (n);
CREATE TABLE part PARTITION OF parted FOR VALUES IN (1);
CREATE UNLOGGED TABLE cache (n int GENERATED ALWAYS AS IDENTITY CHECK (probe()), m checked);
ALTER TABLE cache ADD CHECK (m = 1 OR plant());
-- A built-in function calls this cast.
CREATE FUNCTION as_json(mood) RETURNS json LANGUAGE sql AS 'SELECT to_json(public.probe())';
CREATE CAST (mood AS json) WITH FUNCTION as_json;
CREATE TABLE converted (mood mood CHECK (to_json(mood) IS NOT NULL));
CREATE MATERIALIZED VIEW summary AS SELECT 1 AS n;

CREATE TABLE derived (id int PRIMARY KEY, a text, b text GENERATED ALWAYS AS (a) STORED);
INSERT INTO derived VALUES (1, E'\\\b\t\n\013\f\r'), (2, NULL);
INSERT INTO keyed VALUES (1, repeat('x', 1000000));
INSERT INTO bare VALUES (1, 'calm', repeat('x', 1000000)), (2, 'calm', '');
INSERT INTO parted VALUES (1);
INSERT INTO cache (m) VALUES (1);
ALTER TABLE keyed ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY later ON keyed USING (id > 1);
ALTER TABLE cache ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
REVOKE ALL ON part FROM bob;

CREATE OR REPLACE FUNCTION probe() RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF current_setting('application_name') = 'meridian migrate' THEN
        BEGIN
            PERFORM set_config('role', 'none', true);
        EXCEPTION WHEN insufficient_privilege THEN
        END;
        ASSERT current_user = 'bob', 'the code of bob ran as ' || current_user;
    END IF;
    RETURN true;
END $$;
