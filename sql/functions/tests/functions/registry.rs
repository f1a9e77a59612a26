//! Checks that the rows of the registry agree with each other.

use std::collections::BTreeSet;

use sql_catalog::function::{Body, CastMethod, ParamType};
use sql_functions::{families, io, registry};
use sql_values::types::SqlType;

#[test]
fn no_two_functions_share_an_oid() {
    let mut seen = BTreeSet::new();
    let mut signatures = BTreeSet::new();
    for function in families().into_iter().flatten() {
        assert!(seen.insert(function.oid), "{} {}", function.oid, function.name);
        let args = format!("{:?}", function.args);
        assert!(signatures.insert((&*function.name, args)), "{} twice", function.name);
    }
    assert_eq!(seen.len(), registry().all_functions().len());
}

#[test]
fn operators_fit_their_functions() {
    let operators = registry().all_operators();
    for operator in &operators {
        let function = registry().function(operator.function).expect(operator.name);
        let args: Vec<ParamType> = operator.left.into_iter().chain([operator.right]).collect();
        assert_eq!(*function.args, args, "{} {}", operator.name, operator.oid);
        assert_eq!(function.result, operator.result);
        assert!(matches!(function.body, Body::Scalar(_)));
        for other in [operator.commutator, operator.negator] {
            let known = operators.iter().any(|o| o.oid == other);
            assert!(other == 0 || known, "{other}");
        }
    }
}

#[test]
fn casts_fit_their_functions() {
    for cast in registry().all_casts() {
        assert_ne!(cast.from, SqlType::Unknown);
        let CastMethod::Function(oid) = cast.method else { continue };
        let function = registry().function(oid).expect("the cast's function");
        let text_like = |ty: SqlType| ty.is_text() || ty.is_oid() || ty == SqlType::Int4;
        let ParamType::Exact(argument) = function.args[0] else { panic!("{oid}") };
        let ParamType::Exact(result) = function.result else { panic!("{oid}") };
        // `cidr` is binary-coercible to `inet`.
        let is_same = registry().cast(cast.from, argument).map(|cast| cast.method);
        let is_same = argument == cast.from || is_same == Some(CastMethod::Binary);
        assert!(is_same || text_like(argument), "{oid}");
        assert!(result == cast.to || text_like(result), "{oid}");
    }
}

#[test]
fn unsupported_names_are_not_registered() {
    for (name, _) in sql_values::unsupported::functions() {
        assert!(registry().functions(name).is_empty(), "{name}");
    }
    for (name, _) in sql_values::unsupported::types() {
        assert_eq!(SqlType::from_name(name), None);
    }
}

#[test]
fn every_type_has_known_io_functions() {
    assert!(io::functions().is_sorted_by(|a, b| a.oid < b.oid));
    for ty in SqlType::all() {
        let io::TypeFunctions { input, output, receive, send, .. } = io::of_type(ty);
        for oid in [input, output, receive, send].into_iter().filter(|oid| *oid != 0) {
            let is_callable = registry().function(oid).is_some();
            let is_named = io::functions().iter().any(|function| function.oid == oid);
            assert!(is_callable || is_named, "{ty:?} {oid}");
        }
    }
    for function in io::functions() {
        assert!(registry().function(function.oid).is_none(), "{}", function.name);
    }
}
