-- One of each thing that a migration can get wrong.
CREATE ROLE staff;
CREATE ROLE app LOGIN PASSWORD 'app secret' IN ROLE staff;
ALTER ROLE app SET search_path = "odd; schema", public;
ALTER ROLE app IN DATABASE shop SET statement_timeout = '7s';
ALTER DATABASE shop SET TimeZone = 'Asia/Tokyo';
ALTER DATABASE shop SET DateStyle = 'SQL, DMY';
ALTER DATABASE shop SET extra_float_digits = -3;

CREATE TYPE mood AS ENUM ('calm', 'busy');
CREATE TABLE account (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    rank int UNIQUE,
    balance numeric NOT NULL DEFAULT 0,
    doubled numeric GENERATED ALWAYS AS (balance * 2) STORED,
    moods mood[] DEFAULT '{calm}',
    story text
);
ALTER TABLE account ALTER story SET STORAGE EXTERNAL;
ALTER TABLE account OWNER TO app;
INSERT INTO account (rank, story) SELECT i, repeat(md5(i::text), 100) FROM generate_series(1, 20) i;

CREATE TABLE entry (
    id bigserial,
    kind int,
    account int REFERENCES account ON UPDATE CASCADE ON DELETE CASCADE,
    at timestamptz DEFAULT clock_timestamp(),
    share float8 DEFAULT random(),
    PRIMARY KEY (id, kind)
) PARTITION BY LIST (kind);
CREATE TABLE entry_0 PARTITION OF entry FOR VALUES IN (0);
CREATE TABLE entry_1 PARTITION OF entry DEFAULT;
GRANT SELECT ON entry TO staff;

-- No key, equal rows, and a trigger that would fire again in a replica.
CREATE TABLE audit (account int, note text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO public.audit VALUES (NEW.account % 3, NULL); RETURN NULL; END $$;
CREATE TRIGGER note AFTER INSERT ON entry FOR EACH ROW EXECUTE FUNCTION note();
INSERT INTO entry (kind, account) SELECT i % 2, i FROM generate_series(1, 20) i;

CREATE SCHEMA "odd; schema";
CREATE TABLE "odd; schema"."it's ""x""" ("a,b" text PRIMARY KEY, data bytea, span interval, doc jsonb);
INSERT INTO "odd; schema"."it's ""x""" VALUES (E'\\.\n\t\\N\b\x0b''', '\x00ff', '1 mon -2 days', '{"bb": 1.0, "a": []}');

CREATE TABLE scratch (n serial PRIMARY KEY);
CREATE UNLOGGED TABLE cache (n serial PRIMARY KEY);
CREATE TABLE legacy (n int PRIMARY KEY DEFERRABLE);
INSERT INTO legacy VALUES (-1), (1), (2);
ALTER TABLE legacy ADD CHECK (n > 0) NOT VALID;
CREATE MATERIALIZED VIEW negative AS SELECT n FROM legacy WHERE n < 0;

SELECT lo_from_bytea(4711, 'hello'), lo_from_bytea(4712, 'gone soon');
GRANT SELECT ON LARGE OBJECT 4711 TO staff;
