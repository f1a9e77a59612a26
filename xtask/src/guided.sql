-- Trains row triggers and jsonb, which the training workloads lack.
CREATE TABLE notes (id serial PRIMARY KEY, tags jsonb, seen timestamptz);
CREATE TABLE outbox (id bigserial PRIMARY KEY, action text, payload jsonb);
CREATE FUNCTION track() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF TG_WHEN = 'BEFORE' THEN
        NEW.seen := now();
    ELSE
        INSERT INTO outbox (action, payload) VALUES (TG_OP, to_jsonb(NEW));
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER stamp BEFORE INSERT ON notes FOR EACH ROW EXECUTE FUNCTION track();
CREATE TRIGGER publish AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION track();
DO $$ BEGIN FOR turn IN 1..500 LOOP
    INSERT INTO notes (tags) SELECT jsonb_build_object('rank', n) FROM generate_series(0, turn % 12) n;
END LOOP; END $$;
