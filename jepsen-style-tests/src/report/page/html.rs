//! A run as one self-contained page. Its first screen has the verdicts and an index of anomalies,
//! and only the first example of each forbidden kind is unfolded.

use super::{Page, Part, headline, models, stats};
use crate::checker::Verdict;
use crate::history::abridged;
use crate::report::causes::causes;
use crate::report::example::Examples;
use crate::report::finding::Finding;
use crate::report::{Grouped, escape, plot};

const STYLE: &str = include_str!("style.css");
/// The examples of one kind that have a timeline. Further ones are listed as text.
const MAX_EXAMPLES: usize = 8;
/// The causes of failures that are listed for one workload.
const MAX_CAUSES: usize = 12;
/// The characters of a folded example's title.
const TITLE_CHARS: usize = 120;

impl Page<'_> {
    /// The page.
    pub fn html(&self) -> String {
        let title = escape(&self.title);
        let mut body = format!(
            "<h1>{title}</h1><p>{} Asked for: {}</p>{}",
            badge(&self.verdict(), self.violations()),
            self.model.name(),
            self.summary().html()
        );
        for warning in &self.warnings {
            body += &format!("<p><b class=\"info\">Warning:</b> {}</p>", escape(warning));
        }
        body += &self.index();
        body += &self.over_time();
        body.extend(self.parts.iter().enumerate().map(|(at, part)| workload(at, part)));
        if !self.violations.is_empty() {
            body += "<h2 id=\"complaints\">Complaints</h2>\
                <p>Violations that a client or a server reported outside the histories.</p>";
            body.extend(self.violations.iter().map(|it| format!("<pre>{}</pre>", escape(it))));
        }
        body += &format!("<h2 id=\"again\">Again</h2><pre>{}</pre>", escape(&self.replay));
        format!(
            "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\
             <style>{STYLE}</style><body>{body}</body></html>\n"
        )
    }

    /// Links to each kind of anomaly, the forbidden ones first, and to the other sections.
    fn index(&self) -> String {
        let (mut rows, mut links) = (Vec::new(), vec![link("time", "Latency and faults")]);
        for (at, part) in self.parts.iter().enumerate() {
            links.push(link(&format!("w{at}"), part.name));
            if part.history.counts().ok < part.history.counts().total() {
                links.push(link(&format!("w{at}-causes"), &format!("Failures of {}", part.name)));
            }
            for finding in &part.findings {
                let row = format!(
                    "<tr><td class=\"text\">{}</td><td class=\"text\">{}</td><td>{}</td>\
                     <td class=\"text\">{}</td><td class=\"text wide\">{}</td></tr>",
                    escape(part.name),
                    link(&anchor(at, finding), &finding.name),
                    Grouped(finding.count as u64),
                    standing(finding),
                    escape(&finding.definition)
                );
                rows.push((!finding.is_forbidden, row));
            }
        }
        links.extend(self.violations.first().map(|_| link("complaints", "Complaints")));
        links.push(link("again", "Again"));
        rows.sort_by_key(|(is_allowed, _)| *is_allowed);
        let mut out = String::new();
        if !rows.is_empty() {
            out += "<table class=\"index\"><tr><th class=\"text\">workload</th>\
                <th class=\"text\">anomaly</th><th>found</th><th></th>\
                <th class=\"text\">definition</th></tr>";
            out.extend(rows.into_iter().map(|(_, row)| row));
            out += "</table>";
        }
        out + &format!("<nav>{}</nav>", links.join(" · "))
    }

    fn over_time(&self) -> String {
        let ended = plot::ended(self.parts.iter().map(|part| part.history));
        let mut out = format!(
            "<h2 id=\"time\">Latency and faults</h2>{}\
             <p class=\"key\">Latency: <b class=\"half\">half</b>, <b class=\"most\">95 %</b> and \
             <b class=\"longest\">all</b> are below. Operations a second: <b class=\"ok\">ok</b>, \
             <b class=\"fail\">failed</b>, <b class=\"info\">unknown</b>. Shaded: faults.</p>",
            plot::plots(&ended, self.parts.first().map(|part| part.history))
        );
        out.extend(self.availability.iter().map(|line| format!("<p>{}</p>", escape(line))));
        out
    }
}

