//! Reads the text of a document into nodes.
//!
//! serde passes on what a plain scalar stands for (`0123` is a number), but not how it is written, whether it
//! has quotes, or its position. So a document is read twice: once for its shape, and once along that shape
//! with every scalar requested as text. In the second pass each scalar is taken with an error that is caught
//! at once, because the library adds the position to each error.
//!
//! An event parser with spans would need one pass, and was tried on all recorded documents and 60,000
//! mutations of them: `saphyr-parser` 0.3.4 is a YAML 1.2 parser and rejects documents that coreos-cloudinit
//! accepted (`key:<TAB>value`, a flow list or quoted text continued at the first column) and adds a line
//! break to a block scalar that ends the document without one, and `libyaml-safer` 0.3.0 panics on
//! `{a: !b, c: d}`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::anchors::{PROBED_BYTES_MAX, rename_redefined};
use super::invisible::{find_cause, list_misread};
use super::nesting::{BRACKETS_MAX, find_deep_nesting};
use super::node::{Node, Value, key_without_space, missing_space};
use super::report::{Position, Report};
use super::tag;

/// Maximum number of nodes of a document with its aliases expanded.
const NODES_MAX: usize = 100_000;

/// Maximum size of all scalars of a document with its aliases expanded, in bytes.
const SCALAR_BYTES_MAX: usize = 8 << 20;

/// Maximum length of a key, in bytes.
const KEY_BYTES_MAX: usize = 256;

/// The reason why a text cannot be read.
pub struct Unreadable {
    pub position: Position,
    pub cause: String,
    /// Whether `cause` is the message of the parser.
    pub(super) is_from_parser: bool,
}

impl Unreadable {
    pub(super) fn at_line(line: usize, cause: impl Into<String>) -> Self {
        Self {
            position: Position::line(line),
            cause: cause.into(),
            is_from_parser: false,
        }
    }
}

/// The tags of scalars as they are written, by position.
pub type ScalarTags = BTreeMap<Position, String>;

/// The entry in [`ScalarTags`] for an untagged scalar in a list or a mapping that is tagged `!unsafe`.
pub(super) const INSIDE_UNSAFE: &str = "inside !unsafe";

/// The tags of a document, while it is read.
pub(super) struct Tags {
    pub(super) scalars: RefCell<ScalarTags>,
    /// Whether a list or a mapping may be tagged `!unsafe`.
    pub(super) allows_unsafe: bool,
}

/// The nodes of the first document of `text`; `None`, with an error in the report, if it is not valid YAML or
/// exceeds a limit.
pub fn read(text: &str, report: &mut Report) -> Option<Node> {
    match read_first(text) {
        Ok((node, has_more)) => {
            if has_more {
                let message = "more than one YAML document; only the first is used";
                report.warning(Position::default(), message);
            }
            for found in list_misread(text, &node) {
                report.note(Position::line(found.line), found.message);
            }
            Some(node)
        }
        Err(error) if error.is_from_parser => {
            let mut message = format!("not valid YAML: {}", error.cause);
            if let Some(cause) = find_cause(text, error.position) {
                message += &format!(" (line {}: {})", cause.line, cause.message);
            }
            report.reject(error.position, message)
        }
        Err(error) => report.reject(error.position, error.cause),
    }
}

/// Returns the nodes of the first document of `text`, and whether more documents follow.
///
/// # Errors
///
/// The text is not valid YAML, or exceeds a limit.
pub fn read_first(text: &str) -> Result<(Node, bool), Unreadable> {
    read_within(text, NODES_MAX, None)
}

/// Does the same as [`read_first`]. With `tags`, it collects those of scalars, and refuses the others.
pub(super) fn read_within(
    text: &str,
    nodes_max: usize,
    tags: Option<&Tags>,
) -> Result<(Node, bool), Unreadable> {
    let at_line = Unreadable::at_line;
    if let Some(line) = find_deep_nesting(text) {
        return Err(at_line(
            line,
            format!("brackets are nested deeper than {BRACKETS_MAX} levels"),
        ));
    }
    let renamed = rename_redefined(text, PROBED_BYTES_MAX).map_err(|line| {
        Unreadable::at_line(
            line,
            "too many uses of anchors that are defined more than once; give each its own name",
        )
    })?;
    read_twice(&renamed, nodes_max, tags).map_err(|error| {
        let position = error.location().map(|at| Position {
            line: at.line(),
            column: at.column(),
        });
        let cause = crate::util::redact::message(&error.to_string());
        let position = if cause.contains("control characters") {
            find_control_character(text).or(position)
        } else {
            position
        };
        match position.and_then(|at| find_missing_space(text, at.line)) {
            Some((line, key)) => at_line(line, missing_space(key)),
            None => Unreadable {
                position: position.unwrap_or_default(),
                cause,
                is_from_parser: true,
            },
        }
    })
}

