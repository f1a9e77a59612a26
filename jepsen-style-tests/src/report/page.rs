//! Renders a run as self-contained HTML or as terminal text.

mod summary;

use std::fmt::Write;

use self::summary::Table;
use super::{Grouped, Outcomes, cycle, escape, plot, timeline};
use crate::checker::Verdict;
use crate::checker::linearizable::{self, Stuck};
use crate::checker::transactions::{self, Analysis, Model};
use crate::client::Workload;
use crate::history::{Counts, History};
use crate::judge::{Guarantees, judge};

/// Violations of one workload that the text for a terminal spells out.
const MAX_SHOWN: usize = 5;

/// The result of one workload.
pub struct Part<'a> {
    /// The workload's name.
    pub name: &'a str,
    /// The workload's history.
    pub history: &'a History,
    /// The checker's verdict.
    pub verdict: Verdict,
    /// Anomalies under any model, for workloads checked by dependencies.
    pub analysis: Option<Analysis>,
    /// The registers that are not linearizable.
    pub stuck: Vec<Stuck>,
}

impl<'a> Part<'a> {
    /// Judges the history of a workload.
    pub fn judged(workload: Workload, history: &'a History, promise: &Guarantees) -> Self {
        let name = workload.name();
        let part = |verdict| Part { name, history, verdict, analysis: None, stuck: Vec::new() };
        match workload {
            Workload::Register => {
                let (verdict, stuck) = linearizable::analyse(history, linearizable::DEFAULT_BUDGET);
                Part { stuck, ..part(verdict) }
            }
            _ if workload.has_transactions() => match transactions::analyse(history) {
                Ok(analysis) => {
                    let verdict = analysis.verdict(promise.model);
                    Part { analysis: Some(analysis), ..part(verdict) }
                }
                Err(why) => part(Verdict::Unknown(why)),
            },
            other => part(judge(other, history, promise)),
        }
    }

    /// The number of violations. The verdict lists only a few examples of each phenomenon.
    fn violations(&self, model: Model) -> usize {
        let counts = self.analysis.iter().flat_map(|analysis| &analysis.counts);
        let forbidden = counts.filter(|(phenomenon, _)| model.forbids(**phenomenon));
        forbidden.map(|(_, count)| count).sum::<usize>().max(self.verdict.violations().len())
    }

    /// Checks several histories.
    pub fn judged_all(histories: &'a [(Workload, History)], promise: &Guarantees) -> Vec<Self> {
        histories
            .iter()
            .map(|(workload, history)| Self::judged(*workload, history, promise))
            .collect()
    }
}

/// A run.
pub struct Page<'a> {
    /// The run's title.
    pub title: String,
    /// The consistency model checked.
    pub model: Model,
    /// Workload by workload.
    pub parts: Vec<Part<'a>>,
    /// Violations found outside the histories.
    pub violations: Vec<String>,
    /// Why the verdict may mean less than it appears to.
    pub warnings: Vec<String>,
    /// Availability by fault kind.
    pub availability: Vec<String>,
    /// The command that repeats the run.
    pub replay: String,
}

