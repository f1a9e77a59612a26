//! The queries of the commands that list objects.

/// The parts of a query. Objects in schemas join `pg_namespace` as `n`.
pub(super) struct List {
    columns: &'static str,
    /// The columns that `+` adds.
    details: &'static str,
    from: &'static str,
    filter: &'static str,
    /// The column that a pattern matches.
    pub name: &'static str,
    pub has_schema: bool,
    /// Hides built-in objects, unless there is a pattern or an `S`.
    pub is_user_object: &'static str,
}

impl List {
    pub(super) fn query(&self, conditions: &[String], is_verbose: bool) -> String {
        let List { columns, details, from, filter, name, .. } = self;
        let (schema, order) =
            if self.has_schema { ("n.nspname AS \"Schema\", ", "1, 2, 3") } else { ("", "1") };
        let details = if is_verbose { format!(", {details}") } else { String::new() };
        let conditions: String =
            conditions.iter().flat_map(|text| [" AND ", text.as_str()]).collect();
        format!(
            "SELECT {schema}{name} AS \"Name\", {columns}{details} FROM {from} \
             WHERE {filter}{conditions} ORDER BY {order}"
        )
    }
}

/// Returns the list of a command that does not select kinds of relations.
pub(super) fn find(command: &str) -> Option<&'static List> {
    Some(match command {
        "l" | "list" => &DATABASES,
        "du" | "dg" => &ROLES,
        "dn" => &SCHEMAS,
        "df" => &FUNCTIONS,
        "dT" => &TYPES,
        "dD" => &DOMAINS,
        "dx" => &EXTENSIONS,
        "dp" | "z" => &PRIVILEGES,
        _ => return None,
    })
}

pub(super) const RELATIONS: List = List {
    columns: r#"CASE c.relkind WHEN 'r' THEN 'table' WHEN 'p' THEN 'partitioned table'
        WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' WHEN 'S' THEN 'sequence'
        ELSE 'index' END AS "Type", pg_get_userbyid(c.relowner) AS "Owner""#,
    details: r#"nullif(c.reltuples::int8, -1) AS "Estimated rows",
        obj_description(c.oid, 'pg_class') AS "Description""#,
    from: "pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace",
    filter: "true",
    name: "c.relname",
    has_schema: true,
    is_user_object: "n.nspname NOT IN ('pg_catalog', 'pg_toast', 'information_schema')",
};

pub(super) const INDEXES: List = List {
    columns: r#"x.indrelid::regclass::text AS "Table", x.indisunique AS "Unique",
        substring(pg_get_indexdef(c.oid) FROM ' USING (.*)') AS "Definition""#,
    details: r#"x.indisvalid AS "Valid", obj_description(c.oid, 'pg_class') AS "Description""#,
    from: "pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_index x ON x.indexrelid = c.oid",
    ..RELATIONS
};

const PRIVILEGES: List = List {
    columns: r#"array_to_string(c.relacl, E'\n') AS "Privileges",
        (SELECT string_agg(a.attname || ': ' || array_to_string(a.attacl, ', '), E'\n'
         ORDER BY a.attnum) FROM pg_attribute a
         WHERE a.attrelid = c.oid AND a.attacl IS NOT NULL) AS "Column privileges",
        (SELECT string_agg(p.polname::text, E'\n' ORDER BY p.polname) FROM pg_policy p
         WHERE p.polrelid = c.oid) AS "Policies""#,
    details: r#"pg_get_userbyid(c.relowner) AS "Owner""#,
    filter: "c.relkind IN ('r', 'p', 'v', 'm', 'S')",
    ..RELATIONS
};

const FUNCTIONS: List = List {
    columns: r#"pg_get_function_arguments(p.oid) AS "Arguments",
        pg_get_function_result(p.oid) AS "Result",
        CASE p.prokind WHEN 'p' THEN 'procedure' WHEN 'a' THEN 'aggregate' WHEN 'w' THEN 'window'
        ELSE 'function' END AS "Type""#,
    details: r#"CASE p.provolatile WHEN 'i' THEN 'immutable' WHEN 's' THEN 'stable'
        ELSE 'volatile' END AS "Volatility", pg_get_userbyid(p.proowner) AS "Owner",
        (SELECT l.lanname FROM pg_language l WHERE l.oid = p.prolang) AS "Language",
        p.prosrc AS "Source", obj_description(p.oid, 'pg_proc') AS "Description""#,
    from: "pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace",
    name: "p.proname",
    ..RELATIONS
};

