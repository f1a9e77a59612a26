CREATE TABLE parent (id int PRIMARY KEY, k int, v text NOT NULL, n int);
CREATE INDEX ON parent (k);
CREATE TABLE child (id int PRIMARY KEY, parent int NOT NULL, n int);
CREATE TABLE small (id int PRIMARY KEY, other int);
INSERT INTO parent
    SELECT g, CASE WHEN g % 10 > 0 THEN g % 1000 END, 'value ' || g, g % 77
    FROM generate_series(1, #20000#) g;
INSERT INTO child SELECT g, g % #2000#, g % 10 FROM generate_series(1, #20000#) g;
INSERT INTO small SELECT g, g FROM generate_series(1, #1000#) g;
CREATE TABLE notes (id serial PRIMARY KEY, small int REFERENCES small, tags jsonb, seen timestamptz);
CREATE TABLE outbox (id bigserial PRIMARY KEY, action text, payload jsonb);
CREATE FUNCTION track() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF TG_WHEN = 'BEFORE' THEN NEW.seen := now(); ELSE
    INSERT INTO outbox (action, payload) VALUES (TG_OP, to_jsonb(NEW)); END IF; RETURN NEW; END $$;
CREATE TRIGGER stamp BEFORE INSERT ON notes FOR EACH ROW EXECUTE FUNCTION track();
CREATE TRIGGER publish AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION track();
