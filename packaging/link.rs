//! The build script of the root package. It chooses how LLD links optimized programs.
//!
//! At each page fault, the kernel maps 64 kB of a program. If the functions that a service runs were scattered, nearly
//! the whole program would be resident. So a linker script gathers those of `packaging/hot-functions` in one section.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

const SERVICES: [&str; 2] = ["etcd", "etcdctl"];
const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=packaging/hot-functions");
    let folder = PathBuf::from(read_variable("OUT_DIR")?);
    if read_variable("PROFILE")? != "release" || !links_with_lld(&folder)? {
        return Ok(());
    }

    println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    for program in SERVICES {
        let list = fs::read_to_string(format!("packaging/hot-functions/{program}"))?;
        let script = folder.join(format!("{program}.ld"));
        fs::write(&script, to_linker_script(&list))?;
        println!("cargo::rustc-link-arg-bin={program}=-T{}", script.display());
    }
    Ok(())
}

/// Returns a script that keeps each paragraph of the list together, and leaves the rest of the layout to the linker.
fn to_linker_script(list: &str) -> String {
    let paragraphs = list.split("\n\n");
    let hot: String = paragraphs
        .map(|paragraph| select_sections(list_symbols(paragraph)))
        .collect();

    // Hashes change with the versions of the compiler and of any crate. Functions that match only
    // without them get a section of their own, which stays unmapped while the hashes are current.
    let names = BTreeSet::from_iter(list_symbols(list).map(to_pattern_without_hash));
    let warm = select_sections(names.iter().map(String::as_str));

    // The sections of `#[cold]` functions have another prefix. Many of those run once, and all together are small.
    format!(
        "SECTIONS {{
            .text.hot : {{ {hot} *(.text.unlikely.*) }}
            .text.warm : {{ {warm} }}
        }} INSERT BEFORE .text;"
    )
}

fn list_symbols(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the statement that selects the sections of all functions whose symbols begin with one of these patterns.
fn select_sections<'a>(patterns: impl Iterator<Item = &'a str>) -> String {
    let sections: String = patterns.map(|start| format!(".text.{start}*\n")).collect();
    if sections.is_empty() {
        return sections;
    }
    format!("*({sections})\n")
}

/// Replaces the hashes in a symbol with wildcards. `packaging/build` ignores the same hashes.
fn to_pattern_without_hash(symbol: &str) -> String {
    // A mangled symbol has `Cs`, a hash and `_` before the name of each crate.
    let mut pattern = String::new();
    let mut rest = symbol;
    while let Some((before, after)) = rest.split_once("Cs")
        && let Some((_hash, tail)) = after.split_once('_')
    {
        pattern += &format!("{before}Cs*_");
        rest = tail;
    }
    pattern + rest
}

/// Links an empty program with options that only LLD has together: GNU ld cannot fold code, and gold and mold cannot
/// insert a section.
fn links_with_lld(folder: &Path) -> io::Result<bool> {
    let (source, script) = (folder.join("probe.rs"), folder.join("probe.ld"));
    fs::write(&source, "fn main() {}")?;
    fs::write(&script, to_linker_script("main"))?;

    let mut rustc = Command::new(read_variable("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(folder);
    rustc.args(["--target", &read_variable("TARGET")?]);
    rustc.args(read_variable("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }

    rustc.arg(format!("-Clink-arg={FOLD_IDENTICAL_CODE}"));
    rustc.arg(format!("-Clink-arg=-T{}", script.display()));
    Ok(rustc.output()?.status.success())
}

fn read_variable(name: &str) -> io::Result<String> {
    env::var(name).map_err(|error| io::Error::other(format!("cannot read {name}: {error}")))
}
