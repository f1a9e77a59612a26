BEGIN;
CREATE SCHEMA bank;
CREATE TABLE bank.branches (id int PRIMARY KEY, city text NOT NULL UNIQUE);
CREATE TABLE bank.accounts (
    id int PRIMARY KEY,
    branch_id int NOT NULL REFERENCES bank.branches,
    opened date NOT NULL,
    balance bigint NOT NULL
);
CREATE TABLE bank.transfers (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    source int NOT NULL REFERENCES bank.accounts,
    target int NOT NULL REFERENCES bank.accounts,
    amount bigint NOT NULL CHECK (amount > 0),
    created timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE bank.accounts IS 'The balances always add up to 1,000,000.';
INSERT INTO bank.branches
    VALUES (1, 'Accra'), (2, 'Lima'), (3, 'Osaka'), (4, 'Oslo'), (5, 'Toronto');
INSERT INTO bank.accounts
    SELECT n, n % 5 + 1, current_date - n, 1000 FROM generate_series(1, 1000) n;
COMMIT;
