-- count
SELECT count(*) FROM events;
-- sort
SELECT * FROM events ORDER BY token, id OFFSET #1000000# - 10;
-- group
SELECT count(*), max(total) FROM (SELECT token, sum(amount) AS total FROM events GROUP BY token) g;
-- count-distinct
SELECT count(DISTINCT token) FROM events;
-- self-join
SELECT count(*), sum(a.amount - b.amount) FROM events a JOIN events b ON a.token = b.token;
-- window
SELECT max(total) FROM
    (SELECT sum(amount) OVER (PARTITION BY parent % 1000 ORDER BY id) AS total FROM events) w;
