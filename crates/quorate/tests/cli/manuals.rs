//! Completions and man pages.

use std::process::Command;

use super::{Ran, typed};

#[test]
fn every_command_has_a_man_page_and_is_on_the_page_of_the_manual() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    Ran::of(typed("man").arg(&pages), b"").is(0, "");
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap();
    let manual = include_str!("../../../../docs/reference/cli.md");
    let help = Ran::of(&mut typed("--help"), b"");
    let list = help
        .text()
        .split("Commands:\n")
        .nth(1)
        .unwrap()
        .split("\n\n")
        .next()
        .unwrap();
    let names = list
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for name in names.filter(|name| !["", "help"].contains(name)) {
        assert!(page(&format!("quorate-{name}.1")).contains(".SH SYNOPSIS"));
        assert!(
            manual.contains(&format!("`{name}")),
            "docs/reference/cli.md lacks `{name}`"
        );
    }
    assert!(page("quorate.1").contains("Exit codes"));
    assert!(page("quorate-serve.1").contains(r"\-\-tick\-ms"));
    assert!(page("quorate-ctl-status.1").contains(r"\-\-endpoints"));
}

#[test]
fn bash_completes_commands_and_flags() {
    let script = Ran::of(&mut typed("completions bash"), b"").out;
    for (words, wanted) in [
        ("she", "shell\n"),
        ("--endp", "--endpoints\n"),
        ("ctl stores --js", "--json\n"),
    ] {
        let ask = format!(
            "COMP_WORDS=(quorate {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))\n\
             _quorate quorate \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD - 1]}}\"; echo \"${{COMPREPLY[*]}}\"\n"
        );
        Ran::of(&mut Command::new("bash"), &[&script, ask.as_bytes()].concat()).is(0, wanted);
    }
}