fn link(anchor: &str, text: &str) -> String {
    format!("<a href=\"#{anchor}\">{}</a>", escape(text))
}

fn anchor(workload: usize, finding: &Finding) -> String {
    format!("w{workload}-{}", finding.name)
}

fn standing(finding: &Finding) -> &'static str {
    if finding.is_forbidden { "<b class=\"fail\">forbidden</b>" } else { "allowed" }
}

fn badge(verdict: &Verdict, violations: usize) -> String {
    let class = match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid(_) => "invalid",
        Verdict::Unknown(_) => "unknown",
    };
    format!("<span class=\"badge {class}\">{}</span>", headline(verdict, violations))
}

fn workload(at: usize, part: &Part<'_>) -> String {
    let (name, badge) = (escape(part.name), badge(&part.verdict, part.violations()));
    let mut out = format!("<h2 id=\"w{at}\">{name} {badge}</h2><p>{}</p>", stats(part));
    if let Some(analysis) = part.analysis() {
        out += &format!("<p>{}</p>", escape(&models(analysis)));
    }
    if let Verdict::Unknown(why) = &part.verdict {
        out += &format!("<p><b class=\"info\">Undecided:</b> {}</p>", escape(why));
    }
    if !part.findings.is_empty() {
        let (examples, mut findings) = (Examples::of(part.history), Vec::from_iter(&part.findings));
        findings.sort_by_key(|finding| !finding.is_forbidden);
        out.extend(findings.into_iter().map(|it| section(&anchor(at, it), it, &examples)));
    }
    out + &failures(at, part)
}

fn section(anchor: &str, finding: &Finding, examples: &Examples<'_>) -> String {
    let mut out = format!(
        "<section id=\"{anchor}\" class=\"{}\"><h3>{} <small>{}, {} found</small></h3><p>{}</p>",
        if finding.is_forbidden { "wrong" } else { "allowed" },
        escape(&finding.name),
        standing(finding),
        Grouped(finding.count as u64),
        escape(&finding.definition)
    );
    let (first, others) = finding.examples.split_at(finding.examples.len().min(MAX_EXAMPLES));
    for (number, example) in (1..).zip(first) {
        out += &format!(
            "<details{}><summary>Example {number} <small>{}</small></summary>{}</details>",
            if number == 1 && finding.is_forbidden { " open" } else { "" },
            escape(&abridged(&example.headline, TITLE_CHARS)),
            examples.html(example)
        );
    }
    if !others.is_empty() {
        let texts: Vec<&str> = others.iter().map(|example| example.text.as_str()).collect();
        let (count, texts) = (Grouped(others.len() as u64), escape(&texts.join("\n")));
        out += &format!("<details><summary>{count} more</summary><pre>{texts}</pre></details>");
    }
    out + "</section>"
}

/// Lists why operations failed, or have an unknown outcome.
fn failures(at: usize, part: &Part<'_>) -> String {
    let causes = causes(part.history);
    if causes.is_empty() {
        return String::new();
    }
    let mut out = format!(
        "<h3 id=\"w{at}-causes\">Failed and unknown operations</h3><table><tr><th>operations</th>\
         <th class=\"text\">outcome</th><th class=\"text\">first error of its kind</th>\
         <th>entry</th></tr>"
    );
    let (listed, others) = causes.split_at(causes.len().min(MAX_CAUSES));
    for cause in listed {
        out += &format!(
            "<tr><td>{}</td><td class=\"text\">{}</td><td class=\"text wide\"><code>{}</code></td>\
             <td>{}</td></tr>",
            Grouped(cause.count),
            cause.outcome,
            escape(&cause.error),
            cause.entry
        );
    }
    if !others.is_empty() {
        let (count, kinds) = (Grouped(others.iter().map(|it| it.count).sum()), others.len());
        out += &format!(
            "<tr><td>{count}</td><td></td><td class=\"text\">{kinds} other causes</td><td></td></tr>"
        );
    }
    out + "</table>"
}
