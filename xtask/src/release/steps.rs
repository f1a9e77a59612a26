//! The table of a release's checks.

use self::Lane::{Alone, Background, Foreground};

/// Steps of one lane run one after another.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Lane {
    /// Steps with real-time limits.
    Foreground,
    /// Steps without them, which use the CPU time that the foreground leaves.
    Background,
    /// Steps that need the whole machine. They run last.
    Alone,
}

/// A row of the release's table.
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) lane: Lane,
    /// Programs that the step does not install itself, separated by spaces.
    pub(super) needs: &'static str,
    /// Arguments of `cargo xtask`. `SEED` stands for the release's first seed.
    pub(super) commands: &'static [&'static str],
}

impl Step {
    pub(super) fn command_lines(&self) -> Vec<String> {
        let seed = first_seed(env!("CARGO_PKG_VERSION")).to_string();
        self.commands.iter().map(|line| line.replace("SEED", &seed)).collect()
    }

    pub(super) fn missing_programs(&self) -> Vec<&'static str> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_found = |name| std::env::split_paths(&path).any(|bin| bin.join(name).is_file());
        self.needs.split_whitespace().filter(|name| !is_found(*name)).collect()
    }
}

/// Gives each release a thousand seeds of its own. A rerun after a fix repeats the failing seed.
fn first_seed(version: &str) -> u64 {
    let parts = version.split(['.', '-']).take(3);
    let parts = parts.map(|part| part.parse::<u64>().expect("cargo has checked the version"));
    parts.fold(0, |number, part| number * 100 + part) * 1000 + 1
}

const fn step(
    name: &'static str,
    lane: Lane,
    needs: &'static str,
    commands: &'static [&'static str],
) -> Step {
    Step { name, lane, needs, commands }
}

const PROCESS_TOOLS: &str =
    "psql haproxy localedef tmux less rclone prometheus prometheus-postgres-exporter";

