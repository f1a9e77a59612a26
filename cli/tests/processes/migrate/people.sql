\set renamed random(1, :rows)
\set deleted random(1, :rows)
BEGIN;
INSERT INTO person (name, city, visits) VALUES ('Ångström ' || :renamed, 'évry', 1);
UPDATE person SET name = 'van der ' || name WHERE id = :renamed;
DELETE FROM person WHERE id = :deleted AND visits = 0;
COMMIT;
