//! Checks that statements reach a transaction only through its handle (TXN-OWNER-1).

use crate::source::sources;

const OWNER: &str = "Txn";
const STATEMENT_CRATES: [&str; 3] = ["sql/exec/src/", "sql/ddl/src/", "sql/rows/src/"];

#[test]
fn statements_do_not_name_the_owner_of_a_transaction() {
    let names_owner = |code: &str| {
        // A variant of `IngestError` has the same name.
        code.replace("Error::Txn", "")
            .split(|it: char| !it.is_alphanumeric() && it != '_')
            .any(|word| word == OWNER)
    };
    let (mut allowed, mut forbidden) = (0, Vec::new());
    for file in sources().iter().filter(|file| names_owner(&file.shipped())) {
        match STATEMENT_CRATES.iter().any(|folder| file.path.starts_with(folder)) {
            true => forbidden.push(&file.path),
            false => allowed += 1,
        }
    }
    assert!(allowed > 0, "the type {OWNER} has been renamed");
    assert!(forbidden.is_empty(), "use the handle instead of {OWNER} in {forbidden:?}");
}
