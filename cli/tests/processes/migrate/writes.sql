\set rank random(1, 19)
\set action random(1, 8)
BEGIN;
UPDATE account SET balance = balance + 1.50 WHERE rank = :rank;
INSERT INTO entry (kind, account) SELECT :action % 2, id FROM account WHERE rank = :rank;
INSERT INTO scratch DEFAULT VALUES;
\if :action = 1
    UPDATE account SET rank = 0 WHERE rank = :rank;
    UPDATE account SET rank = :rank WHERE rank = :rank + 1;
    UPDATE account SET rank = :rank + 1 WHERE rank = 0;
\elif :action = 2
    UPDATE account SET id = DEFAULT WHERE rank = :rank;
\elif :action = 3
    UPDATE entry SET kind = 1 - kind WHERE id = (SELECT min(id) FROM entry);
\elif :action = 4
    DELETE FROM audit WHERE ctid = (SELECT min(ctid) FROM audit);
\elif :action = 5
    UPDATE audit SET note = 'seen' WHERE ctid = (SELECT max(ctid) FROM audit);
\elif :action = 6
    UPDATE legacy SET n = 3 - n WHERE n > 0;
\elif :action = 7
    INSERT INTO cache DEFAULT VALUES;
\else
    DELETE FROM entry WHERE id < (SELECT max(id) - 50 FROM entry);
\endif
COMMIT;
