-- A pgbench script: moves money between two accounts and records the transfer in twelve rows.
-- It also inserts an event into the outbox and deletes it again. `events` keeps a copy.
\set payer random(1, 100)
\set payee random(1, 100)
\set amount random(1, 50)
BEGIN;
UPDATE accounts SET amount = amount - :amount WHERE id = :payer;
UPDATE accounts SET amount = amount + :amount WHERE id = :payee;
INSERT INTO transfers (amount) SELECT :amount FROM generate_series(1, 12);
INSERT INTO events (amount) VALUES (:amount) RETURNING id AS event \gset
INSERT INTO outbox VALUES (:event, :amount);
DELETE FROM outbox WHERE id = :event;
COMMIT;