impl Page<'_> {
    /// Returns the combined verdict.
    pub fn verdict(&self) -> Verdict {
        let parts = self.parts.iter().map(|part| part.verdict.clone());
        parts.fold(Verdict::of(self.violations.clone()), Verdict::and)
    }

    fn violations(&self) -> usize {
        let parts = self.parts.iter().map(|part| part.violations(self.model));
        parts.sum::<usize>() + self.violations.len()
    }

    fn summary(&self) -> Table {
        let (mut table, mut total) = (Table::default(), Counts::default());
        for part in &self.parts {
            let counts = part.history.counts();
            table.add(part.name, word(&part.verdict), part.violations(self.model), counts);
            total = total + counts;
        }
        if !self.violations.is_empty() {
            table.add("complaints", "INVALID", self.violations.len(), Counts::default());
        }
        table.add("total", word(&self.verdict()), self.violations(), total);
        table
    }

    /// A few lines for a terminal, and the violations.
    pub fn text(&self) -> String {
        let mut out = format!("{}\n{}", self.title, self.summary().text());
        let mut line = |text: String| {
            out.push_str(&text);
            out.push('\n');
        };
        line(format!("model: {}", self.model.name()));
        self.warnings.iter().for_each(|warning| line(format!("warning: {warning}")));
        for part in &self.parts {
            let violations = part.violations(self.model);
            line(format!("{}: {}", part.name, headline(&part.verdict, violations)));
            line(format!("  {}", stats(part)));
            if let Some(analysis) = &part.analysis {
                line(format!("  {}", models(analysis)));
                for (phenomenon, count) in &analysis.counts {
                    let allowed = if self.model.forbids(*phenomenon) { "" } else { ", allowed" };
                    line(format!("  {phenomenon}: {}{allowed}", Grouped(*count as u64)));
                }
            }
            for violation in part.verdict.violations().iter().take(MAX_SHOWN) {
                line(format!("  {}", violation.replace('\n', "\n  ")));
            }
            if violations > MAX_SHOWN {
                line(format!("  and {} more", violations - MAX_SHOWN));
            }
            if let Verdict::Unknown(why) = &part.verdict {
                line(format!("  {why}"));
            }
        }
        self.availability.iter().cloned().for_each(&mut line);
        self.violations.iter().for_each(|complaint| line(format!("complaint: {complaint}")));
        line(format!("again: {}", self.replay));
        out
    }

    /// The page.
    pub fn html(&self) -> String {
        let verdict = self.verdict();
        let mut body = String::new();
        let mut add = |text: std::fmt::Arguments<'_>| {
            body.write_fmt(text).expect("a string takes every write");
        };
        let (title, replay) = (escape(&self.title), escape(&self.replay));
        add(format_args!("<h1>{title}</h1>{}", badge(&verdict, self.violations())));
        add(format_args!("{}", self.summary().html()));
        for warning in &self.warnings {
            add(format_args!("<p><b class=\"info\">Warning:</b> {}</p>", escape(warning)));
        }
        add(format_args!("<p>Asked for: {}</p>", self.model.name()));
        let ended = plot::ended(self.parts.iter().map(|part| part.history));
        add(format_args!(
            "{}<p class=\"key\">Latency: <b class=\"half\">half</b>, <b class=\"most\">95 %</b> and \
             <b class=\"longest\">all</b> are below. Operations a second: <b class=\"ok\">ok</b>, \
             <b class=\"fail\">failed</b>, <b class=\"info\">unknown</b>. Shaded: faults.</p>",
            plot::plots(&ended, self.parts.first().map(|part| part.history))
        ));
        self.availability.iter().for_each(|line| add(format_args!("<p>{}</p>", escape(line))));
        for part in &self.parts {
            let (name, stats) = (escape(part.name), stats(part));
            let badge = badge(&part.verdict, part.violations(self.model));
            add(format_args!("<h2>{name} {badge}</h2><p>{stats}</p>"));
            let Some(analysis) = &part.analysis else {
                // Each register violation has a timeline.
                let mut pictures = part.stuck.iter().map(timeline::picture);
                for violation in part.verdict.violations() {
                    let picture = pictures.next().unwrap_or_default();
                    add(format_args!("{picture}<pre>{}</pre>", escape(violation)));
                }
                continue;
            };
            add(format_args!("<p>{}</p>", escape(&models(analysis))));
            for (at, anomaly) in analysis.anomalies.iter().enumerate() {
                let so_far = analysis.anomalies[..=at].iter();
                let example = so_far.filter(|other| other.phenomenon == anomaly.phenomenon).count();
                let count = analysis.counts.get(&anomaly.phenomenon).copied().unwrap_or(1);
                let class =
                    if self.model.forbids(anomaly.phenomenon) { "wrong" } else { "allowed" };
                let picture = cycle::picture(anomaly).unwrap_or_default();
                add(format_args!(
                    "<section class=\"{class}\"><h3>{} <small>{}, example {example} of {count} found</small></h3>{picture}<div>",
                    anomaly.phenomenon,
                    if class == "wrong" { "forbidden" } else { "allowed" },
                ));
                if anomaly.steps.is_empty() {
                    add(format_args!("<p>{}</p>", escape(&anomaly.text)));
                }
                for (number, txn) in (1..).zip(&anomaly.txns) {
                    add(format_args!("<p><b>T{number}</b> <code>{}</code></p>", escape(txn)));
                }
                for (kind, reason) in &anomaly.steps {
                    add(format_args!("<p class=\"{kind}\"><b>{kind}</b> {}</p>", escape(reason)));
                }
                add(format_args!("</div></section>"));
            }
        }
        for complaint in &self.violations {
            add(format_args!("<pre>{}</pre>", escape(complaint)));
        }
        add(format_args!("<h2>Again</h2><pre>{replay}</pre>"));
        format!(
            "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\
             <style>{STYLE}</style><body>{body}</body></html>\n"
        )
    }
}

fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid(_) => "INVALID",
        Verdict::Unknown(_) => "unknown",
    }
}

