-- min-and-max
SELECT min(id), max(id), max(k) FROM parent;
-- last-row
SELECT * FROM parent ORDER BY id DESC LIMIT 1;
-- last-of-one-value
SELECT max(id) FROM parent WHERE k = 7;
-- top-nulls-last
SELECT * FROM parent ORDER BY k DESC NULLS LAST, id DESC LIMIT 10;
-- correlated-count
SELECT p.id, (SELECT count(*) FROM child WHERE parent = p.id) FROM parent p
    WHERE p.id <= #2000# ORDER BY p.id;
-- correlated-sum
SELECT count(*) FROM parent p WHERE p.n < (SELECT sum(n) FROM child WHERE parent = p.id);
-- exists
SELECT count(*) FROM parent p WHERE EXISTS (SELECT 1 FROM child WHERE parent = p.id);
-- not-exists
SELECT count(*) FROM parent p WHERE NOT EXISTS (SELECT 1 FROM child WHERE parent = p.id);
-- in
SELECT count(*) FROM parent p WHERE id IN (SELECT parent FROM child);
-- not-in
SELECT count(*) FROM parent p WHERE k NOT IN (SELECT parent FROM child);
-- join
SELECT count(*) FROM parent p JOIN child c ON c.parent = p.id;
-- self-join
SELECT count(*) FROM parent a JOIN parent b ON a.id = b.id;
-- full-join
SELECT count(*) FROM parent p FULL JOIN child c ON c.parent = p.id;
-- join-of-15
SELECT count(*)
    FROM small a, small c, small e, small g, small i, small k, small m, small o,
        small b, small d, small f, small h, small j, small l, small n
    WHERE a.id = b.other AND b.id = c.other AND c.id = d.other AND d.id = e.other AND e.id = f.other
        AND f.id = g.other AND g.id = h.other AND h.id = i.other AND i.id = j.other
        AND j.id = k.other AND k.id = l.other AND l.id = m.other AND m.id = n.other
        AND n.id = o.other;
