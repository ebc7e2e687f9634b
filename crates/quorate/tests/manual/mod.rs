//! The commands of the manual print what its pages show.
//!
//! A page is one line in `pages!` below. Its `console` blocks run in order, in one bash, in an empty directory. A command
//! follows `$ `, and goes on behind a `\` or to the end of its here-document. The other lines are what it prints, to
//! standard output and standard error. Empty lines and the number of spaces do not count. `…` stands for anything within a
//! line, and a line of only `…` for any number of lines. Exit codes are not compared; a page can show `echo $?`.
//!
//! Comments, which readers do not see, say the rest:
//!
//! | comment | means |
//! | --- | --- |
//! | `<!-- $ COMMAND -->` | Run this, to set up or to wait. It must succeed. A comment may have several lines with commands. |
//! | `<!-- not run: REASON -->` | Leave the next block out. |
//! | `<!-- repeat -->` | Repeat each command of the next block until it prints what is shown. For states that take a moment. |
//! | `<!-- stays -->` | The last command of the next block does not end, as `quorate dev`. It is run as if it ended with `&`. |
//! | `<!-- file: NAME -->` | Write the next block, of any language, to this file. |
//!
//! After a command that ends with `&`, the page goes on as soon as the output begins with what is shown. Whatever still runs
//! at the end is killed. `$REPOSITORY` is the root of the sources.
//!
//! Each page has addresses of its own, which replace those of the page in commands and files, and are replaced back in the
//! output: the ports 7001 to 7019, those 50, 100, 150 and 200 above them, and 6379, the machines `10.0.0.N`, and the directories
//! `/var/lib/quorate` and `/etc/quorate`. `quorate` gets them as its defaults. Other programs must be told their port.
//!
//! Pages are read when the test runs, so a changed page needs no build: `cargo test -p quorate --test nodes repair`.

mod addresses;
mod compare;
mod page;
mod shell;

use std::path::Path;
use std::time::{Duration, Instant};

use page::{Kind, Step};
use shell::{PATIENCE, Shell};

/// `test: "page";`, or `test: "page", "needs other programs";`
macro_rules! pages {
    ($($name:ident: $path:literal $(, $needs:literal)?;)*) => {$(
        #[test]
        $(#[ignore = $needs])?
        fn $name() {
            let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
            let page = std::fs::read_to_string(root.join($path)).unwrap();
            let wrong = differences($path, &page);
            assert!(wrong.is_empty(), "- is only on the page, + was only printed\n\n{wrong}");
        }
    )*};
}

pages! {
    courses: "docs/courses.md", "needs grpcio-tools";
    readme: "README.md", "needs redis-cli";
    start: "docs/start.md", "needs redis-py";
    search: "docs/search.md", "needs redis-py";
    operations: "docs/operations.md", "needs curl";
    backup: "docs/backup.md", "needs redis-cli";
    http: "docs/http.md", "needs curl";
    monitoring: "docs/monitoring.md", "needs curl";
    placement: "docs/placement.md";
    ordered: "docs/ordered.md", "needs Python 3.11 with tikv-client";
    repair: "docs/repair.md";
    migrate: "docs/migrate.md", "needs redis-server, redis-cli";
    security: "docs/security.md", "needs redis-cli, curl, redis-py";
}

/// Runs the page, and tells where it is wrong.
fn differences(name: &str, page: &str) -> String {
    let steps = page::steps(page);
    assert!(!steps.is_empty(), "{name} has no commands");
    quorate_testing::turn::beside_others();
    let mut shell = Shell::start();
    let mut wrong = String::new();
    for step in &steps {
        let outcome = run(&mut shell, step);
        if let Ok(Some(what)) | Err(what) = &outcome {
            wrong += &format!("{name}:{}: $ {}\n{what}\n", step.line, step.text);
        }
        if outcome.is_err() {
            break;
        }
    }
    wrong
}

/// The difference, if there is one. An error if it makes no sense to go on.
fn run(shell: &mut Shell, step: &Step) -> Result<Option<String>, String> {
    let until_same = |shown: &str, printed: &mut dyn FnMut() -> Result<String, String>| {
        let deadline = Instant::now() + PATIENCE;
        while let Some(difference) = compare::difference(shown, &printed()?) {
            if Instant::now() > deadline {
                return Err(difference);
            }
            std::thread::sleep(Duration::from_millis(300));
        }
        Ok(None)
    };
    match &step.kind {
        Kind::Once => Ok(compare::difference(&step.shown, &shell.run(&step.text)?)),
        Kind::Repeated => until_same(&step.shown, &mut || shell.run(&step.text)),
        Kind::Background => {
            shell.run(&step.text)?;
            until_same(&format!("{}…", step.shown), &mut || Ok(shell.printed()))
        }
        Kind::Hidden => match (shell.run(&step.text)?, shell.status()) {
            (_, 0) => Ok(None),
            (printed, status) => Err(format!("{printed}(exit code {status})\n")),
        },
        Kind::File(name) => {
            shell.write(name, &step.text);
            Ok(None)
        }
    }
}

#[test]
fn a_page_is_run_as_its_comments_say_and_wrong_output_is_reported() {
    let page = "\
<!-- $ word=hidden -->
<!-- file: /etc/quorate/port -->
```toml
7001
```
<!-- not run: it would end the shell -->
```console
$ exit
```
<!-- repeat -->
```console
$ echo >>tries; wc -l <tries
2
```
<!-- stays -->
```console
$ quorate dev --stores 1 --shards 1
…
  1  127.0.0.1:7001  127.0.0.1:7101  …
…
ready after …
```
```console
$ quorate put port \\
    $(cat /etc/quorate/port)
OK
$ quorate get port | tr 0-9 x
xxxxx
$ cat <<END; false
$word 10.0.0.2:7202
END
hidden 10.0.0.2:7202
$ echo $?
0
```
<!-- $ false -->
```console
$ echo never
```
";
    assert_eq!(
        differences("page", page),
        "page:33: $ echo $?\n- 0\n+ 1\n\npage:36: $ false\n(exit code 1)\n\n"
    );
}
