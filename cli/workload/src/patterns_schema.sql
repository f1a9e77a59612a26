CREATE TABLE authors (id int PRIMARY KEY, name text NOT NULL, manager int);
INSERT INTO authors SELECT n, 'Author ' || n, nullif(n / 3, 0) FROM generate_series(1, #5000#) n;
CREATE TABLE posts (id int PRIMARY KEY, author int NOT NULL, at timestamp NOT NULL, title text NOT NULL);
INSERT INTO posts
    SELECT n, 1 + n % #5000#, timestamp '2020-01-01' + n * interval '1 second', 'Post ' || n
    FROM generate_series(1, #200000#) n;
CREATE INDEX ON posts (author, at);
CREATE TABLE comments (id int PRIMARY KEY, post int NOT NULL, author int NOT NULL, body text NOT NULL);
INSERT INTO comments
    SELECT n, 1 + n % #50000#, 1 + n * 7919 % #5000#, 'Comment ' || n FROM generate_series(1, #100000#) n;
CREATE INDEX ON comments (post);
CREATE VIEW texts AS SELECT id, title FROM posts UNION ALL SELECT id, body FROM comments;
CREATE VIEW post_counts AS SELECT author, count(*) FROM posts GROUP BY author;
CREATE TABLE events (id int PRIMARY KEY, views int NOT NULL DEFAULT 0) PARTITION BY RANGE (id);
DO $$ BEGIN FOR n IN 1..#200# LOOP
    EXECUTE format('CREATE TABLE events_%s PARTITION OF events FOR VALUES FROM (%s) TO (%s)',
        n, n * 100 - 99, n * 100 + 1); END LOOP; END $$;
INSERT INTO events SELECT generate_series(1, 100 * #200#);
CREATE TABLE documents (id int PRIMARY KEY, name text NOT NULL, views int NOT NULL, body text NOT NULL);
INSERT INTO documents
    SELECT n, 'Document ' || n, 0, body FROM generate_series(1, #100#) n,
        (SELECT string_agg(md5(n::text), '') AS body FROM generate_series(1, 6000) n) long;
CREATE TABLE items (id int PRIMARY KEY, name text NOT NULL, stock int NOT NULL DEFAULT 0);
INSERT INTO items SELECT n, 'Item ' || n FROM generate_series(1, #20000#) n;
CREATE TABLE audit (id bigserial PRIMARY KEY, before jsonb, after jsonb);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO audit (before, after) VALUES (to_jsonb(OLD), to_jsonb(NEW)); RETURN NEW; END $$;
CREATE TRIGGER audit AFTER UPDATE ON items FOR EACH ROW EXECUTE FUNCTION audit();
CREATE TABLE visits (id serial PRIMARY KEY, author int NOT NULL REFERENCES authors, page text NOT NULL);
