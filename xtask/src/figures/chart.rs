//! Draws speeds as bars that start at PostgreSQL's. The scale is logarithmic, so that half the
//! speed is as long a bar as twice the speed.

/// The background is transparent, so each colour has enough contrast with both white and black.
const GREY: &str = "#727b85";
const FASTER: &str = "#2f81d6";
const SLOWER: &str = "#d1691f";

const WIDTH: u32 = 720;
const ROW_HEIGHT: u32 = 24;
const TOP: u32 = 28;
/// The ends of the axis. They leave room for a figure beyond the longest bar.
const LEFT: f64 = 240.0;
const RIGHT: f64 = 660.0;

/// A workload's speed as a multiple of PostgreSQL's, which must be positive.
pub(super) struct Bar {
    pub(super) label: &'static str,
    pub(super) nodes: u32,
    pub(super) speed: f64,
}

impl Bar {
    pub(super) fn figure(&self) -> String {
        // A high speed may be the inverse of a time with only two digits.
        format!("{:.*}×", if self.speed < 2.0 { 2 } else { 1 }, self.speed)
    }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

fn text(x: f64, y: u32, anchor: &str, content: &str) -> String {
    format!("<text x='{x:.0}' y='{y}' text-anchor='{anchor}'>{}</text>\n", escaped(content))
}

fn bold(text: &str) -> String {
    format!("<g font-weight='bold'>{text}</g>\n")
}

/// Returns the SVG document.
pub(super) fn render(bars: &[Bar], title: &str) -> String {
    let powers = || bars.iter().map(|bar| bar.speed.log2());
    let low = powers().fold(-1.0, f64::min).floor();
    let high = powers().fold(1.0, f64::max).ceil();
    let place = |speed: f64| (LEFT + (RIGHT - LEFT) * (speed.log2() - low) / (high - low)).round();
    let (one, mut y, mut body) = (place(1.0), TOP, String::new());
    for group in bars.chunk_by(|a, b| a.nodes == b.nodes) {
        let plural = if group[0].nodes == 1 { "" } else { "s" };
        body += &bold(&text(4.0, y + 15, "start", &format!("{} node{plural}", group[0].nodes)));
        y += ROW_HEIGHT;
        for bar in group {
            let end = place(bar.speed);
            let (colour, gap, anchor) =
                if bar.speed < 1.0 { (SLOWER, -6.0, "end") } else { (FASTER, 6.0, "start") };
            let (x, width) = (end.min(one), (end - one).abs());
            body += &text(16.0, y + 13, "start", &bar.label.replace('`', ""));
            body +=
                &format!("<rect x='{x}' width='{width}' fill='{colour}' y='{y}' height='16'/>\n");
            body += &text(end + gap, y + 13, anchor, &bar.figure());
            y += ROW_HEIGHT;
        }
    }
    for power in low as i32..=high as i32 {
        let x = place(2_f64.powi(power));
        let label = format!("{}{}", if power < 0 { "1/" } else { "" }, 2_f64.powi(power.abs()));
        body += &format!("<path d='M{x} {y}v5' stroke='{GREY}'/>\n");
        body += &text(x, y + 20, "middle", &label);
    }
    body += &format!("<path d='M{LEFT} {y}H{RIGHT}' stroke='{GREY}'/>\n");
    body += &format!("<path d='M{one} {TOP}V{y}' stroke='{GREY}' stroke-width='2'/>\n");
    body += &bold(&text(one, TOP - 8, "middle", "PostgreSQL = 1"));
    body += &text(one - 10.0, TOP + 15, "end", "slower");
    body += &text(one + 10.0, TOP + 15, "start", "faster");
    body +=
        &text(LEFT.midpoint(RIGHT), y + 42, "middle", "Meridian's speed, on a logarithmic scale");
    let height = y + 52;
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
         viewBox='0 0 {WIDTH} {height}' font-family='sans-serif' font-size='14' fill='{GREY}'>\n\
         <title>{}</title>\n{body}</svg>\n",
        escaped(title)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_extend_from_the_line_by_their_logarithm() {
        let bars = [0.25, 2.0].map(|speed| Bar { label: "a < b", nodes: 1, speed });
        let svg = render(&bars, "A & B");
        assert!(svg.contains("<path d='M520 28V"), "{svg}");
        assert!(svg.contains(&format!("<rect x='240' width='280' fill='{SLOWER}'")), "{svg}");
        assert!(svg.contains(&format!("<rect x='520' width='140' fill='{FASTER}'")), "{svg}");
        assert!(svg.contains(">a &lt; b<") && svg.contains(">A &amp; B<"));
    }
}