/// The line and the key of a colon without a space, at the line of a syntax error or shortly above: YAML reads
/// `name:n1` as a text, and complains about what follows.
fn find_missing_space(text: &str, line: usize) -> Option<(usize, &str)> {
    const LINES_ABOVE: usize = 2;
    let lines: Vec<&str> = text.lines().collect();
    let last = line.min(lines.len());
    let candidates = (last.saturating_sub(LINES_ABOVE + 1)..last).rev();
    candidates
        .filter_map(|index| Some((index + 1, key_without_space(lines.get(index)?)?)))
        .next()
}

/// The first document, and whether another one follows.
fn read_twice(
    text: &str,
    nodes_max: usize,
    tags: Option<&Tags>,
) -> Result<(Node, bool), serde_yaml::Error> {
    let masked = mask_long_numbers(&tag::mask_core_tags(text));
    let mut documents = serde_yaml::Deserializer::from_str(&masked);
    let null = Node {
        position: Position::default(),
        value: Value::Null,
    };
    let Some(document) = documents.next() else {
        return Ok((null, false));
    };
    let budget = Budget {
        nodes_max,
        nodes: Cell::new(nodes_max),
        bytes: Cell::new(SCALAR_BYTES_MAX),
        ignores_tags: tags.is_none(),
        allows_unsafe: tags.is_some_and(|tags| tags.allows_unsafe),
    };
    let shape = ShapeSeed(&budget).deserialize(document)?;
    let more = documents.next().is_some();
    if matches!(shape, Shape::Empty) {
        return Ok((null, more));
    }
    let Some(again) = serde_yaml::Deserializer::from_str(text).next() else {
        return Ok((null, more));
    };
    let lines = Lines::new(text);
    let seed = NodeSeed {
        shape: &shape,
        near: Position::line(1),
        lines: &lines,
        inherited_tag: None,
        tags,
    };
    Ok((seed.deserialize(again)?, more))
}

/// Turns very long numbers into texts of the same length: the first pass learns only the size of a text.
fn mask_long_numbers(text: &str) -> String {
    const DIGITS_MAX: usize = 64;
    let mut digits = 0;
    let mask = |letter: char| {
        digits = if letter.is_ascii_hexdigit() {
            digits + 1
        } else {
            0
        };
        if digits == DIGITS_MAX { 'z' } else { letter }
    };
    text.chars().map(mask).collect()
}

/// The position of the first character that YAML allows only as an escape; the library reports none.
fn find_control_character(text: &str) -> Option<Position> {
    let is_allowed = |c: char| match c {
        '\t' | '\n' | '\r' | '\u{85}' => true,
        '\u{fffe}' | '\u{ffff}' => false,
        c => !c.is_control(),
    };
    let at = text.find(|c| !is_allowed(c))?;
    let lines = Lines::new(text.get(..at)?);
    let last = lines.0.last()?;
    Some(Position {
        line: lines.0.len(),
        column: 1 + last.text.chars().count(),
    })
}

/// The number of nodes and bytes that the rest of the document may have.
struct Budget {
    nodes: Cell<usize>,
    bytes: Cell<usize>,
    nodes_max: usize,
    ignores_tags: bool,
    allows_unsafe: bool,
}

impl Budget {
    fn take<E: serde::de::Error>(&self, bytes: usize) -> Result<(), E> {
        let nodes = self.nodes.get().checked_sub(1);
        let Some((nodes, bytes)) = nodes.zip(self.bytes.get().checked_sub(bytes)) else {
            return Err(E::custom(format!(
                "with aliases expanded, the document exceeds {} nodes or {SCALAR_BYTES_MAX} bytes",
                self.nodes_max
            )));
        };
        self.nodes.set(nodes);
        self.bytes.set(bytes);
        Ok(())
    }
}

/// The kinds of the nodes of a document.
enum Shape {
    /// A stream without a document.
    Empty,
    /// A scalar, with its length in bytes if it is text.
    Scalar(usize),
    List(Vec<Shape>),
    Map(Vec<(Shape, Shape)>),
    /// A list or a mapping that is tagged `!unsafe`.
    Unsafe(Box<Shape>),
}

