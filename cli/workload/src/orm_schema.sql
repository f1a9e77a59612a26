CREATE TABLE customers
    (id bigint PRIMARY KEY, email varchar(100) NOT NULL UNIQUE, name text NOT NULL,
     country char(2) NOT NULL, active boolean NOT NULL, profile jsonb NOT NULL);
CREATE INDEX ON customers (lower(name));
CREATE TABLE categories
    (id int PRIMARY KEY, parent_id int, name text NOT NULL);
CREATE TABLE products
    (id bigint PRIMARY KEY, category_id int NOT NULL REFERENCES categories, title text NOT NULL,
     price numeric(10,2) NOT NULL);
CREATE INDEX ON products (category_id);
CREATE TABLE orders
    (id bigint PRIMARY KEY, customer_id bigint NOT NULL REFERENCES customers, shop_id int NOT NULL,
     status varchar(10) NOT NULL, created_at timestamp NOT NULL, total numeric(10,2) NOT NULL);
CREATE INDEX ON orders (status);
CREATE INDEX ON orders (shop_id);
CREATE INDEX ON orders (customer_id);
CREATE INDEX ON orders (created_at, id);
CREATE TABLE items
    (id bigint PRIMARY KEY, order_id bigint NOT NULL REFERENCES orders,
     product_id bigint NOT NULL REFERENCES products, quantity int NOT NULL);
CREATE INDEX ON items (order_id);
CREATE INDEX ON items (product_id);
CREATE TABLE carts
    (id bigserial PRIMARY KEY, customer_id bigint NOT NULL REFERENCES customers,
     product_id bigint NOT NULL REFERENCES products, quantity int NOT NULL,
     UNIQUE (customer_id, product_id));
INSERT INTO customers
    SELECT n, 'user' || n || '@example.com', 'Customer ' || n,
        CASE WHEN n % 100 = 0 THEN 'IS' WHEN n % 5 = 0 THEN 'DE' ELSE 'US' END, n % 17 > 0,
        jsonb_build_object('tier', n % 4, 'newsletter', n % 3 = 0)
    FROM generate_series(1, #10000#) n;
INSERT INTO categories
    SELECT n, nullif(n / 4, 0), 'Category ' || n FROM generate_series(1, 50) n;
INSERT INTO products
    SELECT n, 1 + n % 50, 'Product ' || md5(n::text), 1 + n * 37 % 20000 / 100.0
    FROM generate_series(1, #5000#) n;
INSERT INTO orders
    SELECT n, 1 + n * 7919 % #9000#, CASE WHEN n % 2 = 0 THEN 1 ELSE 2 + n % 499 END,
        CASE WHEN n % 997 = 0 THEN 'failed' WHEN n % 47 = 0 THEN 'pending' ELSE 'shipped' END,
        timestamp '2025-01-01' + n * interval '5 minutes', n * 131 % 50000 / 100.0
    FROM generate_series(1::bigint, #100000#) n;
INSERT INTO items
    SELECT n, (n + 1) / 2, 1 + n * 104729 % #5000#, 1 + n % 5
    FROM generate_series(1::bigint, 2 * #100000#) n;
