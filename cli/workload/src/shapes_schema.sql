CREATE TABLE parent (id int PRIMARY KEY, k int, v text NOT NULL, n int);
CREATE INDEX ON parent (k);
CREATE TABLE child (id int PRIMARY KEY, parent int NOT NULL, n int);
CREATE TABLE small (id int PRIMARY KEY, other int);
INSERT INTO parent
    SELECT g, CASE WHEN g % 10 > 0 THEN g % 1000 END, 'value ' || g, g % 77
    FROM generate_series(1, #20000#) g;
INSERT INTO child SELECT g, g % #2000#, g % 10 FROM generate_series(1, #20000#) g;
INSERT INTO small SELECT g, g FROM generate_series(1, #1000#) g;
