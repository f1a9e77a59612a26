-- get-by-id
SELECT * FROM customers WHERE id = ?#10000#? LIMIT 21;
-- get-by-email
SELECT * FROM customers WHERE email = 'user?#10000#?@example.com' ORDER BY id LIMIT 1;
-- get-ignoring-case
SELECT * FROM customers WHERE lower(name) = lower('CUSTOMER ?#10000#?') ORDER BY id;
-- get-with-parents
SELECT * FROM items i JOIN orders o ON o.id = i.order_id JOIN customers c ON c.id = o.customer_id
    JOIN products p ON p.id = i.product_id LEFT JOIN categories g ON g.id = p.category_id
    WHERE i.id = ?#100000#?;
-- prefetch-in-list
SELECT * FROM orders
    WHERE customer_id IN (?#9000#?, ?#9000#?, ?#9000#?, ?#9000#?, ?#9000#?) ORDER BY id;
-- prefetch-any
SELECT * FROM items
    WHERE order_id = ANY ('{?#100000#?,?#100000#?,?#100000#?,?#100000#?}') ORDER BY id;
-- batch-by-id
SELECT * FROM orders WHERE id > ?#90000#? ORDER BY id LIMIT 100;
-- page-offset
SELECT * FROM orders ORDER BY created_at DESC, id DESC LIMIT 20 OFFSET 20 * ?25?;
-- page-keyset
SELECT * FROM orders
    WHERE (created_at, id) > (timestamp '2025-01-01' + interval '?#400000#? minutes', 0)
    ORDER BY created_at, id LIMIT 20;
-- page-unindexed
SELECT * FROM products ORDER BY price DESC, id LIMIT 20 OFFSET ?20?;
-- page-with-total
SELECT *, count(*) OVER () FROM products WHERE category_id = ?50? ORDER BY price, id LIMIT 20;
-- page-then-join
SELECT * FROM (SELECT * FROM customers WHERE id > ?#9000#? ORDER BY id LIMIT 10) c
    LEFT JOIN orders o ON o.customer_id = c.id ORDER BY c.id, o.id;
-- latest-with-customer
SELECT * FROM orders o JOIN customers c ON c.id = o.customer_id
    ORDER BY o.created_at DESC, o.id DESC LIMIT 20;
-- latest-three-tables
SELECT i.*, o.status, p.title FROM products p JOIN items i ON i.product_id = p.id
    JOIN orders o ON o.id = i.order_id ORDER BY i.id DESC LIMIT 20;
-- latest-filtered-parent
SELECT o.* FROM orders o JOIN customers c ON c.id = o.customer_id WHERE c.country = 'DE'
    ORDER BY o.id DESC LIMIT 20;
-- filter-through-parent
SELECT i.* FROM items i JOIN orders o ON o.id = i.order_id JOIN customers c ON c.id = o.customer_id
    WHERE c.email = 'user?#9000#?@example.com' ORDER BY i.id;
-- many-to-many
SELECT DISTINCT c.id, c.name FROM customers c JOIN orders o ON o.customer_id = c.id
    JOIN items i ON i.order_id = o.id WHERE i.product_id = ?#5000#? ORDER BY c.id LIMIT 20;
-- skew-common-status
SELECT * FROM orders WHERE status = 'shipped' AND customer_id = ?#9000#? ORDER BY id;
-- skew-common-shop
SELECT * FROM orders WHERE shop_id = 1 AND status = 'failed' ORDER BY id;
-- skew-with-limit
SELECT * FROM orders WHERE status = 'shipped' ORDER BY created_at DESC LIMIT 20;
-- two-indexes-and
SELECT * FROM orders WHERE status = 'pending' AND shop_id = 1 + ?499? ORDER BY id;
-- two-indexes-or
SELECT * FROM orders WHERE customer_id = ?#9000#? OR status = 'failed' ORDER BY id;
-- any-row
SELECT 1 FROM orders WHERE customer_id = ?#10000#? LIMIT 1;
-- exists
SELECT * FROM customers c WHERE EXISTS
    (SELECT 1 FROM orders o WHERE o.customer_id = c.id AND o.status = 'pending' LIMIT 1)
    ORDER BY id LIMIT 20;
-- not-exists
SELECT * FROM customers c WHERE country = 'IS'
    AND NOT EXISTS (SELECT 1 FROM orders o WHERE o.customer_id = c.id) ORDER BY id;
-- left-join-missing
SELECT count(*) FROM customers c LEFT JOIN orders o ON o.customer_id = c.id
    WHERE o.customer_id IS NULL;
-- in-subquery
SELECT * FROM customers WHERE id IN (SELECT customer_id FROM orders WHERE status = 'failed')
    ORDER BY id;
-- count-by-index
SELECT count(*) FROM orders WHERE status = 'pending';
-- count-children
SELECT c.id, c.name, count(o.id) FROM customers c LEFT JOIN orders o ON o.customer_id = c.id
    WHERE c.country = 'IS' GROUP BY c.id ORDER BY 3 DESC, c.id LIMIT 20;
-- scalar-subquery
SELECT c.*, (SELECT total FROM orders WHERE customer_id = c.id ORDER BY created_at DESC LIMIT 1)
    FROM customers c WHERE id > ?#8000#? ORDER BY id LIMIT 20;
-- lateral-json
SELECT o.id, nested.data FROM orders o LEFT JOIN LATERAL
    (SELECT coalesce(json_agg(json_build_object('id', i.id, 'title', p.title) ORDER BY i.id), '[]')
     AS data FROM items i JOIN products p ON p.id = i.product_id WHERE i.order_id = o.id) nested
    ON true WHERE o.customer_id = ?#9000#? ORDER BY o.id LIMIT 20;
-- distinct-on
SELECT DISTINCT ON (customer_id) * FROM orders WHERE shop_id = 1 + ?499?
    ORDER BY customer_id, created_at DESC;
-- daily-totals
SELECT date_trunc('day', created_at), count(*), sum(total) FROM orders
    WHERE created_at >= '2025-01-02' AND created_at < '2025-01-09' GROUP BY 1 ORDER BY 1;
-- totals-by-status
SELECT status, count(*), avg(total) FROM orders GROUP BY status ORDER BY status;
-- search
SELECT * FROM products WHERE title ILIKE '%A?99?%' ORDER BY id LIMIT 20;
-- json-filter
SELECT id, profile ->> 'tier' FROM customers WHERE active AND profile @> '{"newsletter": true}'
    ORDER BY id LIMIT 20;
-- tree
WITH RECURSIVE tree AS (SELECT id FROM categories WHERE id = ?12?
    UNION ALL SELECT c.id FROM categories c JOIN tree ON c.parent_id = tree.id)
    SELECT count(*) FROM products WHERE category_id IN (SELECT id FROM tree);
-- upsert
INSERT INTO carts (customer_id, product_id, quantity) VALUES (?#10000#?, ?#5000#?, ?9?)
    ON CONFLICT (customer_id, product_id) DO UPDATE SET quantity = excluded.quantity
    RETURNING quantity;
-- upsert-many
INSERT INTO carts (customer_id, product_id, quantity)
    SELECT ?#10000#?, n, ?9? FROM generate_series(1, 20) n
    ON CONFLICT (customer_id, product_id) DO UPDATE SET quantity = excluded.quantity;
