//! Finds the statements for which MiniJinja has other scopes than Jinja, or from which it leaves a loop wrongly.

use std::collections::BTreeSet;

use crate::source::{Tag, list_tags};

/// A statement or an expression that MiniJinja would render wrongly.
pub(crate) struct Defect {
    pub(crate) line: usize,
    pub(crate) message: String,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum BlockKind {
    /// The whole template, or the body of a macro, a `call` or a `block`.
    #[default]
    Body,
    If,
    For,
    /// The `else` of a loop, whose assignments are local only in Jinja.
    Else,
    With,
    /// A `filter`, `set` or `autoescape` block, whose assignments are local only in Jinja.
    Capture,
}

#[derive(Default)]
struct Block<'t> {
    kind: BlockKind,
    /// The names that are certain to have a value from this block.
    defined: BTreeSet<&'t str>,
    /// The names that this block or one of its branches assigns.
    assigned: BTreeSet<&'t str>,
    /// The names that still have the value from an inner block, although that was meant to be local.
    leaked: BTreeSet<&'t str>,
}

/// The open blocks of a template, with the innermost one last.
struct Blocks<'t>(Vec<Block<'t>>);

/// Returns the first defect in a template with the default delimiters.
///
/// A lenient template keeps MiniJinja's scopes. It still must not leave a block with a loop control, which
/// would cut off the rest of the file.
pub(crate) fn find_defect(text: &str, is_lenient: bool) -> Option<Defect> {
    let mut blocks = Blocks(vec![Block::default()]);
    for tag in list_tags(text) {
        let mut message = blocks.check_loop_control(&tag);
        if !is_lenient {
            message = message
                .or_else(|| check_bindings(&tag))
                .or_else(|| blocks.check_reads(&tag));
        }
        if let Some(message) = message {
            return Some(Defect {
                line: tag.line,
                message,
            });
        }
        blocks.visit(&tag);
    }
    None
}

impl<'t> Blocks<'t> {
    fn check_loop_control(&self, tag: &Tag<'_>) -> Option<String> {
        let keyword @ ("break" | "continue") = tag.keyword()? else {
            return None;
        };

        let inner = self.0.iter().rev().map(|block| block.kind);
        let mut left = inner.take_while(|kind| *kind != BlockKind::For);
        if !left.any(|kind| matches!(kind, BlockKind::With | BlockKind::Capture)) {
            return None;
        }
        Some(format!(
            "`{keyword}` is not supported within a `with`, `filter` or `set` block; move it before that block"
        ))
    }

    fn check_reads(&self, tag: &Tag<'_>) -> Option<String> {
        let is_leaked = |name: &&str| {
            let mut blocks = self.0.iter().rev();
            let source =
                blocks.find(|block| block.leaked.contains(name) || block.defined.contains(name));
            source.is_some_and(|block| block.leaked.contains(name))
        };

        let targets = list_targets(tag);
        let mut reads = list_reads(&tag.tokens).into_iter();
        // A tag also mentions each name that it binds, which is no read.
        let name = reads.find(|name| {
            is_leaked(name) && (!targets.contains(name) || is_read_for_itself(tag, name))
        })?;
        Some(format!(
            "`{name}` is used after a block that has set it, which is not supported; rename it in that block, or use a `namespace`"
        ))
    }

    /// Opens or closes the block of a statement, and records its assignments.
    fn visit(&mut self, tag: &Tag<'t>) {
        let targets = list_targets(tag);
        match tag.keyword().unwrap_or_default() {
            "if" => self.open(BlockKind::If, &[]),
            "for" => self.open(BlockKind::For, &targets),
            "with" => self.open(BlockKind::With, &targets),
            "block" | "call" | "macro" => self.open(BlockKind::Body, &targets),
            "autoescape" | "filter" => self.open(BlockKind::Capture, &[]),
            "set" => {
                self.assign(&targets);
                let end = tag.tokens.iter().find(|word| matches!(**word, "=" | "|"));
                if end != Some(&"=") {
                    self.open(BlockKind::Capture, &[]);
                }
            }
            "elif" | "else" => match self.close() {
                Some(BlockKind::For) => self.open(BlockKind::Else, &[]),
                Some(_) | None => self.open(BlockKind::If, &[]),
            },
            "endautoescape" | "endblock" | "endcall" | "endfilter" | "endfor" | "endif"
            | "endmacro" | "endset" | "endwith" => {
                self.close();
            }
            _ => {}
        }
    }