#[rustfmt::skip]
pub(super) const STEPS: &[Step] = &[
    step("deny", Background, "cargo-deny", &["deny"]),
    step("seeds", Background, "", &["sim --seed SEED --seeds 100"]),
    step("sim-ingestion", Background, "", &["sim-ingestion --seed SEED"]),
    step("sim-recovery", Background, "", &["sim-recovery --seed SEED"]),
    step("sim-backup", Background, "", &["sim-backup --seed SEED"]),
    step("sim-bulk-load", Background, "", &["sim-bulk-load --seed SEED"]),
    step("sim-schedules", Background, "", &["sim-schedules --seed SEED"]),
    step("sim-replication", Background, "", &["sim-replication --seed SEED"]),
    step("sim-regions", Background, "", &["sim-regions --seed SEED"]),
    step("sim-single-node", Background, "", &["sim --single-node --seed SEED --seeds 50"]),
    step("sim-hot-rows", Background, "", &["sim --hot-rows --seed SEED --seeds 50"]),
    step("sim-growth", Background, "", &["sim --grow --seed SEED --seeds 10"]),
    step("sim-distribution", Background, "", &["sim --distribute --seed SEED --seeds 20"]),
    step("sim-isolation", Background, "", &[
        "sim --strict --seed SEED --seeds 6",
        "sim --isolation read-committed --seed SEED --seeds 6",
        "sim --isolation repeatable-read --seed SEED --seeds 6",
    ]),
    step("mutants", Background, "", &["mutants"]),
    step("fuzz", Background, "", &["fuzz --seed SEED"]),
    step("scale", Background, "", &["scale"]),
    step("decoding", Background, "", &["decoding"]),
    step("upgrade", Foreground, "pgbench", &["upgrade-release"]),
    step("previous-sql", Foreground, "", &["previous-tests sql"]),
    step("previous-commands", Foreground, PROCESS_TOOLS, &["previous-tests commands"]),
    step("previous-packages", Foreground, "npm", &["previous-tests packages"]),
    step("fixtures", Foreground, "", &["fixtures"]),
    step("compare-postgres", Foreground, "psql", &["compare-postgres --seed SEED", "compare-postgres --seed SEED --expressions"]),
    step("compare-costs", Foreground, "psql", &["compare-postgres --costs --seed SEED --statements 2000"]),
    step("concurrent", Background, "psql", &[
        "concurrent --seed SEED --schedules 50000",
        "concurrent --distribute --seed SEED --schedules 5000",
    ]),
    step("concurrent-faults", Background, "", &["concurrent-faults --seed SEED --schedules 5000"]),
    step("compare-streams", Foreground, "psql", &["compare-streams --seed SEED --histories 30"]),
    step("regress", Foreground, "psql apt-get", &["regress"]),
    step("isolation", Foreground, "psql apt-get", &["isolation"]),
    step("compare-self", Foreground, "", &[
        "compare --seed SEED --statements 3000",
        "compare --seed SEED --statements 3000 --prepared",
        "compare --seed SEED --statements 3000 --pushdown",
    ]),
    step("migrations", Foreground, "psql", &["migrations --seed SEED --histories 30"]),
    step("shapes", Foreground, "", &["shapes --seed SEED --statements 1000"]),
    step("crashes", Foreground, "", &["crash --seed SEED --cycles 50", "crash --seed SEED --cycles 20 --nodes 3"]),
    step("power-loss", Foreground, "losetup mkfs.ext4 perl", &[
        "crash --kind power --seed SEED --cycles 50",
        "crash --kind power --seed SEED --cycles 20 --nodes 3",
        "crash --kind power --seed SEED --cycles 20 --unsynced",
    ]),
    step("faults", Foreground, "cc", &["faults --seed SEED"]),
    step("disk-faults", Foreground, "losetup mkfs.ext4 fsfreeze pgbench", &["full-disk", "stalled-disk"]),
    step("growth", Foreground, "pgbench", &["growth"]),
    step("online-schema", Foreground, "pgbench", &["online-schema"]),
    step("soak", Foreground, "", &["soak"]),
    step("drop-space", Foreground, "", &["drop-space"]),
    step("pgbench", Foreground, "pgbench", &["pgbench single", "pgbench demo"]),
    step("processes", Foreground, PROCESS_TOOLS, &["processes"]),
    step("postgres-versions", Foreground, "micromamba", &["postgres-versions"]),
    step("handshakes", Foreground, "", &["handshakes"]),
    step("under-load", Foreground, "pg_dump", &["under-load"]),
    step("every-block", Foreground, "", &["every-block"]),
    step("large-store", Foreground, "", &["large-store"]),
    step("applications", Foreground, "micromamba npm pgbench", &["applications single cluster distributed"]),
    step("psycopg", Foreground, "unshare ip", &["suites psycopg"]),
    step("asyncpg", Foreground, "unshare ip", &["suites asyncpg"]),
    step("sqlalchemy", Foreground, "unshare ip", &["suites sqlalchemy"]),
    step("django", Foreground, "unshare ip", &["suites django"]),
    step("clients", Foreground, "npm java", &["with-server meridian cargo xtask clients 127.0.0.1 PORT"]),
    step("consumers", Foreground, "micromamba npm java pgbench", &["consumers --seconds 30"]),
    step("parallel-reads", Foreground, "java", &["parallel-reads"]),
    step("console", Foreground, "npm chromium", &["console"]),
    step("packages", Foreground, "npm dpkg-shlibdeps psql", &["check-packages tarball deb python npm tests django payments growth"]),
    step("embedding", Background, "", &["check-packages rust"]),
    step("deploy", Background, "actionlint check-jsonschema kubernetes-validate", &["check-deploy"]),
    step("ci", Alone, "", &["ci"]),
    step("sick-node", Alone, "unshare", &["sick-node"]),
    step("many-locks", Alone, "", &["many-locks"]),
    step("large-value", Alone, "", &["large-value"]),
    step("large-range", Alone, "", &["large-range"]),
    step("install", Alone, "", &["check-install"]),
    step("readme", Alone, "", &["check-readme"]),
    step("figures", Alone, "micromamba psql", &["figures"]),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks;

    #[test]
    fn steps_have_distinct_names_and_existing_tasks() {
        for step in STEPS {
            assert_eq!(STEPS.iter().filter(|other| other.name == step.name).count(), 1);
            for line in step.commands {
                assert!(
                    tasks::all().any(|task| line.split(' ').next() == Some(task.name)),
                    "{line}"
                );
            }
        }
    }

    #[test]
    fn each_release_has_its_own_seeds() {
        let seeds = ["0.2.0", "0.2.1", "0.3.0-rc.1", "1.0.0"].map(first_seed);
        assert_eq!(seeds, [200_001, 201_001, 300_001, 10_000_001]);
    }
}