fn headline(verdict: &Verdict, violations: usize) -> String {
    match verdict {
        Verdict::Invalid(_) => format!("INVALID, {violations} violations"),
        other => word(other).into(),
    }
}

fn badge(verdict: &Verdict, violations: usize) -> String {
    let class = match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid(_) => "invalid",
        Verdict::Unknown(_) => "unknown",
    };
    format!("<span class=\"badge {class}\">{}</span>", headline(verdict, violations))
}

/// Outcomes and latencies in a line.
fn stats(part: &Part<'_>) -> String {
    let ended = plot::ended(std::iter::once(part.history));
    let ok = ended.iter().filter(|op| op.kind == crate::history::Kind::Ok);
    let mut times: Vec<f64> = ok.map(|op| op.took).collect();
    times.sort_by(f64::total_cmp);
    let [half, most, longest] =
        [500, 990, 1_000].map(|per_mille| plot::time(plot::quantile(&times, per_mille)));
    let outcomes = Outcomes(part.history.counts());
    format!("{outcomes}; half took {half} or less, 99 % {most}, the longest {longest}")
}

fn models(analysis: &Analysis) -> String {
    let (mut kept, mut broken) = (Vec::new(), Vec::new());
    for (name, model) in Model::ALL {
        if analysis.allows(model) { kept.push(name) } else { broken.push(name) }
    }
    match (kept.is_empty(), broken.is_empty()) {
        (_, true) => "consistent with every model".into(),
        (true, _) => "consistent with no model".into(),
        _ => format!("consistent with {}; not with {}", kept.join(", "), broken.join(", ")),
    }
}

