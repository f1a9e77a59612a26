-- The objects that each use in a body may mean, with a query that binds if a server has the object.
WITH uses (at, kind, name, arguments) AS (
    VALUES $USES
), nulls (type, constant) AS (
    SELECT oid, CASE typtype WHEN 'p' THEN 'NULL' ELSE 'NULL::' || format_type(oid, -1) END FROM pg_type
), found (at, space, probe) AS (
    SELECT at, pronamespace, CASE WHEN p.oid < 16384 OR pronamespace = ANY ($SCHEMAS)
        OR EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))
        THEN format('SELECT %s.%I(%s)', pronamespace::regnamespace, proname, (
            SELECT string_agg(constant, ', ' ORDER BY n) FROM generate_series(0, arguments - 1) n
            JOIN nulls ON type = CASE WHEN provariadic <> 0 AND n >= pronargs - 1 THEN provariadic ELSE proargtypes[n] END)) END
    FROM uses JOIN pg_proc p ON kind = 'function' AND proname = name
    WHERE arguments >= pronargs - pronargdefaults AND (arguments <= pronargs OR provariadic <> 0)
        -- A type's modifiers look like arguments.
        AND NOT EXISTS (SELECT FROM pg_type WHERE typname = name AND typnamespace = 'pg_catalog'::regnamespace)
    UNION ALL
    SELECT at, oprnamespace, concat_ws(' ', 'SELECT', l.constant, oprname, r.constant)
    FROM uses JOIN pg_operator ON kind = 'operator' AND oprname = name
    LEFT JOIN nulls l ON l.type = oprleft JOIN nulls r ON r.type = oprright
    UNION ALL
    SELECT at, typnamespace, 'SELECT ' || constant
    FROM uses JOIN pg_type t ON kind = 'type' AND typname = name JOIN nulls ON type = t.oid
    UNION ALL
    SELECT at, relnamespace, 'SELECT FROM ' || c.oid::regclass
    FROM uses JOIN pg_class c ON kind = 'relation' AND relname = name
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND relpersistence <> 't'
)
SELECT at, space = 'pg_catalog'::regnamespace, probe FROM found
