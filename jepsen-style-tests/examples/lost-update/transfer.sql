-- At READ COMMITTED, the first UPDATE overwrites any transfer that committed after the SELECT.
-- SELECT ... FOR UPDATE corrects that, and so does a stricter isolation level.
\set payer random(1, 10 * :scale)
\set payee random(1, 10 * :scale)
\set amount random(1, 100)
BEGIN;
SELECT balance FROM account WHERE id = :payer \gset
\if :balance >= :amount
    \sleep 10 ms
    UPDATE account SET balance = :balance - :amount WHERE id = :payer;
    UPDATE account SET balance = balance + :amount WHERE id = :payee;
\endif
COMMIT;
