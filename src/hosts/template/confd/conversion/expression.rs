//! Parses the expression inside a Go template's `{{ }}` action, for translation to Jinja.

use std::iter::Peekable;
use std::str::Chars;

/// The maximum nesting depth of parentheses, which bounds the parser's recursion.
const DEPTH_MAX: usize = 32;

/// The maximum number of `|` operators in one `{{ ... }}` tag. It bounds recursion, because each
/// operator becomes a nested call.
const PIPES_MAX: usize = 32;

/// A parsed expression of a Go template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expression {
    /// A string literal, with its escapes decoded.
    Text(String),
    /// A number, `true`, `false` or `nil`, as it is written.
    Literal(String),
    /// The current value, written as `.`.
    Dot,
    /// A variable such as `$name`. Holds the name without the `$`.
    Variable(String),
    /// A field access such as `x.Name` or `x.Name.Other`.
    Fields(Box<Expression>, String),
    Call(String, Vec<Expression>),
}

/// A Go template pipeline, and the variables that receive its value, if any. `is_new` is true for
/// `:=`, which declares the variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) variables: Vec<String>,
    pub(super) is_new: bool,
    pub(super) value: Expression,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Text(String),
    /// A name, a number, `.Field`, `$variable`, or `.`.
    Word(String),
    Mark(&'static str),
    /// White space, which is significant: `x .y` is two operands, while `x.y` is a field access.
    Space,
}

/// Parses a pipeline, with or without a leading assignment. Returns `None` if the syntax is invalid.
pub(super) fn parse(text: &str) -> Option<Assignment> {
    let mut parser = Parser {
        tokens: tokens(text)?,
        at: 0,
    };
    let pipes = parser
        .tokens
        .iter()
        .filter(|token| **token == Token::Mark("|"));
    if pipes.count() > PIPES_MAX {
        return None;
    }

    let mut variables = Vec::new();
    let mut is_new = false;
    let assigns = |token: &Token| matches!(token, Token::Mark(":=" | "="));
    if let Some(end) = parser.tokens.iter().position(assigns) {
        is_new = parser.tokens[end] == Token::Mark(":=");
        for token in &parser.tokens[..end] {
            match token {
                Token::Word(word) => variables.push(String::from(word.strip_prefix('$')?)),
                Token::Mark(",") | Token::Space => {}
                Token::Mark(_) | Token::Text(_) => return None,
            }
        }
        parser.at = end + 1;
    }

    let value = parser.pipeline(0)?;
    parser.skip_space();
    if parser.at != parser.tokens.len() {
        return None;
    }

    Some(Assignment {
        variables,
        is_new,
        value,
    })
}

struct Parser {
    tokens: Vec<Token>,
    at: usize,
}

impl Parser {
    fn skip_space(&mut self) -> bool {
        let begin = self.at;
        while self.tokens.get(self.at) == Some(&Token::Space) {
            self.at += 1;
        }
        self.at > begin
    }

    fn take(&mut self, mark: &'static str) -> bool {
        let is_next = self.tokens.get(self.at) == Some(&Token::Mark(mark));
        self.at += usize::from(is_next);
        is_next
    }

    /// Parses commands separated by `|`. The value of each command becomes the last argument of the next.
    fn pipeline(&mut self, depth: usize) -> Option<Expression> {
        let mut value = self.command(depth)?;
        loop {
            self.skip_space();
            if !self.take("|") {
                return Some(value);
            }
            let Expression::Call(name, mut arguments) = self.command(depth)? else {
                return None;
            };
            arguments.push(value);
            value = Expression::Call(name, arguments);
        }
    }

    fn command(&mut self, depth: usize) -> Option<Expression> {
        self.skip_space();
        let mut first = self.operand(depth)?;
        let mut arguments = Vec::new();
        while self.skip_space()
            && !matches!(
                self.tokens.get(self.at),
                None | Some(Token::Mark("|" | ")"))
            )
        {
            arguments.push(self.operand(depth)?);
        }

        if arguments.is_empty() {
            return Some(first);
        }
        let Expression::Call(_, call_arguments) = &mut first else {
            return None;
        };
        if !call_arguments.is_empty() {
            return None;
        }
        *call_arguments = arguments;
        Some(first)
    }