#[derive(Clone, Copy)]
struct ShapeSeed<'b>(&'b Budget);

impl ShapeSeed<'_> {
    fn scalar<E: serde::de::Error>(self, bytes: usize) -> Result<Shape, E> {
        self.0.take(bytes)?;
        Ok(Shape::Scalar(bytes))
    }
}

impl<'de> DeserializeSeed<'de> for ShapeSeed<'_> {
    type Value = Shape;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Shape, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ShapeSeed<'_> {
    type Value = Shape;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("YAML")
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<Shape, E> {
        Ok(Shape::Empty)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_bool<E: serde::de::Error>(self, _: bool) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_i64<E: serde::de::Error>(self, _: i64) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_u64<E: serde::de::Error>(self, _: u64) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_i128<E: serde::de::Error>(self, _: i128) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_u128<E: serde::de::Error>(self, _: u128) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_f64<E: serde::de::Error>(self, _: f64) -> Result<Shape, E> {
        self.scalar(0)
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Shape, E> {
        self.scalar(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Shape, A::Error> {
        self.0.take(0)?;
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Shape::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Shape, A::Error> {
        self.0.take(0)?;
        let mut pairs = Vec::new();
        while let Some((key, value)) = map.next_entry_seed(self, self)? {
            // The library copies all keys above a scalar into each of its errors.
            if matches!(key, Shape::Scalar(bytes) if bytes > KEY_BYTES_MAX) {
                return Err(A::Error::custom(format!(
                    "key longer than {KEY_BYTES_MAX} bytes"
                )));
            }
            pairs.push((key, value));
        }
        Ok(Shape::Map(pairs))
    }

    /// Reads a node with an application tag, such as `!secret`.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Shape, A::Error> {
        let (tag, inner) = tagged.variant::<String>()?;
        self.0.take(tag.len())?;
        let shape = inner.newtype_variant_seed(self)?;
        if !self.0.ignores_tags && !matches!(shape, Shape::Scalar(_)) {
            if self.0.allows_unsafe && tag == "unsafe" {
                return Ok(Shape::Unsafe(Box::new(shape)));
            }
            return Err(A::Error::custom("a list or a mapping cannot have a tag"));
        }
        Ok(shape)
    }
}

/// Reads a node along its shape.
#[derive(Clone, Copy)]
struct NodeSeed<'s> {
    shape: &'s Shape,
    /// The position of the key, used for lists and mappings.
    near: Position,
    lines: &'s Lines<'s>,
    inherited_tag: Option<&'s str>,
    tags: Option<&'s Tags>,
}

impl<'de> DeserializeSeed<'de> for NodeSeed<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        match self.shape {
            Shape::Empty => Err(D::Error::custom("a node is missing")),
            Shape::Scalar(_) => self.scalar(deserializer),
            Shape::List(_) => deserializer.deserialize_seq(self),
            Shape::Map(_) => deserializer.deserialize_map(self),
            Shape::Unsafe(shape) => {
                let seed = NodeSeed {
                    shape,
                    inherited_tag: Some(INSIDE_UNSAFE),
                    ..self
                };
                seed.deserialize(deserializer)
            }
        }
    }
}

impl NodeSeed<'_> {
    fn scalar<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        let mut taken = None;
        let stopped = match deserializer.deserialize_str(ScalarCapture(&mut taken)) {
            Ok(never) => match never {},
            Err(error) => error,
        };
        let Some(text) = taken else {
            return Err(stopped);
        };
        let position = parse_position(&stopped.to_string()).unwrap_or(self.near);
        let style = self.lines.style(position);
        if let Some((tags, tag)) = self.tags.zip(style.tag.or(self.inherited_tag)) {
            tags.scalars.borrow_mut().insert(position, tag.to_owned());
        }
        let value = tag::resolve(text, style.plain, style.tag);
        let value = value.unwrap_or_else(|error| Value::Invalid(error.to_string()));
        Ok(Node { position, value })
    }
}

