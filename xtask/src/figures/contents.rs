//! The tables of the page, in the order in which they are measured.

use super::origin::Peer;
use super::table::Column::{self, Inverse, Ratio, Value};
use super::table::Part::{Grid, Headline, Text};
use super::table::Table;

/// The label and the column of a figure that the README repeats.
pub(super) const LARGE_DELETE: &str = "DELETE of 30%, with two secondary indexes";
pub(super) const BULK_SPEED: &str = "Speed over PostgreSQL's";

const RATES: &[Column] =
    &[Value("Meridian", "target"), Value("PostgreSQL", "peer"), Ratio("Ratio", "target", "peer")];
/// The measurements are times.
const SPEED: &[Column] = &[Ratio(BULK_SPEED, "peer", "target")];

pub(super) const TABLES: &[Table] = &[
    Table {
        section: "starting",
        name: "starting",
        bench: "start",
        peer: Peer::PostgresAndPglite,
        parts: &[
            Grid(
                "Times faster or smaller",
                &[
                    Ratio("Than PostgreSQL", "peer/median", "target/median"),
                    Ratio("Than PGlite", "pglite/median", "target/median"),
                ],
                &[
                    ("New store: first answer", "start/new store: first answer, ms"),
                    ("New store: memory ({target/median} MiB)", "start/new store: memory, MiB"),
                    (
                        "Existing store: first answer ({target/median} ms)",
                        "start/existing store: first answer, ms",
                    ),
                    (
                        "Existing store: memory ({target/median} MiB)",
                        "start/existing store: memory, MiB",
                    ),
                    ("Test database: copy and query", "start/test database: copy and query, ms"),
                ],
            ),
            Text(
                "A new store answers {start/new store: first answer, ms/target/median} ms \
                 ({start/new store: first answer, ms/target/lowest} to \
                 {start/new store: first answer, ms/target/highest}) after its process starts,\n\
                 and a test database of 50 tables takes \
                 {start/test database: copy and query, ms/target/median} ms \
                 ({start/test database: copy and query, ms/target/lowest} to \
                 {start/test database: copy and query, ms/target/highest}).",
            ),
        ],
    },
    Table {
        section: "applications",
        name: "web-one-node",
        bench: "web-mix --runs 5",
        peer: Peer::Postgres,
        parts: &[
            Headline(1, &[("`web`, 100,000 posts", "web-mix/leaseholder")]),
            Text(
                "A request takes {web-mix/leaseholder/threads/consensus} µs of CPU time on\n\
                 the consensus thread, {web-mix/leaseholder/threads/log} on the log thread, \
                 {web-mix/leaseholder/threads/apply} on the apply thread,\n\
                 {web-mix/leaseholder/threads/sync} on the sync thread and \
                 {web-mix/leaseholder/threads/flush} on the flush thread.",
            ),
        ],
    },
    Table {
        section: "applications",
        name: "web-three-nodes",
        bench: "web-mix --nodes 3 --runs 5",
        peer: Peer::Postgres,
        parts: &[
            Headline(
                3,
                &[("`web`, 100,000 posts", "web-mix/all-nodes"), ("`web`, split", "web-mix/split")],
            ),
            Text(
                "With one range, a request takes {web-mix/all-nodes/threads/consensus} µs of CPU time on\n\
                 the consensus thread, {web-mix/all-nodes/threads/log} on the log thread, \
                 {web-mix/all-nodes/threads/apply} on the apply thread,\n\
                 {web-mix/all-nodes/threads/sync} on the sync thread and \
                 {web-mix/all-nodes/threads/flush} on the flush thread.",
            ),
        ],
    },
    Table {
        section: "applications",
        name: "web",
        bench: "web --nodes 3 --seconds 3",
        peer: Peer::Postgres,
        parts: &[Grid(
            "Rate over replicated PostgreSQL's",
            &[
                Ratio("Clients on the leaseholder", "leaseholder/target", "leaseholder/peer"),
                Ratio("On all nodes", "all-nodes/target", "all-nodes/peer"),
                Ratio("On all nodes, split", "split/target", "split/peer"),
            ],
            &[
                ("Read by key", "web/read"),
                ("Read by unique index", "web/lookup"),
                ("Page with two joins", "web/page"),
                ("Two levels of subqueries", "web/nested"),
                ("Update by key", "web/update"),
                ("Insert with generated keys, three indexes and a foreign key", "web/insert"),
                ("Block of four statements", "web/block"),
                ("Add a job and take one", "web/queue"),
                ("Geometric mean", "web/mean"),
            ],
        )],
    },
    Table {
        section: "applications",
        name: "patterns",
        bench: "patterns",
        peer: Peer::Postgres,
        parts: &[Grid(
            "One node, one client",
            SPEED,
            &[
                ("Optional filter: `$1 IS NULL OR ...`", "patterns:1/optional-filter"),
                ("First 20 by `row_number()`", "patterns:1/first-ranks"),
                ("Last ten of a UNION ALL", "patterns:1/last-of-union"),
                ("Last ten of 200 partitions", "patterns:1/last-of-partitions"),
                ("Read in one of 200 partitions", "patterns:1/read-partition"),
                ("Update in one of 200 partitions", "patterns:1/update-partition"),
                ("Read beside large values", "patterns:1/list-large-rows"),
                ("Update beside a large value", "patterns:1/update-large-row"),
                ("Count with an unused join", "patterns:1/unused-join"),
                ("Advisory lock", "patterns:1/advisory-lock"),
                ("Nested `json_agg`", "patterns:1/nested-json"),
                ("Update of 20 rows with an audit trigger", "patterns:1/audited-update"),
                ("Recursive query", "patterns:1/ancestors"),
                ("Insert with a serial key and a foreign key", "patterns:1/insert-child"),
            ],
        )],
    },
    Table {
        section: "transactions",
        name: "benchmarks",
        bench: "point-read:8 tpcc:8 --split 8 --runs 5",
        peer: Peer::Postgres,
        parts: &[
            Headline(
                1,
                &[("Point read, 8 clients", "point-read:8"), ("TPC-C, 8 clients", "tpcc:8")],
            ),
            Text(
                "A TPC-C transaction takes {tpcc:8/threads/consensus} µs of CPU time on\n\
                 the consensus thread, {tpcc:8/threads/log} on the log thread, \
                 {tpcc:8/threads/apply} on the apply thread,\n\
                 {tpcc:8/threads/sync} on the sync thread and \
                 {tpcc:8/threads/flush} on the flush thread.",
            ),
        ],
    },
    Table {
        section: "transactions",
        name: "one-node",
        bench: "constant:8 point-read:1 range keyset join loop read-only:8 function update:1,16 \
            tpcb:8 read-write:8 tpcc:1 --split 8 --seconds 3",
        peer: Peer::Postgres,
        parts: &[Grid(
            "One node, per second",
            RATES,
            &[
                ("Point read, 1 client", "point-read:1"),
                ("Range of 100 rows", "range:1"),
                ("Keyset page", "keyset:1"),
                ("Join of three tables by key", "join:1"),
                ("Update, 1 client", "update:1"),
                ("Update, 16 clients", "update:16"),
                ("TPC-B, 8 clients", "tpcb:8"),
                ("TPC-C, 1 client", "tpcc:1"),
                ("Like sysbench's read-only, 8 clients", "read-only:8"),
                ("Like sysbench's read-write, 8 clients", "read-write:8"),
                ("PL/pgSQL loop of 1,000 turns", "loop:1"),
                ("PL/pgSQL function of three statements", "function:1"),
            ],
        )],
    },
    Table {
        section: "transactions",
        name: "three-nodes",
        bench: "tpcb:8 --nodes 3 --split 8 --runs 5",
        peer: Peer::Postgres,
        parts: &[
            Headline(3, &[("TPC-B, 8 clients", "tpcb:8")]),
            Text(
                "A transaction takes {tpcb:8/threads/consensus} µs of CPU time on\n\
                 the consensus thread, {tpcb:8/threads/log} on the log thread, \
                 {tpcb:8/threads/apply} on the apply thread,\n\
                 {tpcb:8/threads/sync} on the sync thread and \
                 {tpcb:8/threads/flush} on the flush thread.",
            ),
        ],
    },
    Table {
        section: "transactions",
        name: "vector",
        bench: "vector vector --split 8 --seconds 3",
        peer: Peer::Pgvector,
        parts: &[Grid(
            "Vector search",
            RATES,
            &[("Searches per second", "vector:1"), ("Recall", "vector:1/recall")],
        )],
    },
    Table {
        section: "queries",
        name: "tpch",
        bench: "tpch --split 8 --runs 5",
        peer: Peer::Postgres,
        parts: &[Headline(1, &[("TPC-H at scale 0.1, warm", "tpch:1")])],
    },
    Table {
        section: "queries",
        name: "other-queries",
        bench: "orm large search --split 8 --scale 0.25",
        peer: Peer::Postgres,
        parts: &[Grid(
            "Speed over PostgreSQL's",
            &[
                Inverse("Warm, mean", "p50/mean"),
                Inverse("Warm, worst query", "p50/worst"),
                Inverse("First run, mean", "first/mean"),
            ],
            &[
                ("ORM queries on 25,000 orders", "orm:1"),
                ("Sorts, groups and joins of 250,000 rows", "large:1"),
                ("`jsonb`, array, text and trigram searches in 25,000 documents", "search:1"),
            ],
        )],
    },
    Table {
        section: "large-transactions",
        name: "large-transactions",
        bench: "bulk-indexed",
        peer: Peer::Postgres,
        parts: &[Grid(
            "Statement",
            SPEED,
            &[
                (
                    "COPY of half of the rows among the others ({target} ms)",
                    "bulk-indexed:1/copy-among",
                ),
                ("UPDATE of an indexed column ({target} ms)", "bulk-indexed:1/update-indexed"),
                (
                    "DELETE of 30%, with two secondary indexes ({target} ms)",
                    "bulk-indexed:1/delete-indexed",
                ),
                ("CREATE INDEX ({target} ms)", "bulk-indexed:1/create-index"),
            ],
        )],
    },
    Table {
        section: "logical-replication",
        name: "streaming",
        bench: "replication-lag replication-writers replication-small --seconds 3",
        peer: Peer::Postgres,
        parts: &[
            Grid(
                "Measure",
                RATES,
                &[
                    ("Rate that writers keep: updates, %", "replication-writers/update"),
                    ("Rate that writers keep: TPC-B, %", "replication-writers/tpcb"),
                    ("Changes a second from a backlog: updates", "replication-small/update"),
                    ("Changes a second from a backlog: TPC-B", "replication-small/tpcb"),
                ],
            ),
            Text(
                "At 1,000 updates a second, the median lag is {replication-lag/median/target} ms \
                 and its p99 {replication-lag/p99/target} ms.\n\
                 PostgreSQL has {replication-lag/median/peer} ms and {replication-lag/p99/peer} ms.",
            ),
        ],
    },
    Table {
        section: "admission-control",
        name: "admission-control",
        bench: "beside-scans beside-sorts --nodes 3 --split 8 --seconds 4",
        peer: Peer::None,
        parts: &[Grid(
            "Point reads beside",
            &[Ratio("Share of their rate", "target", "peer")],
            &[
                (
                    "Six scans (p99 {operation/p99/target} ms, alone {operation/p99/peer})",
                    "beside-scans:8",
                ),
                (
                    "Two sorts (p99 {operation/p99/target} ms, alone {operation/p99/peer})",
                    "beside-sorts:8",
                ),
            ],
        )],
    },
    Table {
        section: "failover",
        name: "failover",
        bench: "failover --runs 5",
        peer: Peer::None,
        parts: &[
            Text(
                "Writes resume {failover/kill/median} s ({failover/kill/shortest} to \
                 {failover/kill/longest}) after the node that serves them is killed.",
            ),
            Text(
                "The pause is {failover/silent/median} s ({failover/silent/shortest} to \
                 {failover/silent/longest}) if the node is isolated, and\n\
                 {failover/term/median} s ({failover/term/shortest} to {failover/term/longest}) \
                 if SIGTERM stops it. Each figure is the median of five faults.",
            ),
        ],
    },
    Table {
        section: "regions",
        name: "regions",
        bench: "regions",
        peer: Peer::None,
        parts: &[
            Text("These are the latencies of a database that survives a zone, and then a region:"),
            Text(
                "- Connect and read: {regions/warm connect and read/zone} \
                 and {regions/warm connect and read/region} ms\n\
                 - Catalog query: {regions/warm catalog query/zone} \
                 and {regions/warm catalog query/region} ms\n\
                 - READ ONLY block: {regions/warm READ ONLY block/zone} \
                 and {regions/warm READ ONLY block/region} ms\n\
                 - Read of a reference table from `ap`: {regions/warm reference table from ap/zone} \
                 and {regions/warm reference table from ap/region} ms\n\
                 - The same with cold caches, once: {regions/cold reference table from ap/zone} \
                 and {regions/cold reference table from ap/region} ms\n\
                 - Follower read from `ap`: {regions/warm follower read from ap/zone} \
                 and {regions/warm follower read from ap/region} ms\n\
                 - Insert with a serial key and a foreign key to a reference table: \
                 {regions/warm insert with a serial key and a foreign key/zone} and \
                 {regions/warm insert with a serial key and a foreign key/region} ms\n\
                 - Five writes at SERIALIZABLE: \
                 {regions/warm five writes at SERIALIZABLE/zone} and \
                 {regions/warm five writes at SERIALIZABLE/region} ms\n\
                 - Five writes at READ COMMITTED: \
                 {regions/warm five writes at READ COMMITTED/zone} and \
                 {regions/warm five writes at READ COMMITTED/region} ms",
            ),
            Text(
                "After `us` is killed, the first write from `eu` commits in \
                 {regions/first write from eu after the loss of us} ms.",
            ),
        ],
    },
    Table {
        section: "counts-by-cluster-size",
        name: "counts",
        bench: "counts",
        peer: Peer::None,
        parts: &[
            Grid(
                "Times fewer messages",
                &[Ratio("12 nodes than 3", "3", "12"), Ratio("48 nodes than 12", "12", "48")],
                &[
                    ("Point read ({3} on 3 nodes)", "counts/point-read/messages"),
                    ("Update ({3} on 3 nodes)", "counts/update/messages"),
                    ("TPC-B ({3} on 3 nodes)", "counts/tpcb/messages"),
                    ("Insert with a serial key ({3} on 3 nodes)", "counts/serial-insert/messages"),
                ],
            ),
            Text(
                "On three nodes, the busiest applies {counts/tpcb/entries/3} Raft entries per \
                 TPC-B transaction.",
            ),
        ],
    },
    Table {
        section: "capacity-by-cluster-size",
        name: "tenants",
        bench: "tenants --seconds 20",
        peer: Peer::None,
        parts: &[
            Grid(
                "Capacity",
                &[
                    Value("3 nodes over 1", "3"),
                    Value("6 over 1", "6"),
                    Ratio("6 over 3", "6", "3"),
                ],
                &[("100 tenants, distributed", "tenants/capacity")],
            ),
            Grid(
                "Per request, on six nodes",
                &[
                    Value("Show: round trips", "show/trips"),
                    Value("Reply: round trips", "reply/trips"),
                    Value("Reply: Raft entries", "reply/entries"),
                ],
                &[
                    ("One range", "tenants/one-range/plain"),
                    ("Distributed", "tenants/distributed/plain"),
                    ("With a policy", "tenants/distributed/policy"),
                    ("With a `through` table", "tenants/distributed/through"),
                    ("With a UUID key", "tenants/distributed/uuid"),
                    ("With a reference table", "tenants/distributed/reference"),
                ],
            ),
            Text(
                "A request takes {tenants/one-range/plain/both/cpu} µs of the cluster's CPU in one \
                 range, and {tenants/distributed/plain/both/cpu} µs distributed. The busiest node's \
                 share is {tenants/one-range/plain/both/share}% and \
                 {tenants/distributed/plain/both/share}%.",
            ),
        ],
    },
    Table {
        section: "capacity-by-cluster-size",
        name: "capacity",
        bench: "capacity --rate full --seconds 5",
        peer: Peer::None,
        parts: &[Grid(
            "Capacity",
            &[Value("3 nodes over 1", "3"), Value("6 over 1", "6"), Ratio("6 over 3", "6", "3")],
            &[
                ("Point read", "capacity/point-read"),
                ("Update", "capacity/update"),
                ("TPC-B", "capacity/tpcb"),
                ("Insert with a serial key", "capacity/serial-insert"),
            ],
        )],
    },
    Table {
        section: "large-data",
        name: "five-million",
        bench: "five-million --runs 5",
        peer: Peer::Postgres,
        parts: &[
            Headline(1, &[("`web`, 5 million posts", "five-million/mix")]),
            Text(
                "A request takes {five-million/mix/threads/consensus} µs of CPU time on\n\
                 the consensus thread, {five-million/mix/threads/log} on the log thread, \
                 {five-million/mix/threads/apply} on the apply thread,\n\
                 {five-million/mix/threads/sync} on the sync thread and \
                 {five-million/mix/threads/flush} on the flush thread.",
            ),
            Grid(
                "Statement",
                SPEED,
                &[
                    ("Group the whole table, repeated ({target} s)", "five-million/group"),
                    ("Join the whole table, repeated ({target} s)", "five-million/join"),
                    ("CREATE INDEX, unique ({target} s)", "five-million/unique index"),
                    (
                        "CREATE INDEX on two columns ({target} s)",
                        "five-million/index of two columns",
                    ),
                    (
                        "CREATE INDEX in the rows' order ({target} s)",
                        "five-million/ascending index",
                    ),
                    ("ADD FOREIGN KEY ({target} s)", "five-million/foreign key"),
                    (
                        "COPY of 300,000 rows among a million ({target} CPU seconds with its cleanup)",
                        "five-million/CPU time of a COPY",
                    ),
                ],
            ),
            Text("After a kill, the first write commits in {five-million/first write} s."),
        ],
    },
    Table {
        section: "large-data",
        name: "beyond-memory",
        bench: "beyond-memory",
        peer: Peer::None,
        parts: &[
            Grid(
                "Requests a second",
                &[
                    Value("First 5 minutes", "first"),
                    Value("Next 20", "middle"),
                    Value("Last 5", "last"),
                    Ratio("Last over first", "last", "first"),
                ],
                &[("30 million rows ({store} MB)", "beyond-memory")],
            ),
            Text(
                "Resident memory peaks at {beyond-memory/memory} MiB, \
                 and its bound is {beyond-memory/bound} MiB.",
            ),
        ],
    },
];