    fn open(&mut self, kind: BlockKind, names: &[&'t str]) {
        self.0.push(Block {
            kind,
            defined: names.iter().copied().collect(),
            ..Block::default()
        });
    }

    fn assign(&mut self, names: &[&'t str]) {
        if let Some(block) = self.0.last_mut() {
            block.defined.extend(names);
            block.assigned.extend(names);
            block.leaked.retain(|name| !names.contains(name));
        }
    }

    /// Closes the innermost block, and returns its kind.
    fn close(&mut self) -> Option<BlockKind> {
        let closed = self.0.pop()?;
        let outer = self.0.last_mut()?;
        match closed.kind {
            BlockKind::If => {
                outer.assigned.extend(closed.assigned);
                outer.leaked.extend(closed.leaked);
            }
            BlockKind::Capture | BlockKind::Else => {
                outer.leaked.extend(closed.assigned.union(&closed.leaked))
            }
            BlockKind::Body | BlockKind::For | BlockKind::With => {}
        }
        Some(closed.kind)
    }
}

/// Refuses a value that uses an earlier name of the same tag, as in `with a=1, b=a`.
fn check_bindings(tag: &Tag<'_>) -> Option<String> {
    let mut earlier = Vec::new();
    for (targets, value) in list_bindings(tag) {
        if list_reads(value).iter().any(|name| earlier.contains(name)) {
            return Some(String::from(
                "a value that uses an earlier name of the same tag is not supported; use `set`",
            ));
        }
        earlier.extend(list_reads(targets));
    }
    None
}

/// Lists the target and the value of each name that a statement binds. A parameter may have no value.
fn list_bindings<'w, 't>(tag: &'w Tag<'t>) -> Vec<(&'w [&'t str], &'w [&'t str])> {
    let split_at = |words: &'w [&'t str], separators: &[&str]| {
        let end = words.iter().position(|word| separators.contains(word));
        words.split_at(end.unwrap_or(words.len()))
    };

    let words = match (tag.keyword(), &tag.tokens[..]) {
        (Some("for"), [_, rest @ ..]) => return vec![split_at(rest, &["in"])],
        (Some("set"), [_, rest @ ..]) => return vec![split_at(rest, &["=", "|"])],
        (Some("with"), [_, rest @ ..])
        | (Some("macro"), [_, _, "(", rest @ ..])
        | (Some("call"), [_, "(", rest @ ..]) => rest,
        _ => return Vec::new(),
    };

    // Split at the commas outside all brackets, up to the bracket that closes the parameters.
    let mut bindings = Vec::new();
    let (mut depth, mut start, mut end) = (0, 0, words.len());
    for (index, word) in words.iter().enumerate() {
        match (*word, depth) {
            ("(" | "[" | "{", _) => depth += 1,
            (")", 0) => {
                end = index;
                break;
            }
            (")" | "]" | "}", _) => depth -= 1,
            (",", 0) => {
                bindings.push(split_at(&words[start..index], &["="]));
                start = index + 1;
            }
            _ => {}
        }
    }
    bindings.push(split_at(&words[start..end], &["="]));
    bindings
}

/// Lists the variables that a statement binds. `set ns.name` binds none.
fn list_targets<'t>(tag: &Tag<'t>) -> Vec<&'t str> {
    let targets = list_bindings(tag).into_iter().map(|(targets, _)| targets);
    targets
        .filter(|targets| !targets.contains(&"."))
        .flat_map(list_reads)
        .collect()
}

/// Returns whether a statement that binds `name` also reads its earlier value, as `set n = n + 1` does.
fn is_read_for_itself(tag: &Tag<'_>, name: &str) -> bool {
    let mut values = list_bindings(tag).into_iter().map(|(_, value)| value);
    tag.keyword() != Some("for") && values.any(|value| list_reads(value).contains(&name))
}

/// Lists the names in `words` that may be variables, and not fields, filters, tests or keyword arguments.
fn list_reads<'t>(words: &[&'t str]) -> Vec<&'t str> {
    let mut names = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let is_name = word.starts_with(|first: char| first.is_alphabetic() || first == '_');
        let is_field_or_filter =
            matches!(words[..index], [.., "." | "|" | "is"] | [.., "is", "not"]);
        let after = &words[index + 1..];
        let is_keyword_argument = after.starts_with(&["="]) && !after.starts_with(&["=", "="]);
        if is_name && !is_field_or_filter && !is_keyword_argument {
            names.push(*word);
        }
    }
    names
}
