CREATE TABLE events
    (id bigint PRIMARY KEY, parent bigint NOT NULL, token text NOT NULL, amount numeric(12,2));
INSERT INTO events
    SELECT n, 1 + n * 7919 % #1000000#, md5((n % #500000#)::text), n * 31 % 100000 / 100.0
    FROM generate_series(1::bigint, #1000000#) n;
