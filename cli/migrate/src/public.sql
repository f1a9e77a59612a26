-- Statements that give the schema public its owner and privileges. pg_dump 14 leaves out the owner, and the
-- privileges that were then the default, such as CREATE for all roles.
WITH space AS (
    SELECT nspowner::regrole AS owner, coalesce(nspacl, acldefault('n', nspowner)) AS acl
    FROM pg_namespace WHERE nspname = 'public' AND oid <> ALL ($SCHEMAS)
)
SELECT statement FROM (
    SELECT 1, format('ALTER SCHEMA public OWNER TO %s', owner) FROM space
    UNION ALL SELECT 2, format('REVOKE ALL ON SCHEMA public FROM PUBLIC, %s', owner) FROM space
    UNION ALL SELECT 3, format('GRANT %s ON SCHEMA public TO %s%s', privilege_type,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
        CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM space, aclexplode(acl)
) AS statements (step, statement) ORDER BY step
