-- A pgbench script: moves money between two accounts and records the transfer in twelve rows.
\set payer random(1, 100)
\set payee random(1, 100)
\set amount random(1, 50)
BEGIN;
UPDATE accounts SET amount = amount - :amount WHERE id = :payer;
UPDATE accounts SET amount = amount + :amount WHERE id = :payee;
INSERT INTO transfers (amount) SELECT :amount FROM generate_series(1, 12);
COMMIT;
