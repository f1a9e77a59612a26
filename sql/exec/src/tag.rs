//! The tags of CommandComplete messages.

use std::ops::Deref;

use sql_plan::{Node, Plan};

/// The longest start, followed by the digits of `u64::MAX`.
const MAX_BYTES: usize = "INSERT 0 ".len() + 20;

/// The tag of a query, which needs no allocation.
pub struct Tag {
    bytes: [u8; MAX_BYTES],
    len: usize,
}

impl Tag {
    /// Returns the tag of a plan that has written or returned `rows`.
    pub fn of(plan: &Plan, rows: u64) -> Tag {
        match &plan.root {
            Node::Insert(_) => Tag::insert(rows),
            Node::Update(_) => Tag::new("UPDATE ", Some(rows)),
            Node::Delete(_) => Tag::new("DELETE ", Some(rows)),
            Node::Merge(_) => Tag::new("MERGE ", Some(rows)),
            _ => Tag::select(rows),
        }
    }

    /// Returns the tag of a SELECT.
    pub fn select(rows: u64) -> Tag {
        Tag::new("SELECT ", Some(rows))
    }

    /// Returns the tag of an INSERT.
    pub fn insert(rows: u64) -> Tag {
        Tag::new("INSERT 0 ", Some(rows))
    }

    /// Returns the tag of a CALL.
    pub fn call() -> Tag {
        Tag::new("CALL", None)
    }

    fn new(start: &str, rows: Option<u64>) -> Tag {
        let mut tag = Tag { bytes: [0; MAX_BYTES], len: 0 };
        tag.push(start);
        if let Some(rows) = rows {
            tag.push(rows.format_into(&mut core::fmt::NumBuffer::new()));
        }
        tag
    }

    fn push(&mut self, text: &str) {
        self.bytes[self.len..][..text.len()].copy_from_slice(text.as_bytes());
        self.len += text.len();
    }
}

impl Deref for Tag {
    type Target = str;

    fn deref(&self) -> &str {
        str::from_utf8(&self.bytes[..self.len]).expect("a tag consists of whole strings")
    }
}
