//! The two forms of a statement whose values are marked.

use std::fmt;

/// Encloses a value. No SQL text has this character.
const MARK: char = '\0';

/// Marks a literal. Those with equal names and texts share a parameter.
pub(super) fn value(name: &str, literal: &str) -> String {
    format!("{MARK}{name} {literal}{MARK}")
}

/// A statement that is ready to run.
pub(super) struct Text {
    /// The PREPARE statement that `run` needs.
    pub(super) prepare: Option<String>,
    pub(super) run: String,
}

fn literal(value: &str) -> &str {
    value.split_once(' ').map_or(value, |(_, literal)| literal)
}

impl Text {
    pub(super) fn with_literals(marked: &str) -> Text {
        let parts = marked.split(MARK).enumerate();
        let parts = parts.map(|(at, part)| if at % 2 == 1 { literal(part) } else { part });
        Text { prepare: None, run: parts.collect() }
    }

    pub(super) fn prepared(marked: &str) -> Text {
        let (mut prepare, mut values) = ("PREPARE q AS ".to_owned(), Vec::new());
        for (at, part) in marked.split(MARK).enumerate() {
            if at % 2 == 1 {
                if !values.contains(&part) {
                    values.push(part);
                }
                prepare += &format!("${}", 1 + values.iter().take_while(|it| **it != part).count());
            } else {
                prepare += part;
            }
        }
        let list = values.into_iter().map(literal).collect::<Vec<_>>().join(", ");
        let run =
            if list.is_empty() { "EXECUTE q".to_owned() } else { format!("EXECUTE q({list})") };
        Text { prepare: Some(prepare), run }
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prepare = self.prepare.as_ref().map(|it| format!("{it}; ")).unwrap_or_default();
        // A corpus may have any characters.
        f.write_str(&(prepare + &self.run).replace(char::is_control, " "))
    }
}
