-- list-relations
CREATE TABLE passing ();
DROP TABLE passing;
/* timed */ SELECT nspname, relname, relkind, pg_get_userbyid(relowner) IS NULL
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'S') AND nspname = current_schema() AND pg_table_is_visible(c.oid)
    ORDER BY 1, 2;
-- create-table
DROP TABLE IF EXISTS created;
/* timed */ CREATE TABLE created (id serial PRIMARY KEY, name text NOT NULL UNIQUE, at timestamptz);
DROP TABLE created;
