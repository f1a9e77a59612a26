//! Reads the reports of `meridian workload run`.

use super::measurements::{Measurements, geometric_mean, lines, number};
use crate::external::process::Result;

pub(super) fn is_suite(report: &str) -> bool {
    report.starts_with("query ")
}

/// Parses the report of a transaction mix, or of a query suite on two servers.
pub(super) fn parse(report: &str) -> Result<Measurements> {
    if is_suite(report) { suite(report) } else { mix(report) }
}

/// Returns the operations a second of a run on one server. For a query suite, that is the inverse of
/// the geometric mean of its queries' median times.
pub(super) fn rate(report: &str) -> Result<f64> {
    if !is_suite(report) {
        return mix(report)?.get("target");
    }
    let millis = lines(report).skip(1).map(|line| match line[..] {
        [_, .., _, p50, _] => number(p50),
        _ => Err(format!("cannot read the line {line:?}").into()),
    });
    Ok(1e3 / geometric_mean(&millis.collect::<Result<Vec<_>>>()?))
}

/// Returns the rates as `SERVER`, and `OPERATION/count/SERVER`, `OPERATION/p99/SERVER`,
/// `background/SERVER` and `recall/SERVER`.
fn mix(report: &str) -> Result<Measurements> {
    let (mut measured, mut server) = (Measurements::default(), "");
    for line in lines(report) {
        match line[..] {
            [label, rate, "ops/s,", ..] => {
                server = label.trim_end_matches(':');
                measured.read(server, rate)?;
            }
            ["operation", "count", ..] | ["rate", "of", ..] => {}
            [name, value] => measured.read(format!("{name}/{server}"), value)?,
            [name, count, .., p99, _] => {
                measured.read(format!("{name}/count/{server}"), count)?;
                measured.read(format!("{name}/p99/{server}"), p99)?;
            }
            _ => return Err(format!("cannot read the line {line:?}").into()),
        }
    }
    Ok(measured)
}

/// Returns the median milliseconds as `QUERY/SERVER`, and the ratios of the times as `first/mean`,
/// `first/worst`, `p50/mean` and `p50/worst`.
fn suite(report: &str) -> Result<Measurements> {
    let mut measured = Measurements::default();
    for line in lines(report).skip(1) {
        match &line[..] {
            ["time", "of", .., run, "geometric", "mean", mean, "worst", worst] => {
                let run = run.trim_end_matches(':');
                measured.read(format!("{run}/mean"), mean)?;
                measured.read(format!("{run}/worst"), worst)?;
            }
            [name @ .., _, target, _, _, peer, _, _] => {
                measured.read(format!("{}/target", name.join(" ")), target)?;
                measured.read(format!("{}/peer", name.join(" ")), peer)?;
            }
            _ => return Err(format!("cannot read the line {line:?}").into()),
        }
    }
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mix_keeps_the_servers_apart() {
        let report = "target: 604.5 ops/s, 0 retries
              operation   count    p50 ms    p95 ms    p99 ms    max ms
              search       1813      1.50      2.00      3.00      9.00
              background     12
            peer: 695.0 ops/s, 0 retries
              search       2085      1.40      1.90      2.50      8.00
              recall      0.950
            rate of target / peer: 0.87";
        let measured = parse(report).unwrap();
        let paths = ["target", "peer", "search/p99/target", "background/target", "recall/peer"];
        assert_eq!(paths.map(|path| measured.get(path).unwrap()), [604.5, 695.0, 3.0, 12.0, 0.95]);
        assert!(measured.get("recall/target").is_err());
        assert!(parse(&report.replace("695.0", "NaN")).is_err());
    }

    #[test]
    fn one_server_has_a_rate_for_a_mix_and_for_a_suite() {
        assert_eq!(rate("target: 604.5 ops/s, 0 retries").unwrap(), 604.5);
        let report = "query (times in ms)  target first  p50  p95
            q1   90.00   2.00   3.00
            self join   70.00   8.00   9.00";
        assert!((rate(report).unwrap() - 250.0).abs() < 1e-9);
        assert!(rate(&format!("{report}\nsort  FAILED: timeout")).is_err());
    }

    #[test]
    fn a_suite_gives_medians_and_the_summary() {
        let report = "query (times in ms)  target first  p50  p95  peer first  p50  p95 p50 ratio
            self-join   9.00   2.00   3.00   6.00   4.00   5.00   0.50
            time of target / peer, first: geometric mean 1.50, worst 1.60
            time of target / peer, p50: geometric mean 0.50, worst 0.70";
        let measured = parse(report).unwrap();
        let paths = ["self-join/target", "self-join/peer", "first/mean", "p50/worst"];
        assert_eq!(paths.map(|path| measured.get(path).unwrap()), [2.0, 4.0, 1.5, 0.7]);
        assert!(parse(&format!("{report}\nsort  FAILED: timeout")).is_err());
    }
}