const STYLE: &str = "
:root{color-scheme:light dark;--ink:light-dark(#1c2330,#dfe4ec);--soft:light-dark(#68717f,#97a1b0);
--line:light-dark(#dde1e7,#343b47);--paper:light-dark(#fff,#161a20);--panel:light-dark(#f6f7f9,#1e232b);
--good:light-dark(#1a7f4b,#4cc38a);--bad:light-dark(#c62f3a,#ff7078);--odd:light-dark(#a56a00,#e5a83b);--blue:light-dark(#2d6cdf,#6da4ff)}
body{font:15px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--paper);max-width:960px;margin:2rem auto;padding:0 1rem}
h1{font-size:1.4rem;margin:0 0 .5rem}h2{font-size:1.15rem;margin-top:2rem;border-top:1px solid var(--line);padding-top:1rem}h3{font-size:1rem;margin:0 0 .5rem;width:100%}
table{border-collapse:collapse;margin:1rem 0}th,td{padding:.2rem .7rem;border-bottom:1px solid var(--line);text-align:right}tr>:nth-child(-n+2){text-align:left}
small,.key{color:var(--soft);font-weight:400;font-size:.85rem}
.badge{font-size:.85rem;font-weight:600;padding:.15rem .6rem;border-radius:1rem;color:var(--paper);background:var(--soft)}
.badge.valid{background:var(--good)}.badge.invalid{background:var(--bad)}
pre,code{font:13px/1.45 ui-monospace,monospace;white-space:pre-wrap;overflow-wrap:anywhere}pre{background:var(--panel);padding:.7rem;border-radius:6px}
svg{width:100%;height:auto}svg text{font:11px system-ui,sans-serif;fill:var(--soft)}
.grid{stroke:var(--line)}.fault{fill:var(--odd);opacity:.09}.bar{fill:var(--odd);opacity:.6}
.plot path{fill:none;stroke-width:1.8;stroke-linecap:round;stroke-linejoin:round}
path.half{stroke:var(--blue)}path.most{stroke:var(--odd)}path.longest{stroke:var(--bad);opacity:.45}
b.half{color:var(--blue)}b.most{color:var(--odd)}b.longest,b.fail{color:var(--bad)}b.ok{color:var(--good)}b.info{color:var(--odd)}
rect.ok{fill:var(--good)}rect.fail{fill:var(--bad)}rect.info{fill:var(--odd)}
section{display:flex;flex-wrap:wrap;gap:0 1rem;background:var(--panel);border-left:4px solid var(--soft);border-radius:6px;padding:.8rem 1rem;margin:.8rem 0}
section.wrong{border-color:var(--bad)}section div{flex:1;min-width:300px}section p{margin:.25rem 0}
.cycle{flex:0 0 300px;width:300px}.cycle path{fill:none;stroke:currentColor;stroke-width:1.8}.cycle .tip{fill:currentColor;stroke:none}
.cycle circle{fill:var(--paper);stroke:var(--ink);stroke-width:1.5}.cycle g text{fill:currentColor;font-weight:600}.cycle text.txn{fill:var(--ink);font-weight:600;font-size:12px}
.timeline{margin-top:1rem}.timeline text{font-size:13px}.timeline .place{fill:var(--paper);font-size:11px;font-weight:600}.timeline path{stroke:var(--bad);stroke-dasharray:3 3}
.fits{fill:var(--good)}.broken{fill:var(--bad)}.beside{fill:var(--soft)}.open{opacity:.5}
g.ww,p.ww b{color:var(--bad)}g.wr,p.wr b{color:var(--good)}g.rw,p.rw b{color:var(--blue)}g.process,g.realtime,p.process b,p.realtime b{color:var(--odd)}
";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Access, Answer, ClientOp};
    use crate::history::Recorder;
    use crate::value::Value;

    /// Builds a write skew: two transactions read each other's list and append to their own.
    fn skewed() -> History {
        let ms = Duration::from_millis;
        let mut recorder = Recorder::new(2);
        recorder.nemesis(ms(1), "start-pause", Value::Int(2));
        let txn = |read: u64, key: u64| ClientOp::Txn {
            accesses: vec![Access::Read { key: read }, Access::Append { key, element: 1 }],
            pause: Duration::ZERO,
        };
        let ops = [txn(1, 2), txn(2, 1)];
        for (worker, op) in ops.iter().enumerate() {
            recorder.invoke(worker, ms(2), op.f(), op.value());
        }
        for (worker, op) in ops.iter().enumerate() {
            recorder.ok(worker, ms(8), op.ok_value(&Answer::Lists(vec![Some(vec![]), None])));
        }
        recorder.nemesis(ms(9), "stop-pause", Value::Int(2));
        recorder.finish(ms(9))
    }

    #[test]
    fn page_is_self_contained() {
        let history = skewed();
        let promise = Guarantees { model: Model::Serializable, ..Guarantees::default() };
        let part = Part::judged(Workload::ListAppend, &history, &promise);
        let page = Page {
            title: "a <b> & c".into(),
            model: Model::Serializable,
            parts: vec![part],
            violations: vec![],
            warnings: vec![],
            availability: vec!["available during a pause".into()],
            replay: "run --seed 1".into(),
        };
        let html = page.html();
        for part in [
            "a &lt;b&gt; &amp; c",
            "G2-item",
            "class=\"cycle\"",
            "pause 2",
            "during a pause",
            "run --seed 1",
        ] {
            assert!(html.contains(part), "{part} is missing");
        }
        assert!(!html.contains("http") && !html.contains("<script") && !html.contains("NaN"));
        assert_eq!(html.matches("<svg").count(), html.matches("</svg>").count());
        let text = page.text();
        assert!(text.contains("list-append: INVALID, 1 violations"), "{text}");
        assert!(
            text.contains("consistent with read-committed, snapshot-isolation; not with"),
            "{text}"
        );
    }

    #[test]
    fn a_stale_read_has_a_timeline() {
        let ms = Duration::from_millis;
        let of = |value: i64| Value::List(vec![Value::Int(7), Value::Int(value)]);
        let mut recorder = Recorder::new(2);
        recorder.invoke(1, ms(0), "write", of(3));
        for (at, f, value) in [(1, "write", 1), (3, "write", 2), (5, "read", 1)] {
            recorder.invoke(0, ms(at), f, of(value));
            recorder.ok(0, ms(at + 1), of(value));
        }
        let history = recorder.finish(ms(9));
        let part = Part::judged(Workload::Register, &history, &Guarantees::default());
        let [stuck] = &part.stuck[..] else { panic!("{}", part.verdict) };
        let picture = timeline::picture(stuck);
        let bars = picture.split("<rect class=\"").skip(1).filter_map(|bar| bar.split('"').next());
        assert_eq!(bars.collect::<Vec<_>>(), ["fits", "fits", "broken", "beside open"]);
        assert!(picture.contains("process 0: read 1"), "{picture}");
    }

    #[test]
    fn a_run_without_operations_has_a_page_too() {
        let history = History::default();
        let verdict = Verdict::Unknown("nothing".into());
        let part = Part { name: "set", history: &history, verdict, analysis: None, stuck: vec![] };
        let (title, replay) = (String::new(), String::new());
        let model = Model::LinearizableKeys;
        let page = Page {
            title,
            model,
            parts: vec![part],
            violations: vec![],
            warnings: vec![],
            availability: vec![],
            replay,
        };
        assert!(!page.html().contains("NaN"));
    }
}
