-- Release 9695701 ran this script to produce version-16.hex, which holds one key and value per line.
SET timezone = 'America/New_York';
CREATE SCHEMA app;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE FUNCTION score(bigint) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION due(d date DEFAULT '01/02/2024') RETURNS date LANGUAGE sql AS 'SELECT d';
CREATE DOMAIN recent date DEFAULT '01/02/2024' CHECK (VALUE >= '01/02/2024');
CREATE TABLE seat (
    id serial PRIMARY KEY, n int DEFAULT score(1), at timestamptz DEFAULT '2024-01-01', day recent,
    currency char(3) DEFAULT 'USD', m mood DEFAULT 'glad' CHECK (m <> 'sad'), seen timestamptz DEFAULT 'now'
);
CREATE UNIQUE INDEX seat_once ON seat (n) WHERE at >= '2024-01-01';
INSERT INTO seat (n, at) VALUES (7, '2024-01-01 02:00+00');
ALTER TABLE seat ADD note text;
CREATE VIEW late AS SELECT id, score(n), 'sad'::mood FROM seat WHERE at >= '2024-01-01' GROUP BY id;
-- In UTC, these rows violate the index.
CREATE TABLE twice (n int, at timestamptz);
CREATE UNIQUE INDEX twice_once ON twice (n) WHERE at >= '2024-01-01';
INSERT INTO twice VALUES (1, '2024-01-01 02:00+00'), (1, '2024-01-01 03:00+00');
ALTER TABLE seat CONFIGURE ZONE USING gc.ttlseconds = 77;
