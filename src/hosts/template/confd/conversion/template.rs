//! Translates a Go template to Jinja. Each Go action (`{{ ... }}`) becomes a Jinja tag, and each
//! variable gets a unique name.

use std::collections::{HashMap, HashSet};

use oxetcd_base::util::user_file::excerpt;

use super::expression::{Assignment, Expression, parse};
use super::function::{self, Code, Kind};
use super::scan::{Piece, scan};
use super::writer::{Writer, quote};
use super::{REMARKS_MAX, Remark};

/// Keywords and built-in names, which generated Jinja variables must not use.
#[rustfmt::skip]
const RESERVED: &[&str] = &[
    "False", "None", "True", "and", "break", "caller", "confd", "continue", "debug", "dict", "elif", "else", "env",
    "exists", "false", "for", "get", "glob", "if", "in", "is", "json", "kwargs", "loop", "ls", "namespace", "node",
    "none", "not", "or", "range", "recursive", "self", "set", "tree", "true", "varargs",
];

/// The maximum nesting depth of blocks such as `if` and `range`.
const BLOCKS_MAX: usize = 50;

const UNKNOWN_FORM: &str = "this form is not known, or is nested too deeply";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Block {
    /// The top level of the template, which has no closing `{{end}}`.
    #[default]
    Whole,
    If,
    /// A Go `else if` that declares a variable. It is translated to a Jinja `if` nested in an
    /// `else`, so the Go template's single `end` must close two Jinja blocks.
    ElseIf,
    For,
    Macro,
}

/// The translator's state for one block of a Go template: its variables, and the value of `.` (Go's
/// current item).
#[derive(Default)]
struct Scope {
    block: Block,
    dot: Option<Code>,
    /// The Jinja code for each Go variable. `None` forbids further use of a list that the template
    /// has sorted or reversed. confd reorders the list in place, but Jinja reorders a copy, so
    /// later reads would differ.
    variables: HashMap<String, Option<Code>>,
    /// The variables declared in the block's condition, which stay visible in its `else` branch.
    condition_variables: HashMap<String, Option<Code>>,
}

/// The state of translating one confd (Go) template to Jinja.
#[derive(Default)]
struct Translation {
    writer: Writer,
    /// The output buffer for macro definitions. It is swapped with `writer` while a macro is being
    /// written.
    parked: Writer,
    scope: Scope,
    outer: Vec<Scope>,
    /// The Jinja names in use. Each maps to a counter that supplies numeric suffixes when the same
    /// name is wanted again.
    names: HashMap<String, usize>,
    /// The name of the Jinja macro for each template declared with `define`.
    macros: HashMap<String, String>,
    /// The variables that are reassigned with `=`. They are stored in Jinja namespace objects,
    /// because a plain assignment inside a Jinja loop is lost when the loop ends.
    mutable: HashSet<String>,
    line: usize,
    remarks: Vec<Remark>,
}

/// Translates a Go template to Jinja, and inserts the Jinja statement `header` before the
/// template's body.
pub fn translate(text: &str, header: &str) -> (String, Vec<Remark>) {
    let pieces = scan(text);
    let mut this = Translation::default();
    this.names
        .extend(RESERVED.iter().map(|name| (String::from(*name), 1)));
    pieces
        .iter()
        .for_each(|piece| this.collect_declarations(piece));

    let first = if this.macros.is_empty() {
        &mut this.writer
    } else {
        &mut this.parked
    };
    first.statement(header);
    first.gap.push('\n');

    for piece in pieces {
        match piece {
            Piece::Text(text) => this.writer.text(text),
            Piece::Trimmed(gap) => this.writer.gap.push_str(gap),
            Piece::Action(line, action) => {
                this.line = line;
                this.action(action);
            }
        }
        if this.outer.len() > BLOCKS_MAX {
            this.fail(
                "the rest",
                &format!("blocks are nested deeper than {BLOCKS_MAX} levels"),
            );
            break;
        }
    }

    if (1..=BLOCKS_MAX).contains(&this.outer.len()) {
        this.fail("end", "a block has no end");
    }
    (this.parked.out + &this.writer.out, this.remarks)
}

