//! Flags for logs, traces and debug bundles.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use reqwest::Url;

use super::OperatorArgs;

#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// The format of the log.
    #[arg(long, global = true, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
    /// Send a node's tracing spans to this OTLP/HTTP collector, such as `http://localhost:4318`.
    #[arg(long, global = true, value_name = "URL", value_parser = parse_endpoint)]
    pub otlp_endpoint: Option<Url>,
    /// The share of statements to trace, from 0 to 1.
    #[arg(long, global = true, value_name = "RATIO", default_value = "1", value_parser = parse_ratio)]
    pub otlp_sample_ratio: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct Bundle {
    /// The archive to create. [default: meridian-bundle-TIME.tar.gz]
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// The RPC address of any running node.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:26357")]
    pub rpc_addr: String,
    #[command(flatten)]
    pub operator: OperatorArgs,
}

fn parse_endpoint(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or("expected http://HOST:PORT or https://HOST:PORT")?;
    let base = url.path().trim_end_matches('/').trim_end_matches("/v1/traces");
    url.set_path(&format!("{base}/v1/traces"));
    Ok(url)
}

fn parse_ratio(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|ratio| (0.0..=1.0).contains(ratio))
        .ok_or("expected a number from 0 to 1")
}
