//! The table of tasks.

/// A named sequence of shell commands, run in the workspace root.
pub(crate) struct Task {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) commands: &'static [&'static str],
}

const fn task(name: &'static str, about: &'static str, commands: &'static [&'static str]) -> Task {
    Task { name, about, commands }
}

/// The tasks under their headings.
pub(crate) const GROUPS: &[(&str, &[Task])] = &[
    ("Checks", CHECKS),
    ("Long tests", LONG_TESTS),
    ("Benchmarks", BENCHMARKS),
    ("Packaging", PACKAGING),
];

/// Returns the tasks of all groups.
pub(crate) fn all() -> impl Iterator<Item = &'static Task> {
    GROUPS.iter().flat_map(|(_, tasks)| *tasks)
}

const BUILD: &str = "cargo build --release --locked -p meridian";
pub(crate) const BUILD_BOTH: &str =
    "cargo build --release --locked -p meridian -p jepsen-style-tests";
const INSTALL_CONSOLE_TOOLS: &str = "cd node/console && npm ci";
const LINT_CONSOLE: &str = "cd node/console && npm run lint && npm test";

/// Returns the commands that run the harness from a release build.
macro_rules! harness {
    ($args:literal) => {
        &[BUILD_BOTH, concat!("\"$HARNESS\" ", $args)]
    };
}

/// Returns the command that runs tests on the libraries of the release build. With `meridian` among
/// the packages, the dependencies get that build's features, and are not compiled again.
macro_rules! release_test {
    ($args:literal) => {
        concat!("cargo test --release --locked -p meridian ", $args)
    };
}

#[rustfmt::skip]
const CHECKS: &[Task] = &[
    task("style", "rustfmt, shellcheck, lint-scripts, lint-packages and lint-console", &[
        "cargo fmt --all --check",
        "shellcheck -x .ci/compile cli/packaging/debian/p* cli/tests/fixtures/write.sh cli/clients/migrations.sh xtask/locate.sh",
        // This also installs the console's tools.
        "cargo xtask lint-scripts",
        "cargo xtask lint-packages",
        LINT_CONSOLE,
    ]),
    task("lint", "style and clippy", &[
        "cargo xtask style",
        // `--all-targets` would check each library a second time, as a benchmark.
        "cargo clippy --workspace --lib --bins --tests --bench '*' --locked -- -Dwarnings",
    ]),
    task("lint-scripts", "Ruff, mypy and ESLint on the applications' and suites' scripts (needs pip and npm)", &[INSTALL_CONSOLE_TOOLS]),
    task("lint-packages", "Ruff, mypy, ESLint and tsc on the Python and npm packages", &[]),
    task("lint-console", "ESLint, tsc and unit tests of the web console (needs npm)", &[INSTALL_CONSOLE_TOOLS, LINT_CONSOLE]),
    task("doc", "API documentation, with warnings denied", &[
        // The last two variables are those that `cargo clippy` sets, so that cargo reuses the
        // libraries that the lint task has checked.
        concat!(
            "RUSTDOCFLAGS=-Dwarnings CLIPPY_ARGS=-Dwarnings__CLIPPY_HACKERY__ ",
            "RUSTC_WORKSPACE_WRAPPER=\"$(rustc --print sysroot)/bin/clippy-driver\" ",
            "cargo doc --workspace --no-deps --document-private-items --locked",
        ),
    ]),
    task("tidy", "Source structure, invariant citations and the manual's links", &["cargo test -p tidy --locked"]),
    task("test", "The quick tests, on the demo's build", &[]),
    task("test-slow", "The other tests, on a lightly optimized build (needs PostgreSQL 15)", &[]),
    task("test-packages", "Tests of the Python and npm packages (needs pip and npm)", &[BUILD]),
    task("deny", "Licences and duplicate dependencies (needs cargo-deny)", &["cargo deny check bans licenses sources"]),
    task("ci", "Everything that CI runs", &["env -u MERIDIAN .ci/run"]),
    task("release", "Every check on one commit, resuming its last run: [STEP...] [--status]", &[]),
];

