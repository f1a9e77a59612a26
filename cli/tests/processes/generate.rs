//! Man pages and shell completions.

use std::process::Command;

use crate::harness::{run, text};

#[test]
fn nested_commands_have_man_pages() {
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man1");
    assert!(run(&["generate", "man", pages.to_str().unwrap()]).status.success());
    let page = std::fs::read_to_string(pages.join("meridian-node-drain.1")).unwrap();
    assert!(page.contains(r"\-\-wait") && page.contains("MERIDIAN_"), "{page}");
}

#[test]
fn bash_completes_a_flag() {
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, run(&["generate", "completions", "bash"]).stdout).unwrap();
    let complete = "source \"$0\"; COMP_WORDS=(meridian start --adv); COMP_CWORD=2; \
                    _meridian meridian --adv start; echo \"${COMPREPLY[@]}\"";
    let output = Command::new("bash").args(["-c", complete]).arg(script.path()).output().unwrap();
    assert_eq!(text(&output.stdout), "--advertise-addr\n");
}
