//! The files of `node/console/src`, embedded in the binary.

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../console/src/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "api.js",
    "balance.js",
    "chart.js",
    "checks.js",
    "console.css",
    "cursor.js",
    "details.js",
    "dom.js",
    "format.js",
    "heat-map.js",
    "icon.svg",
    "index.html",
    "latency-bars.js",
    "login.js",
    "main.js",
    "pages/databases.js",
    "pages/events.js",
    "pages/jobs.js",
    "pages/latency.js",
    "pages/node.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/ranges.js",
    "pages/sessions.js",
    "pages/settings.js",
    "pages/statements.js",
    "pages/table.js",
    "series.js",
    "table.js",
    "widgets.js",
];

/// Returns the content type and text of the file at a URL path.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let wanted = if path == "/" { "index.html" } else { path.strip_prefix("/assets/")? };
    let &(name, text) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some((content_type, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_imported_module_is_embedded() {
        let lines =
            FILES.iter().flat_map(|(name, text)| text.lines().map(move |line| (*name, line)));
        for (name, line) in lines.filter(|(_, line)| line.ends_with(".js';")) {
            let target = line.split('\'').nth(1).unwrap();
            let is_sibling = name.starts_with("pages/") && target.starts_with("./");
            let directory = if is_sibling { "/assets/pages" } else { "/assets" };
            let path = format!("{directory}{}", target.trim_start_matches('.'));
            assert!(find(&path).is_some(), "{name}: {line}");
        }
    }
}
