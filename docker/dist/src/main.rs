//! `trandb-dist` generates the text files of a release. `docker/dist/pack` runs it.

// The arguments are private to that program: its crate is published, and they are no part of the library.
#[expect(dead_code, reason = "only the definition of the command line is used")]
#[path = "../../../common/checker/src/bin/trandb-check/args.rs"]
mod check_arguments;
mod manuals;
mod notices;

use std::{fs, path::PathBuf};

use clap::{CommandFactory as _, Parser};

/// Generates manual pages, completions and the notices of the dependencies
#[derive(Parser)]
struct Arguments {
    /// Target that the programs were built for, such as x86_64-unknown-linux-gnu
    target: String,
    /// Folder that takes the files, with the layout of /usr/share
    share: PathBuf,
}

fn main() -> anyhow::Result<()> {
    let Arguments { target, share } = Arguments::parse();
    let folder = |name| {
        let folder = share.join(name);
        fs::create_dir_all(&folder).map(|()| folder)
    };
    for program in [
        trandb_config::CommandLine::command(),
        trandb_cli::command(),
        check_arguments::Arguments::command(),
    ] {
        manuals::write_pages(program.clone(), &folder("man/man1")?)?;
        for (shell, place, file) in manuals::completion_files(program.get_name()) {
            let script = manuals::completions(program.clone(), shell);
            fs::write(folder(place)?.join(file), script)?;
        }
    }
    let file = folder("doc/trandb")?.join("THIRD-PARTY-NOTICES");
    Ok(fs::write(file, notices::collect(&target)?)?)
}
