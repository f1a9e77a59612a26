CREATE TABLE branches (bid int PRIMARY KEY, bbalance int NOT NULL, filler char(88));
CREATE TABLE tellers (tid int PRIMARY KEY, bid int NOT NULL, tbalance int NOT NULL, filler char(84));
CREATE TABLE accounts (aid int PRIMARY KEY, bid int NOT NULL, abalance int NOT NULL, filler char(84));
CREATE TABLE history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22));
CREATE TABLE records (id int PRIMARY KEY, k int NOT NULL, c char(120) NOT NULL, pad char(60) NOT NULL);
INSERT INTO branches SELECT n, 0 FROM generate_series(1, #1#) n;
INSERT INTO tellers SELECT n, 1 + n % #1#, 0 FROM generate_series(1, 10 * #1#) n;
INSERT INTO accounts SELECT n, 1 + n % #1#, 0, '' FROM generate_series(1, #100000#) n;
INSERT INTO records
    SELECT n, 1 + n * 7919 % #100000#, repeat(md5(n::text), 3), md5((-n)::text)
    FROM generate_series(1::bigint, #100000#) n;
CREATE INDEX ON records (k);
CREATE FUNCTION sum_to(last int) RETURNS bigint LANGUAGE plpgsql AS $$
    DECLARE total bigint := 0; BEGIN
        FOR n IN 1..last LOOP total := total + n; END LOOP; RETURN total; END $$;
CREATE FUNCTION deposit(account int, amount int) RETURNS int LANGUAGE plpgsql AS $$
    DECLARE balance int; BEGIN
        UPDATE accounts SET abalance = abalance + amount WHERE aid = account; SELECT abalance
        INTO balance FROM accounts WHERE aid = account; INSERT INTO history (aid, delta)
        VALUES (account, amount); RETURN balance; END $$;
