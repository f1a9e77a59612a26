//! tidy: tests that enforce the workspace's source conventions. It reads files as text ([`source`])
//! and extracts their module references ([`uses`]). The modules are listed in reading order.
//!
//! - [`order`]: a module uses only modules that its crate's `lib.rs` lists before it.
//! - [`cycles`]: nested modules have no dependency cycles.
//! - [`labels`]: invariant labels are unique per file, and every cited label exists.
//! - [`ownership`]: the executor and schema changes cannot name the owner of a transaction.
//! - [`lengths`]: files and functions stay within length limits.
//! - [`messages`]: code that handles user data logs only constant messages.
//! - [`links`]: links in the manual lead to existing pages and headings.
//! - [`tables`]: no cell of a Markdown table has over 40 words.
//! - [`targets`]: a crate that skips its test build has no tests.
//!
//! The rules have no list of exceptions. Move, rename or split code that breaks a rule.

#[cfg(test)]
mod source;

#[cfg(test)]
mod uses;

#[cfg(test)]
mod cycles;
#[cfg(test)]
mod labels;
#[cfg(test)]
mod lengths;
#[cfg(test)]
mod links;
#[cfg(test)]
mod messages;
#[cfg(test)]
mod order;
#[cfg(test)]
mod ownership;
#[cfg(test)]
mod tables;
#[cfg(test)]
mod targets;
