-- Creates a database that survives the loss of a :goal, and times the statements in it.
\set database survives_ :goal
CREATE DATABASE :database PRIMARY REGION us REGIONS eu, ap SURVIVE :goal FAILURE;
\demo wait :database
\c :database
CREATE TABLE currencies (code text PRIMARY KEY) LOCALITY GLOBAL;
CREATE TABLE stock (id int PRIMARY KEY, count int);
CREATE TABLE orders (id bigserial PRIMARY KEY, currency text REFERENCES currencies);
INSERT INTO currencies VALUES ('EUR'), ('USD');
INSERT INTO stock SELECT n, 100 FROM generate_series(1, 10) n;
-- A follower read sees the tables only once they are a few seconds old.
SELECT pg_sleep(6);
\demo wait :database

\set caches cold
\ir statements.sql
\set caches warm
\ir statements.sql
\ir statements.sql
\ir statements.sql
