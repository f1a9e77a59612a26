//! PL/pgSQL condition names.

use sql_statement::plpgsql::conditions::{CONDITIONS, catches, state_of};

#[test]
fn conditions_are_found_by_their_names() {
    assert!(CONDITIONS.is_sorted());
    assert_eq!(state_of("division_by_zero").as_deref(), Some("22012"));
    assert_eq!(state_of("22012").as_deref(), Some("22012"));
    assert_eq!(state_of("nonsense"), None);
    assert!(catches("data_exception", "22012"));
    assert!(!catches("unique_violation", "22012"));
    assert!(catches("others", "22012") && !catches("others", "57014"));
}
