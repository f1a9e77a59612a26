-- A query with one Boolean column must return true.
SELECT sum(balance) = 10000 * :scale AS total_is_constant FROM account;

-- Any other query must return no rows.
SELECT id, balance FROM account WHERE balance < 0;