const TYPES: List = List {
    columns: r#"CASE t.typtype WHEN 'e' THEN 'enum' WHEN 'c' THEN 'composite' WHEN 'd' THEN 'domain'
        WHEN 'r' THEN 'range' WHEN 'm' THEN 'multirange' WHEN 'p' THEN 'pseudo' ELSE 'base' END
        AS "Kind", (SELECT string_agg(e.enumlabel::text, ', ' ORDER BY e.enumsortorder)
        FROM pg_enum e WHERE e.enumtypid = t.oid) AS "Labels""#,
    details: r#"pg_get_userbyid(t.typowner) AS "Owner",
        obj_description(t.oid, 'pg_type') AS "Description""#,
    from: "pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace",
    filter: "(t.typcategory <> 'A' OR t.typtype = 'd')
        AND (t.typrelid = 0 OR t.typrelid IN (SELECT oid FROM pg_class WHERE relkind = 'c'))",
    name: "t.typname",
    ..RELATIONS
};

const DOMAINS: List = List {
    columns: r#"format_type(t.typbasetype, t.typtypmod) AS "Type",
        CASE WHEN t.typnotnull THEN 'not null' END AS "Nullable", t.typdefault AS "Default",
        (SELECT string_agg(pg_get_constraintdef(k.oid, true), ' ' ORDER BY k.conname)
         FROM pg_constraint k WHERE k.contypid = t.oid) AS "Check""#,
    filter: "t.typtype = 'd'",
    ..TYPES
};

const DATABASES: List = List {
    columns: r#"pg_get_userbyid(d.datdba) AS "Owner", pg_encoding_to_char(d.encoding) AS "Encoding",
        array_to_string(d.datacl, E'\n') AS "Privileges""#,
    details: r#"nullif(d.datconnlimit, -1) AS "Connection limit",
        shobj_description(d.oid, 'pg_database') AS "Description""#,
    from: "pg_database d",
    filter: "true",
    name: "d.datname",
    has_schema: false,
    is_user_object: "true",
};

const ROLES: List = List {
    columns: r#"concat_ws(', ', CASE WHEN r.rolsuper THEN 'superuser' END,
        CASE WHEN r.rolcanlogin THEN 'login' END, CASE WHEN r.rolcreaterole THEN 'create role' END,
        CASE WHEN r.rolcreatedb THEN 'create database' END,
        CASE WHEN r.rolbypassrls THEN 'bypass RLS' END,
        CASE WHEN NOT r.rolinherit THEN 'no inheritance' END,
        'connection limit ' || nullif(r.rolconnlimit, -1), 'valid until ' || r.rolvaliduntil)
        AS "Attributes", (SELECT string_agg(g.rolname::text, ', ' ORDER BY g.rolname)
        FROM pg_auth_members m JOIN pg_roles g ON g.oid = m.roleid WHERE m.member = r.oid)
        AS "Member of""#,
    details: r#"shobj_description(r.oid, 'pg_authid') AS "Description""#,
    from: "pg_roles r",
    name: "r.rolname",
    is_user_object: "r.rolname !~ '^pg_'",
    ..DATABASES
};

const SCHEMAS: List = List {
    columns: r#"pg_get_userbyid(n.nspowner) AS "Owner""#,
    details: r#"array_to_string(n.nspacl, E'\n') AS "Privileges",
        obj_description(n.oid, 'pg_namespace') AS "Description""#,
    from: "pg_namespace n",
    name: "n.nspname",
    is_user_object: "n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'",
    ..DATABASES
};

const EXTENSIONS: List = List {
    columns: r#"e.extversion AS "Version", n.nspname AS "Schema""#,
    details: r#"obj_description(e.oid, 'pg_extension') AS "Description""#,
    from: "pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace",
    name: "e.extname",
    ..DATABASES
};
