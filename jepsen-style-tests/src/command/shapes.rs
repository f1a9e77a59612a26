//! `shapes`: sends extremely deep, wide and long statements to a real process.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use jepsen_style_tests::shapes;

#[derive(clap::Args)]
pub(crate) struct Shapes {
    /// The seed of all statements.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of the first statement.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// How many statements.
    #[arg(long, default_value_t = 10_000)]
    statements: u64,
    /// Maximum statement length in bytes.
    #[arg(long, default_value_t = 1 << 20)]
    bytes: usize,
    /// Time limit per statement, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// How much memory the server may hold, in MB.
    #[arg(long, default_value_t = 1024)]
    memory: u64,
    /// Use the server at this host:port instead of starting one.
    #[arg(long)]
    address: Option<String>,
    /// The id of that server's process, whose memory is watched then.
    #[arg(long, requires = "address")]
    pid: Option<u32>,
    /// The Meridian binary to start. By default, the one beside this program.
    #[arg(long)]
    meridian: Option<PathBuf>,
    /// Directory for the store and the failing statements. By default, a temporary one.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// Only write the statements to this file.
    #[arg(long)]
    print: Option<PathBuf>,
}

/// Sends the statements. Returns true if there was no violation.
pub(crate) fn run(shapes: &Shapes) -> anyhow::Result<bool> {
    if let Some(path) = &shapes.print {
        let mut file = std::fs::File::create(path)?;
        for number in shapes.first..shapes.first + shapes.statements {
            let statement = shapes::grammar::statement(shapes.seed, number, shapes.bytes);
            writeln!(file, "{}", statement.text)?;
        }
        return Ok(true);
    }
    let own = || std::env::temp_dir().join(format!("meridian-shapes-{}", std::process::id()));
    let directory = shapes.directory.clone().unwrap_or_else(own);
    std::fs::create_dir_all(&directory)?;
    let mut server = match &shapes.address {
        Some(address) => shapes::server::Server::at(address.clone(), shapes.pid),
        None => {
            let binary = shapes.meridian.clone().map_or_else(shapes::binary, Ok)?;
            shapes::server::Server::own(binary, directory.clone())?
        }
    };
    let run = shapes::Run {
        seed: shapes.seed,
        first: shapes.first,
        statements: shapes.statements,
        limits: shapes::Limits {
            answer: Duration::from_secs(shapes.seconds),
            memory: shapes.memory << 20,
            text: shapes.bytes,
        },
    };
    let mut written = Ok(());
    let outcome = shapes::run(&run, &mut server, &mut |violation, text| {
        let path = directory.join(format!("statement-{}.sql", violation.number));
        println!("{violation}; {}", path.display());
        if let Err(error) = std::fs::write(path, text) {
            written = Err(error);
        }
    })?;
    written?;
    drop(server);
    if shapes.directory.is_none() && outcome.violations.is_empty() {
        std::fs::remove_dir_all(&directory)?;
    }
    println!("{outcome}");
    Ok(outcome.violations.is_empty())
}
