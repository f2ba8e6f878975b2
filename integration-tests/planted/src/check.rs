//! Checks only that every bug still compiles.
//!
//! The woven bugs are checked at once. The others are checked together as far as they change different
//! files, and one by one only if that fails.

use std::collections::BTreeMap;

use anyhow::ensure;

use crate::{
    builder::Builder,
    cargo::{Failure, Step},
    plan::{Entry, Form},
};

pub(crate) fn run(builder: &mut Builder<'_>, entries: &[&Entry]) -> anyhow::Result<()> {
    builder.build_woven(&[Step::check()])?;
    let mut broken = Vec::new();
    let mut batches: Vec<Vec<&Entry>> = Vec::new();
    for &entry in entries {
        match &entry.form {
            Form::Woven(_) if builder.rejection(entry).is_none() => {}
            Form::Stale(why) | Form::Unviable(why) => {
                broken.push(format!("{}: {why}", entry.bug.name));
            }
            Form::Woven(_) | Form::Alone(_) => {
                let overlaps = |other: &&Entry| {
                    other
                        .files
                        .keys()
                        .any(|file| entry.files.contains_key(file))
                };
                match batches.iter_mut().find(|batch| !batch.iter().any(overlaps)) {
                    Some(batch) => batch.push(entry),
                    None => batches.push(vec![entry]),
                }
            }
        }
    }
    for batch in batches {
        eprintln!("checking {} bugs that are not woven", batch.len());
        if check(builder, &batch)?.is_some() {
            for entry in batch {
                if let Some(failure) = check(builder, &[entry])? {
                    broken.push(format!("{}:\n{}", entry.bug.name, failure.text));
                }
            }
        }
    }
    ensure!(
        broken.is_empty(),
        "{} bugs do not compile:\n\n{}",
        broken.len(),
        broken.join("\n")
    );
    println!("all {} bugs compile", entries.len());
    Ok(())
}

fn check(builder: &Builder<'_>, batch: &[&Entry]) -> anyhow::Result<Option<Failure>> {
    let files: BTreeMap<_, _> = batch.iter().flat_map(|entry| entry.files.clone()).collect();
    Ok(builder.build_with(&files, &[Step::check()])?.err())
}
