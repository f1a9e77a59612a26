-- One of each kind of object. Add new kinds here, and their queries to read.sql.
CREATE SCHEMA app AUTHORIZATION clerk;
CREATE TYPE app.mood AS ENUM ('sad', 'calm', 'glad');
CREATE FUNCTION app.twice(n int) RETURNS int IMMUTABLE LANGUAGE sql RETURN 2 * n;
CREATE FUNCTION app.twice(t text, m app.mood DEFAULT 'glad') RETURNS text LANGUAGE sql RETURN t || t || m::text;
CREATE DOMAIN app.amount AS int DEFAULT app.twice(1) CHECK (app.twice(VALUE) >= 0);
CREATE TYPE app.pair AS (mood app.mood, amount app.amount);
CREATE TYPE app.span AS RANGE (subtype = float8);
CREATE COLLATION app.german (provider = icu, locale = 'de');
CREATE SEQUENCE app.ticket START 100;
CREATE TABLE customer (
    id serial PRIMARY KEY,
    name text COLLATE app.german UNIQUE,
    mood app.mood DEFAULT 'calm',
    pairs app.pair[],
    span app.span,
    ticket bigint DEFAULT nextval('app.ticket')
);
CREATE TABLE purchase (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer int REFERENCES customer ON DELETE CASCADE,
    amount app.amount CONSTRAINT modest CHECK (amount < 1000),
    doubled int GENERATED ALWAYS AS (app.twice(amount)) STORED
);
CREATE INDEX large ON purchase (app.twice(customer)) WHERE amount > 5;
CREATE TABLE event (mood app.mood, what text) PARTITION BY HASH (mood);
CREATE TABLE event_0 PARTITION OF event FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE event_1 PARTITION OF event FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON event (what);
CREATE TABLE watched (relation regclass PRIMARY KEY, types regtype[], note text UNIQUE);
CREATE TABLE watched_more (who regrole) INHERITS (watched);
CREATE FUNCTION app.log() RETURNS trigger LANGUAGE plpgsql
    AS $$BEGIN INSERT INTO event VALUES (new.mood, new.name); RETURN new; END$$;
CREATE TRIGGER log AFTER INSERT ON customer FOR EACH ROW WHEN (app.twice(new.id) > 0) EXECUTE FUNCTION app.log();
CREATE FUNCTION app.label(c customer) RETURNS text LANGUAGE sql AS 'SELECT c.name';
CREATE FUNCTION app.customers() RETURNS bigint LANGUAGE sql RETURN (SELECT count(*) FROM customer);
CREATE FUNCTION app.plus(a int, b int) RETURNS int LANGUAGE sql RETURN a + b;
CREATE AGGREGATE app.total(int) (sfunc = app.plus, stype = int, initcond = '0');
CREATE VIEW app.totals AS
    SELECT name, app.total(doubled) FROM customer c JOIN purchase p ON p.customer = c.id GROUP BY name;
INSERT INTO customer (name, mood, pairs, span)
    VALUES ('Zebra', 'sad', '{"(glad,1)"}', '[1,2)'), ('Äpfel', 'glad', NULL, NULL), ('Birne', 'calm', '{}', 'empty');
INSERT INTO purchase (customer, amount) SELECT 1 + g % 3, g FROM generate_series(1, 12) g;
INSERT INTO watched VALUES ('customer', '{app.mood,int4,purchase}', 'a'), ('pg_class', NULL, 'b');
INSERT INTO watched_more VALUES ('app.ticket', NULL, 'c', 'clerk');
ALTER TABLE purchase ADD late app.mood DEFAULT 'sad';
CREATE MATERIALIZED VIEW app.frozen AS SELECT * FROM app.totals;
ALTER TABLE purchase OWNER TO clerk;
GRANT SELECT, UPDATE (name) ON customer TO clerk;
REVOKE EXECUTE ON FUNCTION app.customers() FROM PUBLIC;
GRANT CREATE ON SCHEMA public TO clerk;
ALTER DEFAULT PRIVILEGES IN SCHEMA app GRANT SELECT ON TABLES TO clerk;
COMMENT ON SCHEMA app IS 'a schema';
COMMENT ON TABLE customer IS 'a table';
COMMENT ON COLUMN customer.name IS 'a column';
COMMENT ON CONSTRAINT modest ON purchase IS 'a check';
COMMENT ON FUNCTION app.twice(int) IS 'a function';
ALTER TABLE purchase CONFIGURE ZONE USING gc.ttlseconds = 86400;

CREATE TABLE guarded AS SELECT generate_series(1, 4) AS id;
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY, OWNER TO clerk;
CREATE POLICY doubled ON guarded TO clerk USING (id = (SELECT app.twice(min(id)) FROM customer));
COMMENT ON POLICY doubled ON guarded IS 'a policy';
SELECT lo_from_bytea(16390, repeat('abc', 4000)::bytea);
ALTER LARGE OBJECT 16390 OWNER TO clerk;
GRANT SELECT ON LARGE OBJECT 16390 TO PUBLIC;
COMMENT ON LARGE OBJECT 16390 IS 'a large object';
CREATE TABLE searched (tags int[], kinds regclass[], span int4range, EXCLUDE USING gist (span WITH &&));
CREATE INDEX ON searched USING gin (tags);
CREATE INDEX ON searched USING gin (kinds);
INSERT INTO searched VALUES ('{1,2}', '{searched,customer}', '[1,40)'), ('{2,3}', '{customer}', '[40,50)');
CREATE EXTENSION citext;
CREATE EXTENSION hstore SCHEMA app;
CREATE EXTENSION vector;
CREATE TABLE extended (name citext PRIMARY KEY, labels app.hstore DEFAULT 'a=>1', place vector(2),
    words tsvector GENERATED ALWAYS AS (to_tsvector('english', name)) STORED);
INSERT INTO extended (name, place) VALUES ('Walruses', '[1,2]');
CREATE STATISTICS app.related (mcv) ON customer, app.twice(customer) FROM purchase;
COMMENT ON STATISTICS app.related IS 'a statistics object';
