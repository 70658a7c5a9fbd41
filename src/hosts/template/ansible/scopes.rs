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