impl<'de> Visitor<'de> for NodeSeed<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a node of the same shape as in the first pass")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        if let Shape::List(shapes) = self.shape {
            for shape in shapes {
                let Some(mut item) = list.next_element_seed(NodeSeed { shape, ..self })? else {
                    break;
                };
                // An item has no key: its position is that of its first entry or item.
                match &item.value {
                    Value::Map(pairs) => {
                        item.position = pairs.first().map_or(item.position, |one| one.0.position)
                    }
                    Value::List(items) => {
                        item.position = items.first().map_or(item.position, |one| one.position)
                    }
                    Value::Null | Value::Scalar { .. } | Value::Bytes(_) | Value::Invalid(_) => {}
                }
                items.push(item);
            }
        }
        Ok(Node {
            position: self.near,
            value: Value::List(items),
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
        let mut pairs: Vec<(Node, Node)> = Vec::new();
        if let Shape::Map(shapes) = self.shape {
            for (key, value) in shapes {
                let Some(key) = map.next_key_seed(NodeSeed { shape: key, ..self })? else {
                    break;
                };
                let value = map.next_value_seed(NodeSeed {
                    shape: value,
                    near: key.position,
                    ..self
                })?;
                pairs.push((key, value));
            }
        }
        Ok(Node {
            position: self.near,
            value: Value::Map(pairs),
        })
    }
}

/// A type without values: [`ScalarCapture`] never succeeds.
enum Never {}

/// Stores the text of a scalar and returns an error, to which the library adds the position.
struct ScalarCapture<'t>(&'t mut Option<String>);

impl Visitor<'_> for ScalarCapture<'_> {
    type Value = Never;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Never, E> {
        *self.0 = Some(String::from(text));
        Err(E::custom("taken"))
    }
}

/// The position at the end of an error message: `at line 3 column 5`. The library omits line 1 column 1.
fn parse_position(error: &str) -> Option<Position> {
    let Some((_, at)) = error.rsplit_once(" at line ") else {
        return error
            .ends_with("taken")
            .then_some(Position { line: 1, column: 1 });
    };
    let (line, column) = at.split_once(" column ")?;
    Some(Position {
        line: line.parse().ok()?,
        column: column.parse().ok()?,
    })
}

/// The lines of a text, by YAML's line breaks.
struct Lines<'t>(Vec<Line<'t>>);

struct Line<'t> {
    text: &'t str,
    /// The byte offset of each character; empty for a line of ASCII.
    offsets: Vec<usize>,
}

impl<'t> Line<'t> {
    fn new(text: &'t str) -> Self {
        let offsets = if text.is_ascii() {
            Vec::new()
        } else {
            text.char_indices().map(|(at, _)| at).collect()
        };
        Self { text, offsets }
    }

    /// The rest of the line after a number of characters.
    fn skip_chars(&self, skip: usize) -> &'t str {
        let begin = if self.offsets.is_empty() {
            Some(skip)
        } else {
            self.offsets.get(skip).copied()
        };
        begin.and_then(|at| self.text.get(at..)).unwrap_or_default()
    }
}

impl<'t> Lines<'t> {
    fn new(text: &'t str) -> Self {
        let mut lines = Vec::new();
        let mut rest = text;
        while let Some(end) = rest.find(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}']) {
            let (line, after) = rest.split_at(end);
            lines.push(Line::new(line));
            let one = after.chars().next().map_or(0, char::len_utf8);
            rest = after.strip_prefix("\r\n").unwrap_or(&after[one..]);
        }
        lines.push(Line::new(rest));
        Self(lines)
    }

    /// The style of the scalar at a position.
    fn style(&self, position: Position) -> Style<'t> {
        const BLANK: [char; 2] = [' ', '\t'];
        let mut style = Style {
            plain: true,
            tag: None,
        };
        let mut skip = position.column.saturating_sub(1);
        // Its anchor and tag precede it, possibly on separate lines.
        let mut after_property = false;
        for line in self
            .0
            .get(position.line.saturating_sub(1)..)
            .unwrap_or_default()
        {
            let mut rest = line.skip_chars(skip);
            if after_property {
                rest = rest.trim_start_matches(BLANK);
            }
            while rest.starts_with(['&', '!']) {
                after_property = true;
                let (property, after) = rest.split_at(rest.find(BLANK).unwrap_or(rest.len()));
                if property.starts_with('!') {
                    style.tag = Some(property.trim_end_matches([',', ']', '}']));
                }
                rest = after.trim_start_matches(BLANK);
            }
            if !(after_property && (rest.is_empty() || rest.starts_with('#'))) {
                style.plain = !rest.starts_with(['"', '\'', '|', '>']);
                return style;
            }
            skip = 0;
        }
        style
    }
}

/// The style of a scalar.
struct Style<'t> {
    /// Whether it is neither quoted nor a block scalar.
    plain: bool,
    /// Its tag, with the leading `!`.
    tag: Option<&'t str>,
}
