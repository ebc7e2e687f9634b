//! `completions` and `man`: the definitions of the command line, for shells and for `man`.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::cli::{self, Failure};

/// `completions SHELL`
#[derive(Args, Debug)]
#[command(after_help = "To install it:
  bash   quorate completions bash > ~/.local/share/bash-completion/completions/quorate
  zsh    quorate completions zsh > DIR/_quorate, with a DIR of $fpath
  fish   quorate completions fish > ~/.config/fish/completions/quorate.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

/// `man DIR`
#[derive(Args, Debug)]
#[command(after_help = "Writes quorate.1, and a page for each command, such as quorate-ctl-status.1.")]
pub(crate) struct ManArgs {
    /// The directory; it is created if it does not exist
    #[arg(value_hint = clap::ValueHint::DirPath)]
    dir: PathBuf,
}

/// Prints the script.
pub(crate) fn completions(args: &CompletionsArgs) -> Result<(), Failure> {
    // The generator would panic at a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut cli::definition(), "quorate", &mut script);
    crate::output::print_bytes(&script);
    Ok(())
}

/// Writes the pages.
pub(crate) fn man(args: &ManArgs) -> Result<(), Failure> {
    let mut definition = cli::definition().disable_help_subcommand(true);
    definition.build();
    std::fs::create_dir_all(&args.dir)
        .and_then(|()| write_pages(&definition, &args.dir))
        .map_err(|error| Failure::new(format!("cannot write to {}: {error}", args.dir.display())))
}

fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    let man = Man::new(command.clone())
        .date("\"\"")
        .source(concat!("Quorate ", env!("CARGO_PKG_VERSION")))
        .manual("Quorate Manual");
    let mut page = Vec::new();
    man.render(&mut page)?;
    std::fs::write(
        dir.join(man.get_filename()),
        finished(&String::from_utf8_lossy(&page)),
    )?;
    let mut shown = command.get_subcommands().filter(|command| !command.is_hide_set());
    shown.try_for_each(|command| write_pages(command, dir))
}

/// Renames the section after the flags to NOTES, and keeps indented tables from being reflowed.
fn finished(page: &str) -> String {
    let mut out = String::new();
    for line in page.lines() {
        out += &match line {
            ".SH EXTRA" => ".SH NOTES\n".to_owned(),
            _ if line.starts_with("  ") => format!(".nf\n{line}\n.fi\n"),
            _ => format!("{line}\n"),
        };
    }
    out
}
