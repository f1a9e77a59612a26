//! The suites, and the tests that are left out on both servers.

/// A registry's source archive. Its version must match `cli/clients/suites/requirements.txt`.
#[derive(Debug)]
pub(super) enum Source {
    /// A source distribution with the suite's name.
    PyPi,
    Debian {
        package: &'static str,
        release: &'static str,
    },
}

#[derive(Debug)]
pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) source: Source,
    /// SQL that the suite's instructions ask for.
    pub(super) setup: &'static [&'static str],
    /// Python's arguments. `{url}` stands for the server's URL without its scheme.
    pub(super) arguments: &'static str,
    /// pytest keywords of the tests to leave out.
    pub(super) excluded: &'static [&'static str],
}

pub(super) const SUITES: &[Suite] = &[
    Suite {
        name: "psycopg",
        // The source distribution has no tests.
        source: Source::Debian { package: "psycopg3", release: "trixie" },
        setup: &[],
        // Tests reach the database through the fixture. `crdb` tests another product.
        arguments: "-m pytest tests --test-dsn=postgresql://{url} --with-fixture=session_dsn \
                    --ignore=tests/crdb",
        excluded: &[
            // These name other hosts or ports.
            "test_dns",
            "test_conninfo_attempts",
            "test_connect_args",
            "test_resolve_hostaddr",
            "test_ping",
            // These run mypy.
            "test_typing.py",
        ],
    },
    Suite {
        name: "asyncpg",
        source: Source::PyPi,
        setup: &[],
        // A test that fails inside a transaction block has its DROP TABLE rolled back.
        arguments: "-m pytest tests --import-mode=append --drop-after-failure=exmany",
        excluded: &[
            // These name other hosts or start their own servers.
            "TestConnectParams",
            "TestConnectionAttributes",
            "TestGssAuthentication",
            "TestSspiAuthentication",
            // These use no database.
            "TestConnectionCleanup",
            "test__sourcecode.py",
            "test_scram.py",
            "test_subinterpreters.py",
            "test_test.py",
            "test_types.py",
        ],
    },
    Suite {
        name: "sqlalchemy",
        source: Source::PyPi,
        setup: &["CREATE SCHEMA test_schema", "CREATE SCHEMA test_schema_2"],
        arguments: "-m pytest test/dialect/test_suite.py --dburi=postgresql+psycopg://{url}",
        excluded: &[],
    },
    Suite {
        name: "django",
        source: Source::PyPi,
        setup: &[],
        arguments: "tests/runtests.py postgres_tests --settings=suite_django --parallel=1 --noinput",
        excluded: &[],
    },
];
