CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL);
INSERT INTO account SELECT id, 1000 FROM generate_series(1, 10 * :scale) AS id;
