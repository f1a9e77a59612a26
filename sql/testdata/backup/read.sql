-- Uses the objects of load.sql. No result shows an OID.
INSERT INTO customer (name) VALUES ('neu') RETURNING *;
INSERT INTO purchase (customer) VALUES (1) RETURNING *;
DELETE FROM customer WHERE name = 'Birne';
SELECT *, app.label(c) FROM customer c ORDER BY name;
SELECT * FROM purchase WHERE app.twice(customer) = 4 AND amount > 5 ORDER BY id;
SELECT count(*), app.customers(), app.twice('x'::text) FROM purchase;
SELECT * FROM app.totals UNION ALL SELECT * FROM app.frozen ORDER BY 1, 2;
SELECT what FROM event WHERE mood = 'sad' UNION ALL SELECT what FROM event WHERE mood = 'glad'
    UNION ALL SELECT what FROM event WHERE mood = 'calm' ORDER BY 1;
SELECT * FROM watched WHERE relation = 'customer'::regclass;
SELECT * FROM watched WHERE note = 'a';
SELECT * FROM watched_more;
SELECT relname, relkind, relowner = 'clerk'::regrole, obj_description(oid, 'pg_class') FROM pg_class
    WHERE relnamespace IN ('app'::regnamespace, 'public'::regnamespace) ORDER BY 1;
SELECT conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint') FROM pg_constraint
    WHERE conrelid = 'purchase'::regclass OR contypid = 'app.amount'::regtype ORDER BY 1;
SELECT col_description('customer'::regclass, 2), obj_description('app'::regnamespace, 'pg_namespace'),
    obj_description('app.twice(int)'::regprocedure, 'pg_proc'), pg_get_serial_sequence('customer', 'id');
CREATE TABLE app.later ();
SELECT has_table_privilege('clerk', 'customer', 'SELECT'), has_table_privilege('clerk', 'customer', 'UPDATE'),
    has_column_privilege('clerk', 'customer', 'name', 'UPDATE'), has_function_privilege('clerk', 'app.customers()', 'EXECUTE'),
    has_schema_privilege('clerk', 'app', 'CREATE'), has_schema_privilege('clerk', 'public', 'CREATE'),
    has_table_privilege('clerk', 'app.later', 'SELECT');

SELECT policyname, roles, qual, (SELECT obj_description(oid, 'pg_policy') FROM pg_policy) FROM pg_policies;
SET ROLE clerk;
SELECT id FROM guarded;
RESET ROLE;
SELECT oid, pg_get_userbyid(lomowner), lomacl, md5(lo_get(oid)), obj_description(oid, 'pg_largeobject')
    FROM pg_largeobject_metadata;
SELECT (SELECT span FROM searched WHERE tags @> '{3}'), (SELECT span FROM searched WHERE kinds @> '{searched}'),
    (SELECT tags FROM searched WHERE span @> 20);
SELECT *, app.akeys(labels), place <-> '[1,0]'::vector FROM extended WHERE name = 'WALRUSES';
SELECT pg_get_statisticsobjdef(oid), obj_description(oid, 'pg_statistic_ext') FROM pg_statistic_ext;
