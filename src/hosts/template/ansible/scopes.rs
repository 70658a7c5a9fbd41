//! Emulates Jinja's variable scoping where MiniJinja's differs, by inserting extra tags. Rejects
//! the statements for which that is not possible.

/// The tags to insert before and after a statement to give it Jinja's scoping.
#[derive(Default)]
pub(super) struct Correction {
    pub(super) before: String,
    pub(super) after: &'static str,
}

#[derive(PartialEq, Eq)]
enum Block {
    If,
    For,
    With,
    /// A block whose body was wrapped in `{% with %}`, so that its assignments stay local.
    Enclosed,
}

/// The open blocks of a template, with the innermost one last.
#[derive(Default)]
pub(super) struct Scopes(Vec<Block>);

impl Scopes {
    /// Returns the tags to insert around a statement so that MiniJinja scopes its variables as
    /// Jinja does. `words` holds the statement's tokens. Call this for each statement in order,
    /// because it tracks which blocks are open.
    ///
    /// # Errors
    ///
    /// The statement would behave differently in MiniJinja, and cannot be corrected.
    pub(super) fn visit(&mut self, words: &[&str]) -> Result<Correction, &'static str> {
        let mut correction = Correction::default();
        match words {
            ["autoescape", ..] => return Err("`autoescape` is not supported; use the filter `e`"),
            ["block", _] if self.0.iter().any(|block| *block != Block::If) => {
                return Err("a `block` within `for` or `with` is supported only with `scoped`");
            }
            ["macro", _, "(", bindings @ ..] | ["with", bindings @ ..]
                if uses_earlier_name(bindings) =>
            {
                return Err(
                    "a value that uses an earlier name of the same tag is not supported; use `set`",
                );
            }

            ["if", ..] => self.0.push(Block::If),
            ["for", ..] => self.0.push(Block::For),
            ["with", ..] => self.0.push(Block::With),
            ["set", _] | ["set", _, "|", ..] | ["filter", ..] => return Ok(self.enclose()),
            ["else", ..] if self.0.last() == Some(&Block::For) => {
                self.0.pop();
                return Ok(self.enclose());
            }
            ["endif" | "endfor" | "endwith" | "endset" | "endfilter"] => {
                let closed = self.0.pop();
                if closed == Some(Block::Enclosed) {
                    correction.before += "{% endwith %}";
                }
            }
            _ => {}
        }
        Ok(correction)
    }

    fn enclose(&mut self) -> Correction {
        self.0.push(Block::Enclosed);
        Correction {
            before: String::new(),
            after: "{% with %}",
        }
    }
}

/// Returns whether an assignment in `bindings` uses a variable that an earlier one defines, as in
/// `a=1, b=a`.
fn uses_earlier_name(bindings: &[&str]) -> bool {
    let mut earlier_names: Vec<&str> = Vec::new();

    for binding in split_bindings(bindings) {
        let equals_sign = binding.iter().position(|word| *word == "=");
        let (targets, value) = binding.split_at(equals_sign.unwrap_or(binding.len()));

        for (index, word) in value.iter().enumerate().skip(1) {
            let is_field_or_filter = matches!(value[index - 1], "." | "|" | "is");
            let is_keyword_argument = value.get(index + 1) == Some(&"=");
            if earlier_names.contains(word) && !is_field_or_filter && !is_keyword_argument {
                return true;
            }
        }

        let names = targets
            .iter()
            .filter(|word| !matches!(**word, "(" | "," | ")"));
        earlier_names.extend(names.copied());
    }
    false
}

/// Splits `words` at the commas that are outside all brackets.
fn split_bindings<'w, 's>(words: &'w [&'s str]) -> Vec<&'w [&'s str]> {
    let mut depth = 0;
    let bindings = words.split(|word| {
        match *word {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        depth == 0 && *word == ","
    });
    bindings.collect()
}