#[rustfmt::skip]
const LONG_TESTS: &[Task] = &[
    task("sim", "Simulator seeds: --seed FIRST --seeds COUNT", harness!("sim")),
    task("sim-ingestion", "50 seeds of ingestion and span removal", harness!("sim --ingestion --seeds 50")),
    task("sim-recovery", "50 seeds of recovery from a lost majority", harness!("sim --recovery --seeds 50")),
    task("sim-backup", "50 seeds of backups, restores and database copies", harness!("sim --backup --seeds 50")),
    task("sim-replication", "50 seeds of a replication slot's stream", harness!("sim --replication --seeds 50")),
    task("sim-regions", "50 seeds of a database that survives a region", harness!("sim --regions --seeds 50")),
    task("backup-s3", "Back up a bank to a local S3 server, kill a node and restore (needs rclone)", &[
        "NO_PROXY=127.0.0.1 cargo test --locked -p meridian --test processes backup_s3 -- --ignored",
    ]),
    task("postgres-exporter", "Scrape a node (needs prometheus-postgres-exporter and curl)", &[
        "cargo test --locked -p meridian --test processes postgres_exporter -- --ignored",
    ]),
    task("sim-bulk-load", "50 seeds of loads and index builds", harness!("sim --bulk-load --seeds 50")),
    task("sim-schedules", "50 seeds of schedules and row-level TTL", harness!("sim --schedules --seeds 50")),
    task("mutants", "Check that the simulator finds each deliberate bug", harness!("sim --known-seeds .ci/mutant-seeds.tsv --mutants")),
    task("traces", "Compare the trace hashes of two commits: OLD NEW", &["jepsen-style-tests/traces.sh"]),
    task("compare", "Compare the results of random statements", harness!("compare")),
    task("compare-postgres", "The same, with a temporary PostgreSQL 15", &[
        BUILD_BOTH,
        "cargo xtask with-server postgres \"$HARNESS\" compare --postgres URL",
    ]),
    task("compare-streams", "Compare the change streams of random transactions with a temporary PostgreSQL 15", &[
        BUILD_BOTH,
        "cargo xtask with-server postgres \"$HARNESS\" streams --postgres CONNINFO",
    ]),
    task("concurrent", "Compare concurrent sessions with a temporary PostgreSQL 15", &[
        BUILD_BOTH,
        "cargo xtask with-server postgres \"$HARNESS\" concurrent --postgres URL",
    ]),
    task("concurrent-faults", "Check concurrent sessions under faults", harness!("concurrent --faults")),
    task("with-server", "Run a command against a temporary server: meridian|demo|postgres COMMAND [URL|CONNINFO|PORT|ARGUMENT...]", &[BUILD]),
    task("node", "Run a node for a script: BINARY STORE SQL_ADDR RPC_ADDR single|first|JOIN_ADDRS [FLAG...]", &[]),
    task("faults", "Three processes under every fault, with checked histories", harness!(
        "run --world processes --workload list-append,bank,register,set --nemesis all --time 4m"
    )),
    task("processes", "The process tests on the release build, except those that need the whole machine", &[concat!(
        "NO_PROXY=127.0.0.1 ",
        release_test!("--test processes -- --include-ignored"),
        " --skip every_destroyed_block --skip costs_no_more_than_a_dead_one --skip millions_of_locks",
        " --skip large_range:: --skip a_value_of_256_mib",
    )]),
    task("postgres-versions", "Migration and subscription with the oldest and the newest PostgreSQL (needs micromamba): [BINDIR...]", &[
        release_test!("--test processes migrate:: -- --include-ignored --skip a_million_rows --skip an_en_us_database"),
    ]),
    task("under-load", "100 lease transfers, 30 dumps and 100 sums under load", &[concat!(
        "MERIDIAN_LEASE_TRANSFERS=100 MERIDIAN_DUMPS=30 MERIDIAN_SUMS=100 ",
        release_test!("--test processes under_load:: -- --nocapture --test-threads=1"),
    )]),
    task("pgbench", "Check pgbench's balances in all protocol modes: [single|demo]", &[BUILD, "jepsen-style-tests/pgbench.sh"]),
    task("regress", "PostgreSQL's regression suite, which may not get worse (needs apt-get)", &[
        "cargo xtask with-server meridian sql/conformance/regress.py --statement-timeout 20 --min-share 92.66 URL",
    ]),
    task("isolation", "PostgreSQL's isolation suite, which may not get worse (needs apt-get and PostgreSQL 15)", &[concat!(
        r"PGOPTIONS='-c default_transaction_isolation=read\ committed' ",
        "cargo xtask with-server meridian sql/conformance/isolation.py --min-alike 589 --check-read-committed URL",
    )]),
    task("scale", "Simulated clusters of up to 100 nodes", &[
        release_test!("-p jepsen-style-tests --test harness sim::scale:: -- --ignored --nocapture"),
    ]),
    task("decoding", "More seeds of logical decoding, and a stream of a million rows", &[
        release_test!("-p sql --test decoding -- --ignored"),
    ]),
    task("fuzz", "Malformed traffic and damaged stores", harness!("fuzz")),
    task("handshakes", "10,000 malformed or slow SQL handshakes", &[
        concat!("MERIDIAN_HANDSHAKES=10000 ", release_test!("--test processes malformed_and_slow -- --nocapture")),
    ]),
    task("many-locks", "Lock and reference ten million rows, with bounds on memory and CPU time", &[
        concat!("LOCKED_ROWS=10000000 ", release_test!("--test processes many_locks -- --ignored --nocapture")),
    ]),
    task("sick-node", "Compare the p99 beside a node that is full, or paused 90% of the time, with that beside a dead one (needs unshare)", &[
        release_test!("--test processes a_mostly_paused_node -- --ignored --nocapture"),
        concat!("unshare -rm ", release_test!("--test processes a_full_node -- --ignored --nocapture")),
    ]),
    task("every-block", "Destroy each block of a small store in turn, and follow the manual", &[
        release_test!("--test processes every_destroyed_block -- --ignored --nocapture"),
    ]),
    task("terminal", "The interactive shell and the demo (needs tmux and less)", &[
        "cargo test --locked -p meridian --test processes terminal:: -- --ignored",
    ]),
    task("shapes", "Very deep, wide and long statements", harness!("shapes")),
    task("crash", "Kill a node and verify acknowledged writes", harness!("crash")),
    task("migrations", "Random migration histories, compared with PostgreSQL", &[
        BUILD_BOTH,
        "cargo xtask with-server postgres \"$HARNESS\" migrations --postgres CONNINFO --pg-bin \"${PG_BINDIR:-/usr/lib/postgresql/15/bin}\"",
    ]),
    task("applications", "Real applications, compared with PostgreSQL: [NAME...] [postgres] [single] [demo] [cluster] [distributed] [costs]", &[BUILD_BOTH]),
    task("consumers", "Consumers of logical replication (needs Java 17 and pgbench): [NAME...] [--seconds N] [--scale F]", &[BUILD]),
    task("suites", "Drivers' own test suites, compared with PostgreSQL 15: [NAME...]", &[BUILD]),
    task("clients", "Drivers and ORMs against a running server: HOST PORT", &["cli/clients/run.sh"]),
    task("parallel-reads", "The manual's recipes for Spark, DuckDB and ConnectorX (needs Java 17 and pgjdbc)", &[BUILD]),
    task("prometheus", "Cause the fault of every alert while Prometheus scrapes (needs prometheus and cc)", &[
        "cargo test --locked -p meridian --test processes prometheus_scrapes -- --ignored",
        "cargo test --locked -p meridian --test processes alerts:: -- --ignored",
    ]),
    task("console", "The web console in a headless browser (needs Node.js 26 and chromium)", &[
        "cargo build --profile test --locked -p meridian",
        INSTALL_CONSOLE_TOOLS,
        "cd node/console && npm run test:browser",
    ]),
    task("large-store", "A store of 65,000 table files, and three nodes with slowed compactions", &[
        release_test!("-p kv-fjall --lib 65000_tables -- --ignored --nocapture"),
        release_test!("-p node --test integration slow_compactions -- --ignored --nocapture"),
    ]),
    task("large-range", "Fail over and move a range of nearly 8 GiB, or of RANGE_MIB", &[
        release_test!("--test processes large_range:: -- --ignored --nocapture"),
    ]),
    task("large-value", "Update and restore a value of 256 MiB", &[
        release_test!("--test processes a_value_of_256_mib -- --ignored --nocapture"),
    ]),
    task("soak", "15 minutes of inserts with bounds on resources", &["cargo bench --locked -p meridian --bench soak"]),
    task("drop-space", "Disk space comes back within two minutes of the GC age", &["cargo bench --locked -p meridian --bench space"]),
    task("growth", "Add, lose and remove nodes under load", &[BUILD, "jepsen-style-tests/growth.sh"]),
    task("upgrade", "Rolling upgrade, rollback and finalization under load", &[BUILD, "jepsen-style-tests/upgrade.sh"]),
    task("upgrade-release", "The same, from the previous release's binary", &[BUILD, "jepsen-style-tests/upgrade.sh"]),
    task("previous-tests", "The previous release's own tests on this build: sql|commands|packages", &[BUILD]),
    task("fixtures", "Open the stores and backups of all releases, which must include this one", &[
        release_test!("--test processes -- released_store:: released_backup:: migrate_store::"),
    ]),
    task("online-schema", "Schema changes under load", &[BUILD, "jepsen-style-tests/online_schema.sh"]),
    task("full-disk", "A full disk (needs root)", &[BUILD, "jepsen-style-tests/full_disk.sh"]),
    task("stalled-disk", "A stalled disk (needs root)", &[BUILD, "jepsen-style-tests/stalled_engine.sh"]),
];