    fn operand(&mut self, depth: usize) -> Option<Expression> {
        let mut value = match self.tokens.get(self.at)?.clone() {
            Token::Text(text) => {
                self.at += 1;
                Expression::Text(text)
            }
            Token::Word(word) => {
                self.at += 1;
                operand(&word)?
            }
            Token::Mark("(") if depth < DEPTH_MAX => {
                self.at += 1;
                let inside = self.pipeline(depth + 1)?;
                self.skip_space();
                if !self.take(")") {
                    return None;
                }
                inside
            }
            Token::Mark(_) | Token::Space => return None,
        };

        // Parse the field accesses that may follow parentheses, as in `(x).Name`.
        while let Some(Token::Word(word)) = self.tokens.get(self.at)
            && let Some(fields) = word.strip_prefix('.').filter(|fields| !fields.is_empty())
        {
            value = with_fields(value, fields);
            self.at += 1;
        }
        Some(value)
    }
}

fn with_fields(value: Expression, fields: &str) -> Expression {
    Expression::Fields(Box::new(value), String::from(fields))
}

/// Returns whether `word` is a decimal number that Go and Jinja read alike. `010` is not, because Go reads it as octal.
fn is_decimal(word: &str) -> bool {
    let (whole, fraction) = word.split_once('.').unwrap_or((word, "0"));
    let is_whole = whole == "-0"
        || whole
            .parse::<i64>()
            .is_ok_and(|number| number.to_string() == whole);
    is_whole && fraction.parse::<u64>().is_ok()
}

/// Parses a word as a field access, a variable, a literal or a function name.
fn operand(word: &str) -> Option<Expression> {
    if let Some(fields) = word.strip_prefix('.') {
        return Some(match fields {
            "" => Expression::Dot,
            fields => with_fields(Expression::Dot, fields),
        });
    }

    let (first, fields) = match word.split_once('.') {
        Some((first, fields))
            if !word.starts_with(|first: char| first.is_ascii_digit() || first == '-') =>
        {
            (first, Some(fields))
        }
        _ => (word, None),
    };

    let value = if let Some(name) = first.strip_prefix('$') {
        Expression::Variable(String::from(name))
    } else if matches!(first, "true" | "false" | "nil") || is_decimal(first) {
        Expression::Literal(String::from(first))
    } else if first.starts_with(|letter: char| letter.is_alphabetic() || letter == '_') {
        Expression::Call(String::from(first), Vec::new())
    } else {
        return None;
    };

    Some(fields.map_or(value.clone(), |fields| with_fields(value, fields)))
}

fn tokens(text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut letters = text.chars().peekable();

    while let Some(letter) = letters.next() {
        tokens.push(match letter {
            _ if letter.is_whitespace() => Token::Space,
            '"' => Token::Text(quoted(&mut letters, letter)?),
            '`' => {
                let text: String = letters
                    .by_ref()
                    .take_while(|letter| *letter != '`')
                    .filter(|letter| *letter != '\r')
                    .collect();
                Token::Text(text)
            }
            '|' => Token::Mark("|"),
            '(' => Token::Mark("("),
            ')' => Token::Mark(")"),
            ',' => Token::Mark(","),
            '=' => Token::Mark("="),
            ':' if letters.next_if_eq(&'=').is_some() => Token::Mark(":="),
            _ => {
                let mut word = String::from(letter);
                while let Some(next) =
                    letters.next_if(|next| next.is_alphanumeric() || "_.$".contains(*next))
                {
                    word.push(next);
                }
                Token::Word(word)
            }
        });
    }

    Some(tokens)
}

/// Reads the rest of a string literal after its opening quote, and decodes its escapes.
fn quoted(letters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match letters.next()? {
            letter if letter == quote => return Some(text),
            '\\' => text.push(match letters.next()? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                letter @ ('"' | '\'' | '\\') => letter,
                // Reject all other escapes, such as `\x41`. Go allows them, but configuration
                // templates rarely need them.
                _ => return None,
            }),
            letter => text.push(letter),
        }
    }
}