/// Splits a Go template action (the text inside `{{ }}`) into its first word and the rest.
fn split_keyword(action: &str) -> (&str, &str) {
    let end = action.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
    let (word, rest) = action.split_at(end.unwrap_or(action.len()));
    (word, rest.trim())
}

/// Returns the quoted template name at the start of `text`, and the remaining text.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.strip_prefix(['"', '`'])?.split_once(['"', '`'])?;
    Some((name, rest.trim()))
}

impl Translation {
    /// Records `piece` if it defines a named template or reassigns a variable. This is done in a
    /// first pass, because the translation of a `{{ ... }}` action can depend on what comes later
    /// in the template.
    fn collect_declarations(&mut self, piece: &Piece<'_>) {
        let Piece::Action(_, action) = piece else {
            return;
        };

        let (word, rest) = split_keyword(action);
        if let ("define", Some((name, _))) = (word, split_name(rest)) {
            let jinja_name = self.new_name(&format!("template_{name}"));
            self.macros.insert(name.to_owned(), jinja_name);
        } else if let Some((name, _)) = rest.strip_prefix('$').and_then(|rest| rest.split_once('='))
        {
            // Record a reassignment (`$x = ...`). A declaration (`$x := ...`) also gets here, but
            // is harmless: it records the name `x :`, which matches no variable.
            self.mutable.insert(name.trim().to_owned());
        }
    }

    fn action(&mut self, action: &str) {
        if let Some(comment) = action.strip_circumfix("/*", "*/") {
            return self.writer.comment(comment.trim());
        }

        match split_keyword(action) {
            (word @ ("if" | "with"), rest) => self.condition(Block::If, rest, word == "with"),
            ("else", rest) if !self.outer.is_empty() => self.otherwise(rest),
            ("end", "") => self.close(),
            ("range", rest) => self.range(rest),
            (word @ ("break" | "continue"), "") => self.writer.statement(word),
            ("define", rest) if self.outer.is_empty() => self.define(rest),
            ("define" | "block", _) => {
                let refused = self.refuse(action, "use `define` at the top level, and `template`");
                self.open(Block::If);
                self.writer.statement(&format!("if {}", refused.text));
            }
            ("template", rest) => self.include(rest),
            _ => match self.pipeline(action) {
                (_, true) => {}
                (
                    Code {
                        text,
                        kind: Kind::Text,
                    },
                    _,
                ) => self.writer.print(&text),
                (Code { text, .. }, _) => self.writer.print(&format!("confd.print({text})")),
            },
        }
    }

    /// Translates a Go template pipeline, such as `$x := f | g`, and emits its assignment, if any.
    /// Returns the Jinja code for the pipeline's value, and whether there was an assignment.
    fn pipeline(&mut self, text: &str) -> (Code, bool) {
        let Some(Assignment {
            variables,
            is_new,
            value,
        }) = parse(text).filter(|parsed| parsed.variables.len() < 2)
        else {
            return (self.refuse(text, UNKNOWN_FORM), false);
        };

        let value = self.value(&value);
        let Some(name) = variables.first() else {
            return (value, false);
        };

        if is_new {
            let jinja_name = self.new_name(name);
            self.writer
                .statement(&format!("set {jinja_name} = {}", value.text));
            return (self.bind(name, jinja_name, value.kind), true);
        }

        match self.variable(name) {
            Some(variable) if self.mutable.contains(name) => {
                self.writer
                    .statement(&format!("set {} = {}", variable.text, value.text));
                (variable, true)
            }
            Some(_) | None => (self.refuse(text, "the variable cannot be set here"), false),
        }
    }

    fn condition(&mut self, block: Block, pipeline: &str, sets_dot: bool) {
        self.open(block);
        let (mut value, _) = self.pipeline(pipeline);
        if sets_dot {
            let jinja_name = self.new_name("item");
            self.writer
                .statement(&format!("set {jinja_name} = {}", value.text));
            value.text = jinja_name;
            self.scope.dot = Some(value.clone());
        }

        self.scope.condition_variables = self.scope.variables.clone();
        self.writer.statement(&format!("if {}", value.text));
    }

