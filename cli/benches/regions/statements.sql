-- Times each kind of statement once.

SELECT clock_timestamp() AS start \gset
\demo connect us
SELECT * FROM stock WHERE id = 1;
\ir elapsed.sql
\echo :goal :caches 'connect and read:' :ms ms

SELECT clock_timestamp() AS start \gset
SELECT column_name FROM information_schema.columns WHERE table_name = 'orders';
\ir elapsed.sql
\echo :goal :caches 'catalog query:' :ms ms

SELECT clock_timestamp() AS start \gset
BEGIN READ ONLY;
SELECT sum(count) FROM stock;
COMMIT;
\ir elapsed.sql
\echo :goal :caches 'READ ONLY block:' :ms ms

SELECT clock_timestamp() AS start \gset
INSERT INTO orders (currency) VALUES ('EUR');
\ir elapsed.sql
\echo :goal :caches 'insert with a serial key and a foreign key:' :ms ms

-- The rows of the last commit stay locked for another round of consensus.
SELECT pg_sleep(0.3);
SELECT clock_timestamp() AS start \gset
BEGIN ISOLATION LEVEL SERIALIZABLE;
UPDATE stock SET count = count - 1 WHERE id = 1;
UPDATE stock SET count = count - 1 WHERE id = 2;
UPDATE stock SET count = count - 1 WHERE id = 3;
INSERT INTO orders (currency) VALUES ('EUR');
INSERT INTO orders (currency) VALUES ('EUR');
COMMIT;
\ir elapsed.sql
\echo :goal :caches 'five writes at SERIALIZABLE:' :ms ms

SELECT pg_sleep(0.3);
SELECT clock_timestamp() AS start \gset
BEGIN ISOLATION LEVEL READ COMMITTED;
UPDATE stock SET count = count - 1 WHERE id = 1;
UPDATE stock SET count = count - 1 WHERE id = 2;
UPDATE stock SET count = count - 1 WHERE id = 3;
INSERT INTO orders (currency) VALUES ('EUR');
INSERT INTO orders (currency) VALUES ('EUR');
COMMIT;
\ir elapsed.sql
\echo :goal :caches 'five writes at READ COMMITTED:' :ms ms

\demo connect eu
SELECT clock_timestamp() AS start \gset
SELECT * FROM currencies WHERE code = 'EUR';
\ir elapsed.sql
\echo :goal :caches 'reference table from eu:' :ms ms

SELECT clock_timestamp() AS start \gset
SELECT * FROM stock AS OF SYSTEM TIME follower_read_timestamp() WHERE id = 4;
\ir elapsed.sql
\echo :goal :caches 'follower read from eu:' :ms ms

\demo connect ap
SELECT clock_timestamp() AS start \gset
SELECT * FROM currencies WHERE code = 'EUR';
\ir elapsed.sql
\echo :goal :caches 'reference table from ap:' :ms ms

SELECT clock_timestamp() AS start \gset
SELECT * FROM stock AS OF SYSTEM TIME follower_read_timestamp() WHERE id = 4;
\ir elapsed.sql
\echo :goal :caches 'follower read from ap:' :ms ms

\demo connect us
