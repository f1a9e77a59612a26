import java.sql.*;
import java.util.*;

/** What pgjdbc's DatabaseMetaData says of a small schema is what it says on PostgreSQL. Run by run.sh. */
public class Metadata {
    static void expect(String what, ResultSet rows, List<String> columns, String... expected) throws SQLException {
        List<String> found = new ArrayList<>();
        while (rows.next()) {
            List<String> row = new ArrayList<>();
            for (String column : columns) row.add(rows.getString(column));
            found.add(String.join(" ", row));
        }
        if (!found.equals(List.of(expected))) throw new AssertionError(what + ": " + found);
    }

    public static void main(String[] arguments) throws SQLException {
        Map<String, String> env = System.getenv();
        String url = "jdbc:postgresql://" + env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE");
        try (Connection connection = DriverManager.getConnection(url, env.get("PGUSER"), env.get("PGPASSWORD"))) {
            connection.createStatement().execute("""
                DROP SCHEMA IF EXISTS jdbc CASCADE;
                CREATE SCHEMA jdbc;
                CREATE TABLE jdbc.author (id serial PRIMARY KEY, name varchar(40) NOT NULL UNIQUE);
                CREATE TABLE jdbc.book (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
                    author int REFERENCES jdbc.author ON DELETE CASCADE, price numeric(6, 2) DEFAULT 0, tags text[], facts jsonb);
                CREATE INDEX by_price ON jdbc.book (price DESC);
                CREATE VIEW jdbc.cheap AS SELECT id FROM jdbc.book WHERE price < 5;
                CREATE FUNCTION jdbc.twice(n int) RETURNS int LANGUAGE sql RETURN 2 * n;
                COMMENT ON TABLE jdbc.book IS 'printed'""");
            DatabaseMetaData meta = connection.getMetaData();
            expect("schemas", meta.getSchemas(null, "jdbc"), List.of("TABLE_SCHEM"), "jdbc");
            expect("tables", meta.getTables(null, "jdbc", "%", new String[] {"TABLE", "VIEW"}),
                List.of("TABLE_NAME", "TABLE_TYPE", "REMARKS"), "author TABLE null", "book TABLE printed", "cheap VIEW null");
            expect("columns", meta.getColumns(null, "jdbc", "book", "%"),
                List.of("COLUMN_NAME", "TYPE_NAME", "IS_NULLABLE", "COLUMN_DEF", "IS_AUTOINCREMENT"),
                "id int8 NO null YES", "author int4 YES null NO", "price numeric YES 0 NO", "tags _text YES null NO", "facts jsonb YES null NO");
            expect("primary key", meta.getPrimaryKeys(null, "jdbc", "book"), List.of("COLUMN_NAME", "PK_NAME"), "id book_pkey");
            List<String> link = List.of("FKTABLE_NAME", "FKCOLUMN_NAME", "PKTABLE_NAME", "PKCOLUMN_NAME", "DELETE_RULE");
            expect("imported keys", meta.getImportedKeys(null, "jdbc", "book"), link, "book author author id 0");
            expect("exported keys", meta.getExportedKeys(null, "jdbc", "author"), link, "book author author id 0");
            expect("indexes", meta.getIndexInfo(null, "jdbc", "book", false, true),
                List.of("INDEX_NAME", "COLUMN_NAME", "ASC_OR_DESC"), "book_pkey id A", "by_price price D");
            expect("row identifier", meta.getBestRowIdentifier(null, "jdbc", "author", 0, false), List.of("COLUMN_NAME"), "id");
            expect("functions", meta.getFunctions(null, "jdbc", "%"), List.of("FUNCTION_NAME"), "twice");
            expect("their columns", meta.getFunctionColumns(null, "jdbc", "twice", "%"),
                List.of("COLUMN_NAME", "TYPE_NAME"), "returnValue int4", "n int4");
            for (ResultSet some : List.of(meta.getCatalogs(), meta.getTypeInfo(), meta.getTablePrivileges(null, "jdbc", "book"))) {
                if (!some.next()) throw new AssertionError("no rows for " + some.getMetaData().getColumnName(1));
            }
            connection.createStatement().execute("DROP SCHEMA jdbc CASCADE");
        }
        System.out.println("pgjdbc: DatabaseMetaData is as expected");
    }
}
