-- optional-filter
SELECT * FROM posts WHERE ($1::int IS NULL OR author = $1) ORDER BY at DESC LIMIT 10 \bind ?#5000#?
-- first-ranks
SELECT * FROM (SELECT id, row_number() OVER (ORDER BY id) AS rank FROM posts) ranked WHERE rank <= 20 \bind
-- last-of-union
SELECT * FROM texts ORDER BY id DESC LIMIT 10 \bind
-- last-of-partitions
SELECT id FROM events ORDER BY id DESC LIMIT 10 \bind
-- read-partition
SELECT id, views >= 0 FROM events WHERE id = $1 \bind ?#20000#?
-- update-partition
UPDATE events SET views = views + 1 WHERE id = $1 \bind ?#20000#?
-- list-large-rows
SELECT name FROM documents ORDER BY id LIMIT 20 \bind
-- update-large-row
UPDATE documents SET views = views + 1 WHERE id = $1 \bind ?#100#?
-- unused-join
SELECT count(*) FROM authors a LEFT JOIN post_counts c ON c.author = a.id \bind
-- advisory-lock
SELECT pg_advisory_xact_lock($1) \bind ?1000000?
-- nested-json
SELECT p.id, p.title,
    (SELECT json_agg(json_build_object('body', c.body, 'author',
        (SELECT name FROM authors a WHERE a.id = c.author))) FROM comments c WHERE c.post = p.id)
    FROM posts p WHERE p.author = $1 ORDER BY p.at LIMIT 10 \bind ?#5000#?
-- audited-update
UPDATE items SET stock = stock + 1 WHERE id BETWEEN $1 AND $1 + 19 \bind ?#18000#?
-- ancestors
WITH RECURSIVE chain AS (SELECT * FROM authors WHERE id = $1
    UNION ALL SELECT a.* FROM authors a JOIN chain c ON a.id = c.manager)
    SELECT name FROM chain \bind ?#5000#?
-- insert-child
INSERT INTO visits (author, page) VALUES ($1, '/') \bind ?#5000#?
