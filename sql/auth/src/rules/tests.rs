//! Tests of rule parsing and matching.

use super::*;

const RULES: &str = "# TYPE DATABASE ROLE ADDRESS METHOD
hostnossl all all 10.0.0.0 255.0.0.0 reject
host replication all all trust
hostssl shop, \"my db\" +staff,\"all\" 10.1.0.0/16 md5 # office
hostssl sameuser all ::1/128 \\
  scram-sha-256 clientcert=verify-full
";

#[test]
fn the_first_matching_rule_applies() {
    let rules = parse(RULES).unwrap();
    for (role, database, address, is_encrypted, expected) in [
        ("ann", "shop", "10.1.2.3", false, Some(2)),
        ("ann", "shop", "10.1.2.3", true, Some(4)),
        ("ann", "my db", "::ffff:10.1.2.3", true, Some(4)),
        ("all", "shop", "10.1.2.3", true, Some(4)),
        ("bob", "shop", "10.1.2.3", true, None),
        ("ann", "shop", "10.2.0.1", true, None),
        ("ann", "replication", "10.1.2.3", true, None),
        ("bob", "bob", "::1", true, Some(5)),
        ("bob", "bob", "::1", false, None),
    ] {
        let address = address.parse().unwrap();
        let connection = Connection { role, database, address, is_encrypted };
        let is_member_of = |group: &str| (role, group) == ("ann", "staff");
        let found = rules.iter().find(|rule| rule.matches(&connection, is_member_of));
        assert_eq!(found.map(|rule| rule.line), expected, "{connection:?}");
    }
}

#[test]
fn line_ends_and_a_byte_order_mark_do_not_matter() {
    for text in [RULES.replace('\n', "\r\n"), RULES.replace('\n', "\r"), format!("\u{feff}{RULES}")]
    {
        assert_eq!(parse(&text).unwrap(), parse(RULES).unwrap());
    }
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (rule, cause) in [
        ("local all all peer", "Unix-domain"),
        ("host all all all", "method is missing"),
        ("host all all 10.0.0.1 trust", "10.0.0.1"),
        ("host all all 10.0.0.0/33 trust", "/33"),
        ("host all all example.com trust", "example.com"),
        ("host all all all ldap", "ldap"),
        ("host all all all cert", "hostssl"),
        ("hostssl all all all cert map=x", "only options"),
        ("host all @admins all reject", "@admins"),
        ("host all ALL all reject", "write all"),
        ("host all \u{201c}ann\u{201d} all reject", "quote names"),
        ("host \"all all all trust", "unterminated"),
    ] {
        let message = parse(&format!("{DEFAULT}\n{rule}")).unwrap_err().message;
        assert!(message.contains("line 2") && message.contains(cause), "{message}");
    }
    assert!(parse("# nothing").is_err());
}