    fn otherwise(&mut self, rest: &str) {
        self.scope.dot = self.outer.last().and_then(|scope| scope.dot.clone());
        self.scope.variables = self.scope.condition_variables.clone();

        let condition = match split_keyword(rest) {
            ("", "") => return self.writer.statement("else"),
            ("if", rest) if parse(rest).is_some_and(|parsed| !parsed.variables.is_empty()) => {
                self.writer.statement("else");
                return self.condition(Block::ElseIf, rest, false);
            }
            ("if", rest) => self.pipeline(rest).0,
            _ => self.refuse(rest, "write it as a block inside of else"),
        };
        self.writer.statement(&format!("elif {}", condition.text));
    }

    fn range(&mut self, rest: &str) {
        let parsed = parse(rest).filter(|parsed| {
            parsed.variables.is_empty() || parsed.is_new && parsed.variables.len() <= 2
        });
        let (variables, list) = match parsed {
            Some(parsed) => (parsed.variables, self.value(&parsed.value)),
            None => (Vec::new(), self.refuse(rest, UNKNOWN_FORM)),
        };

        self.open(Block::For);
        let kind = list.kind.item();
        let list = list.text;
        let item = self.new_name(variables.last().map_or("item", String::as_str));
        if let [name, _] = variables.as_slice() {
            let key = self.new_name(name);
            self.writer
                .statement(&format!("for {key}, {item} in confd.items({list})"));
            self.bind(name, key, Kind::Other);
        } else if kind == Kind::Other {
            self.writer
                .statement(&format!("for {item} in confd.values({list})"));
        } else {
            self.writer.statement(&format!("for {item} in {list}"));
        }

        self.scope.dot = Some(Code::new(&item, kind));
        if let Some(name) = variables.last() {
            self.bind(name, item, kind);
        }
    }

    fn define(&mut self, rest: &str) {
        std::mem::swap(&mut self.writer, &mut self.parked);
        self.open(Block::Macro);
        let jinja_name = split_name(rest).and_then(|(name, _)| self.macros.get(name).cloned());
        let jinja_name = jinja_name.unwrap_or_else(|| self.refuse(rest, UNKNOWN_FORM).text);
        let item = self.new_name("item");
        self.writer
            .statement(&format!("macro {jinja_name}({item})"));
        self.scope.dot = Some(self.bind("", item, Kind::Other));
    }

    fn include(&mut self, rest: &str) {
        let found = split_name(rest)
            .and_then(|(name, value)| Some((self.macros.get(name)?.clone(), value)));
        let Some((jinja_name, value)) = found else {
            return self.fail(rest, "the template is not defined in this file");
        };

        // Pass `none` for a top-level `.` or `$`. In a Go template both refer to the input data,
        // and confd supplies no such data.
        let is_nothing = value.is_empty()
            || value == "." && self.scope.dot.is_none()
            || value == "$" && self.variable("").is_none();
        let value = if is_nothing {
            String::from("none")
        } else {
            self.pipeline(value).0.text
        };
        self.writer.print(&format!("{jinja_name}({value})"));
    }

    fn open(&mut self, block: Block) {
        let inner = Scope {
            block,
            dot: self.scope.dot.clone(),
            ..Scope::default()
        };
        self.outer.push(std::mem::replace(&mut self.scope, inner));
    }

    fn close(&mut self) {
        let block = self.scope.block;
        if let Some(outer) = self.outer.pop() {
            self.scope = outer;
        }

        match block {
            Block::Whole => self.fail("end", "there is no block to end"),
            Block::If => self.writer.statement("endif"),
            Block::ElseIf => {
                self.writer.statement("endif");
                self.close();
            }
            Block::For => self.writer.statement("endfor"),
            Block::Macro => {
                self.writer.statement("endmacro");
                std::mem::swap(&mut self.writer, &mut self.parked);
            }
        }
    }

