-- Prints the latencies of everyday statements under both survival goals, once with cold caches and
-- three times with warm ones, and then the time that writes need to resume after a region is lost:
--
--     meridian demo --regions 3 -f cli/benches/regions/latencies.sql
\o /dev/null
\set goal zone
\ir goal.sql
\set goal region
\ir goal.sql

\demo connect eu
UPDATE stock SET count = 1 WHERE id = 10;
SELECT clock_timestamp() AS start \gset
\demo kill us
UPDATE stock SET count = count + 1 WHERE id = 10;
\ir elapsed.sql
\echo 'first write from eu after the loss of us:' :ms ms

SELECT count(*) AS orders FROM orders \gset
\echo :orders of 20 orders remain
