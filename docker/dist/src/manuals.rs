//! Manual pages and completions, from the definition of a command line.

use std::{io, path::Path};

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

/// Writes one page for a program, and one for each of its subcommands.
pub(crate) fn write_pages(program: Command, folder: &Path) -> io::Result<()> {
    // The generator may be a debug build, which the pages must not mention.
    let program = program.version(env!("CARGO_PKG_VERSION"));
    let mut program = program.disable_help_subcommand(true);
    program.build();
    write_page_tree(&program, folder)
}

fn write_page_tree(command: &Command, folder: &Path) -> io::Result<()> {
    Man::new(command.clone())
        .source(concat!("TranDB ", env!("CARGO_PKG_VERSION")))
        .generate_to(folder)?;
    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set())
        .try_for_each(|subcommand| write_page_tree(subcommand, folder))
}

/// Returns each shell with the folder and the file in which it looks for the completions of `program`.
pub(crate) fn completion_files(program: &str) -> [(Shell, &'static str, String); 3] {
    [
        (Shell::Bash, "bash-completion/completions", program.into()),
        (Shell::Zsh, "zsh/site-functions", format!("_{program}")),
        (
            Shell::Fish,
            "fish/vendor_completions.d",
            format!("{program}.fish"),
        ),
    ]
}

/// Returns the script that completes a program's arguments in `shell`.
pub(crate) fn completions(mut program: Command, shell: Shell) -> Vec<u8> {
    let (name, mut script) = (program.get_name().to_owned(), Vec::new());
    clap_complete::generate(shell, &mut program, name, &mut script);
    script
}