#[rustfmt::skip]
const BENCHMARKS: &[Task] = &[
    task("bench", "SQL benchmarks, compared with PostgreSQL or another binary: [CASE...] [--help]", &[BUILD_BOTH]),
    task("figures", "Measure and write the manual's and the README's figures: [SECTION...] [--trial]", &[BUILD_BOTH]),
    task("hot-functions", "Rewrite the link order from profiles: BINARY PERF_DATA... (needs perf)", &[]),
    task("build-times", "Clean and incremental builds: CLONE [FILE...]", &["cli/benches/build_times.sh"]),
];

#[rustfmt::skip]
const PACKAGING: &[Task] = &[
    task("package", "Build packages: [tarball] [deb] [wheel] [npm] [--binary FILE] [--out DIR]", &[]),
    task("check-packages", "Install the packages and run the examples (needs psql): [STEP...] [--binary FILE] [--packages DIR]", &[BUILD]),
    task("check-install", "The README's `cargo install --git`, from this repository's last commit", &[]),
    task("check-readme", "The README's first two commands in a clean clone, as an ordinary user", &[]),
    task("write-fixtures", "Write this release's stores and backup for the tests of later ones (needs faketime)", &[BUILD]),
    task("check-deploy", "Compose, Kubernetes and workflow files (needs check-jsonschema, kubernetes-validate, actionlint)", &[
        "actionlint",
        "check-jsonschema --builtin-schema vendor.compose-spec cli/packaging/compose.yaml",
        "kubernetes-validate --strict cli/packaging/kubernetes.yaml",
    ]),
];