    fn value(&mut self, expression: &Expression) -> Code {
        match expression {
            Expression::Text(text) => Code::new(quote(text), Kind::Text),
            Expression::Literal(text) => {
                Code::new(if text == "nil" { "none" } else { text }, Kind::Other)
            }
            Expression::Dot => {
                self.scope.dot.clone().unwrap_or_else(|| {
                    self.refuse(".", "there is no value outside of range and with")
                })
            }
            Expression::Variable(name) => self.variable(name).unwrap_or_else(|| {
                self.refuse(
                    &format!("${name}"),
                    "the variable is not set here, or confd has sorted or reversed it in place",
                )
            }),
            Expression::Fields(value, names) => self.fields(value, names),
            Expression::Call(name, arguments) => {
                let values: Vec<Code> = arguments.iter().map(|value| self.value(value)).collect();
                let reorders =
                    matches!(name.as_str(), "reverse" | "sortByLength" | "sortKVByLength");
                if reorders && !arguments.iter().all(|list| self.invalidate_list(list)) {
                    return self.refuse(name, "confd would change this list in place");
                }
                function::call(name, arguments, &values)
                    .unwrap_or_else(|reason| self.refuse(name, reason))
            }
        }
    }

    fn fields(&mut self, value: &Expression, names: &str) -> Code {
        let Code { text, kind } = self.value(value);
        if kind == Kind::Other {
            let names: Vec<String> = names.split('.').map(quote).collect();
            Code::new(format!("confd.field({text}, {})", names.join(", ")), kind)
        } else if kind == Kind::Pair && matches!(names, "Key" | "Value") {
            Code::new(format!("{text}.{names}"), Kind::Text)
        } else {
            self.refuse(&format!(".{names}"), "the value has no such field")
        }
    }

    /// Forbids further use of the variable `list` after the template has sorted or reversed it.
    /// confd reorders the list in place, but the translation reorders a copy, so later reads would
    /// differ.
    ///
    /// Returns false if the template could still read the list, for example in the next iteration
    /// of a loop. The caller must then refuse to translate.
    fn invalidate_list(&mut self, list: &Expression) -> bool {
        let Expression::Variable(name) = list else {
            return matches!(list, Expression::Call(..));
        };

        for scope in std::iter::once(&mut self.scope).chain(self.outer.iter_mut().rev()) {
            if let Some(variable) = scope.variables.get_mut(name) {
                *variable = None;
                return true;
            }
            // Return false if the variable is declared outside this loop. An earlier line of the
            // loop's body could read the reordered list in the next iteration.
            if scope.block == Block::For {
                break;
            }
        }
        false
    }

    fn variable(&self, name: &str) -> Option<Code> {
        let mut scopes = std::iter::once(&self.scope).chain(self.outer.iter().rev());
        let scope = scopes
            .find(|scope| scope.variables.contains_key(name) || scope.block == Block::Macro)?;
        scope.variables.get(name)?.clone()
    }

    /// Binds the Go variable `name` to the Jinja variable `jinja_name` in the current scope.
    fn bind(&mut self, name: &str, jinja_name: String, kind: Kind) -> Code {
        let mut code = Code::new(jinja_name, kind);
        if self.mutable.contains(name) {
            let cell = self.new_name(name);
            self.writer
                .statement(&format!("set {cell} = namespace(value={})", code.text));
            code = Code::new(format!("{cell}.value"), Kind::Other);
        }

        self.scope
            .variables
            .insert(name.to_owned(), Some(code.clone()));
        code
    }

    /// Returns a unique, valid Jinja identifier derived from `wanted`.
    fn new_name(&mut self, wanted: &str) -> String {
        let mut stem = excerpt(wanted).replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        if !stem.starts_with(|first: char| first.is_ascii_alphabetic()) {
            stem.insert(0, 'v');
        }

        let mut name = stem.clone();
        while self.names.contains_key(&name) {
            let number = self.names.entry(stem.clone()).or_default();
            *number += 1;
            name = format!("{stem}{number}");
        }
        self.names.insert(name.clone(), 1);
        name
    }

    /// Reports an untranslatable construct, and returns code that makes the hook fail when it renders.
    fn refuse(&mut self, what: &str, reason: &str) -> Code {
        let what = excerpt(what);
        if self.remarks.len() < REMARKS_MAX {
            let text = format!("`{what}` is not converted: {reason}");
            self.remarks.push(Remark {
                line: Some(self.line),
                text,
                is_error: true,
            });
        }
        Code::new(format!("convert_by_hand({})", quote(&what)), Kind::Other)
    }

    fn fail(&mut self, what: &str, reason: &str) {
        let refused = self.refuse(what, reason);
        self.writer.print(&refused.text);
    }
}
