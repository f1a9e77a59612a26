//! Describes a recovery to the operator, and refuses one that would lose data silently.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::range::bootstrap::DATA_PREFIX;
use kv::store::salvage::Survey;
use kv::version::ClusterVersion;
use sql::catalog::damaged_catalog::Repairs;
use sql::catalog::salvage::{SalvagedCatalog, is_needed};
use txn::salvage::{Cut, Mode};

use super::source::Sources;
use super::{RecoverOptions, Result, refuse};

const BEST_EFFORT: &str = "pass --best-effort to keep all surviving data without consistency";

pub(super) struct Plan<'a> {
    pub(super) options: &'a RecoverOptions,
    pub(super) sources: &'a Sources,
    pub(super) survey: &'a Survey,
    pub(super) cut: &'a Cut<'a>,
    pub(super) catalog: &'a SalvagedCatalog,
    pub(super) repairs: &'a Repairs,
}

impl Plan<'_> {
    /// Fails if the plan cannot be carried out with the given options.
    pub(super) fn check(&self) -> Result<()> {
        if self.missing().any(|span| span.start.first() < Some(&DATA_PREFIX)) {
            return refuse(
                "the catalog has no surviving replica: give more stores, or restore a backup. If it \
                 is only damaged, --best-effort keeps what is readable",
            );
        }
        if self.missing().chain(self.damaged()).next().is_some() && !self.options.allow_missing_data
        {
            return refuse(
                "some data has no surviving replica: give more stores, restore a backup, or pass \
                 --allow-missing-data to recover the rest",
            );
        }
        if self.cut.timestamp == Timestamp::ZERO {
            return refuse(format!(
                "the stores have recorded no consistent time: give more stores, or {BEST_EFFORT}"
            ));
        }
        match self.cut.collected() {
            None => Ok(()),
            Some(piece) => refuse(format!(
                "{} has discarded its history before {}, which the recovery time needs: give more \
                 stores, restore a backup, or {BEST_EFFORT}",
                piece.range,
                time(piece.gc_threshold)
            )),
        }
    }

    fn missing(&self) -> impl Iterator<Item = &Range<Bytes>> {
        self.survey.missing.iter().filter(|span| is_needed(span))
    }

    fn damaged(&self) -> impl Iterator<Item = &Range<Bytes>> {
        let damaged = self.survey.pieces.iter().filter(|piece| piece.is_damaged);
        damaged.map(|piece| &piece.span).filter(|span| is_needed(span))
    }

    fn describe(&self, span: &Range<Bytes>) -> String {
        match self.catalog.tables_in(span) {
            _ if span.start.first() < Some(&DATA_PREFIX) => "the catalog".to_owned(),
            tables if tables.is_empty() => "no current table".to_owned(),
            tables => tables.join(", "),
        }
    }

    fn write_sources(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sources { survivors, directories } = self.sources;
        writeln!(f, "Recovery plan for cluster {:016x}", survivors[0].ident.cluster_id)?;
        for (store, directory) in survivors.iter().zip(directories) {
            let node = store.node();
            let path = directory.path.display();
            write!(f, "Store {path}: node {node}, {} replicas", store.replica_count())?;
            if store.damaged_count() > 0 {
                write!(f, ", {} of them damaged", store.damaged_count())?;
            }
            if store.is_outdated {
                write!(f, "; an outdated copy")?;
            }
            for finding in &directory.findings {
                write!(f, "; {finding}")?;
            }
            match &store.log {
                Ok(_) => writeln!(f)?,
                Err(why) => writeln!(f, "; its log is ignored ({why})")?,
            }
        }
        let Survey { pieces, replayed_entries, .. } = self.survey;
        let complete = pieces.iter().filter(|piece| piece.is_complete()).count();
        let partial = pieces.len() - complete;
        let missing = self.missing().count();
        writeln!(f, "Spans: {complete} with a quorum, {partial} without, {missing} missing")?;
        writeln!(f, "Log entries replayed: {replayed_entries}")?;
        let missing = self.missing().map(|span| ("MISSING", span));
        for (state, span) in missing.chain(self.damaged().map(|span| ("DAMAGED", span))) {
            let start = span.start.escape_ascii();
            let end = span.end.escape_ascii();
            writeln!(f, "{state}: keys [{start}, {end}) of {}", self.describe(span))?;
        }
        self.repairs.findings.iter().try_for_each(|finding| writeln!(f, "CATALOG: {finding}"))
    }

    fn write_loss(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cut = self.cut;
        let mode = self.options.mode;
        let open = cut.open_transaction.as_ref();
        let Some(safe) = open.map(|(ts, _)| *ts).or(cut.oldest.map(|piece| piece.closed)) else {
            let outside = match (self.missing().next(), self.damaged().next()) {
                (None, None) => "",
                (Some(_), None) => " outside the missing spans",
                (_, Some(_)) => " outside the missing and damaged spans",
            };
            writeln!(f, "No acknowledged commit is lost{outside}.")?;
            return self.write_gap(f);
        };
        if let Some(piece) = cut.oldest {
            let range = piece.range;
            let node = piece.node;
            writeln!(
                f,
                "Oldest replica: {range} on {node}, complete through {}",
                time(piece.closed)
            )?;
        }
        if let Some((ts, key)) = open {
            let table = self.describe(&(key.clone()..kv::keys::successor(key)));
            write!(f, "Open transaction: wrote to {table} at {}, outcome unknown", time(*ts))?;
            match mode {
                Mode::Consistent => writeln!(f, " (see --abort-open-transactions)")?,
                _ => writeln!(f, ". If it committed, it may be INCOMPLETE.")?,
            }
        }
        if self.sources.version() == ClusterVersion::BASE {
            writeln!(
                f,
                "Stores of cluster version 1 record no closed timestamps, so an idle range counts as \
                 complete only until just before its last write (see --best-effort)."
            )?;
        }
        if mode == Mode::BestEffort {
            writeln!(
                f,
                "Recovery time: none. All surviving data is kept, and may be INCONSISTENT."
            )?;
            write!(f, "May be lost or incomplete: commits after {}", time(safe))?;
        } else {
            writeln!(f, "Recovery time: {}", time(cut.timestamp))?;
            write!(f, "Lost: any commits after {}", time(cut.timestamp))?;
        }
        match self.sources.clock_bound() {
            Timestamp::ZERO => writeln!(f)?,
            end => writeln!(f, " until {}, or later if other nodes kept running", time(end))?,
        }
        self.write_gap(f)
    }

    fn write_gap(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cut.oldest.is_some() || self.damaged().next().is_some() {
            true => writeln!(f, "Sequences skip up to {} values.", self.options.sequence_gap),
            false => Ok(()),
        }
    }
}

impl fmt::Display for Plan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_sources(f)?;
        self.write_loss(f)
    }
}

fn time(ts: Timestamp) -> String {
    match jiff::Timestamp::from_millisecond(ts.wall_ms() as i64) {
        Ok(time) if ts != Timestamp::ZERO => format!("{time:.3}"),
        _ => "the cluster's creation".to_owned(),
    }
}
