//! The rules that recognize a type mistake from the operands of an operator, a filter or a test.
//!
//! The rules inspect runtime values, because correctness depends on them. For example, `if get(KEY)` is correct if the key
//! holds a path, but is a mistake if it holds the truthy string "false".

use minijinja::Error;
use minijinja::value::{Value, ValueKind};
use serde::de::IgnoredAny;

use super::super::trace;
use super::Options;
use super::findings::{self, Mistake};
use crate::ansible::is_list;

/// The number of items sampled to determine the item type of a collection.
const SAMPLE_ITEMS: usize = 64;

/// Filters and tests that take a number.
#[rustfmt::skip]
const OF_NUMBER: &[&str] = &["abs", "divisibleby", "even", "odd", "pluralize", "round"];

/// Filters that expect a list, and make no sense on a string.
#[rustfmt::skip]
const OF_LIST: &[&str] = &[
    "batch", "flatten", "groupby", "join", "map", "max", "min", "reject", "rejectattr", "select", "selectattr", "slice",
    "sort", "sum", "unique",
];

/// Filters and tests that expect lists as both input and arguments.
#[rustfmt::skip]
const OF_LISTS: &[&str] = &[
    "chain", "difference", "intersect", "product", "subset", "superset", "symmetric_difference", "union", "zip", "zip_longest",
];

/// Filters that are meant for a list or mapping, but may also be given a string. A string counts as
/// a type mistake only if it comes from a key and looks like an unparsed list or mapping.
#[rustfmt::skip]
const OF_COLLECTION: &[&str] = &[
    "attr", "combine", "count", "dict2items", "dictsort", "first", "items", "items2dict", "last", "length", "list", "reverse",
    "values",
];

/// The result of a type check. `Err` aborts the rendering. A check that only warns returns `Ok`.
type Checked = Result<(), Error>;

/// The type checker for one line of a template.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) line: usize,
    pub(super) options: Options,
}

impl Rules {
    /// Fails with a type mistake, unless the hook has `strict: false`.
    pub(super) fn report(self, mistake: Mistake, value: &Value) -> Checked {
        if self.options.is_strict {
            return Err(mistake.to_error(value));
        }
        Ok(())
    }

    /// Warns of a likely mistake whose present result may be right, unless the hook has `strict: false`.
    fn warn(self, mistake: Mistake, value: &Value) {
        if self.options.is_strict {
            findings::warn(self.line, mistake, value);
        }
    }

    /// Returns whether `value` is a string that satisfies `has_form`.
    ///
    /// With `syntax: ansible`, the string must also come from a key. Other strings are exempt from
    /// type checks, because they must behave as they do in Ansible.
    fn is_text(self, value: &Value, has_form: impl Fn(&str) -> bool) -> bool {
        value.as_str().is_some_and(has_form) && (!self.options.is_ansible || is_from_key(value))
    }

    /// Returns whether `value` satisfies `is_text`, and the template has not explicitly made it a
    /// string with `| string`.
    fn is_unintended_text(self, value: &Value, has_form: impl Fn(&str) -> bool) -> bool {
        self.is_text(value, has_form) && !trace::find_origin(value).is_declared_text
    }

    pub(super) fn check_condition(self, value: &Value) -> Checked {
        if self.is_text(value, means_false) {
            return self.report(Mistake::Condition, value);
        }
        if self.is_text(value, means_nothing) {
            return self.report(Mistake::Unparsed, value);
        }

        // Warn if a key's string value, such as "true", is used as a condition. That works only by
        // accident, because "false" is truthy too. Do not fail, because the
        // current output is correct.
        if self.is_text(value, means_true) && is_from_key(value) {
            self.warn(Mistake::Condition, value);
        }
        Ok(())
    }

    /// Warns of a condition that would test a flag or an empty list as text, if it were reached.
    pub(super) fn check_unreached_condition(self, value: &Value) {
        if self.is_text(value, |text| means_false(text) || means_true(text)) {
            self.warn(Mistake::Condition, value);
        } else if self.is_text(value, means_nothing) {
            self.warn(Mistake::Unparsed, value);
        }
    }

    pub(super) fn check_addition(self, left: &Value, right: &Value) -> Checked {
        for (text, other) in pair_texts(left, right) {
            if other.is_number() {
                return require_number(text);
            }
            if is_list(other) || other.as_str().is_some_and(is_collection_text) {
                self.check_parsed(text)?;
            }

            let adds_numbers = other.as_str().is_some_and(is_number)
                && !has_separator(text)
                && !has_separator(other)
                && self.is_unintended_text(text, is_number)
                && !trace::find_origin(other).is_declared_text;
            if adds_numbers {
                return self.report(Mistake::Addition, text);
            }
        }
        Ok(())
    }

    pub(super) fn check_multiplication(self, left: &Value, right: &Value) -> Checked {
        for (text, other) in pair_texts(left, right) {
            if other.as_str().is_some() {
                let count = if self.is_text(text, is_number) {
                    text
                } else {
                    other
                };
                return require_number(count);
            }

            // Multiplying a string repeats it, so report a string that was probably meant as a
            // number.
            let is_quantity = |written: &str| {
                if is_from_key(text) {
                    // Strip trailing letters, so that a value such as `512M` also counts as a
                    // number.
                    is_number(written.trim_end().trim_end_matches(char::is_alphabetic))
                } else {
                    // Allow `'0' * width`, which is a padding idiom.
                    is_number(written) && written != "0"
                }
            };
            if self.is_unintended_text(text, is_quantity) {
                return self.report(Mistake::Repetition, text);
            }
            self.check_parsed(text)?;
        }
        Ok(())
    }

    pub(super) fn check_equality(self, left: &Value, right: &Value) -> Checked {
        for (text, other) in pair_texts(left, right) {
            // A key's raw value is always a string, so comparing it with a number is always a
            // mistake. Other values, such as JSON fields, may be strings or numbers by design, so
            // report those only if the string looks like a number.
            if other.is_number() && (self.is_text(text, is_number) || trace::is_key_value(text)) {
                return self.report(Mistake::NumberComparison, text);
            }

            // A string never equals a boolean. Report the comparison in two cases:
            //
            // - The string looks like a boolean, as in `'yes' == true`.
            // - A key's value is compared with `true`.
            //
            // Other comparisons with `false` are allowed, because `get(KEY, false) != false` tests
            // whether a key exists.
            let is_flag_comparison = other.kind() == ValueKind::Bool
                && (self.is_text(text, is_flag) || other.is_true() && trace::is_key_value(text));
            if is_flag_comparison {
                return self.report(Mistake::BooleanComparison, text);
            }

            if is_list(other) || other.kind() == ValueKind::Map {
                self.check_parsed(text)?;
            }
        }

        match find_first_difference(left, right) {
            Some((left, right)) => self.check_equality(&left, &right),
            None => Ok(()),
        }
    }

    /// Reports type mistakes in the operands of `<`, `<=`, `>` or `>=`, such as comparing a string
    /// with a number.
    pub(super) fn check_order(self, left: &Value, right: &Value) -> Checked {
        if let Some((left, right)) = find_first_difference(left, right) {
            return self.check_order(&left, &right);
        }

        for (text, other) in pair_texts(left, right) {
            if other.is_number() {
                return self.report(Mistake::NumberComparison, text);
            }
            if other.kind() == ValueKind::Bool {
                return self.report(Mistake::BooleanComparison, text);
            }
        }
        self.check_sorted([left.clone(), right.clone()].into_iter())
    }

    /// Reports numeric strings that sort wrongly as text, such as `"10"` before `"9"`. Also reports
    /// numeric strings that are sorted together with numbers.
    fn check_sorted(self, values: impl Iterator<Item = Value>) -> Checked {
        let mut texts = Vec::new();
        let mut has_number = false;
        for value in values {
            if value.is_number() {
                has_number = true;
            } else if let Some(number) = value.as_str().and_then(parse_number) {
                texts.push((value, number));
            } else {
                return Ok(());
            }
        }

        if has_number && let Some((text, _)) = texts.first() {
            return self.report(Mistake::NumberComparison, text);
        }

        let mut candidates = texts.iter().map(|(text, _)| text);
        let culprit =
            candidates.find(|text| is_from_key(text) && self.is_unintended_text(text, is_number));
        let Some(culprit) = culprit.cloned() else {
            return Ok(());
        };

        texts.sort_by(|(left, _), (right, _)| left.cmp(right));
        if texts.is_sorted_by_key(|(_, number)| *number) {
            return Ok(());
        }
        self.report(Mistake::TextOrder, &culprit)
    }

    /// Reports type mistakes in the template expression `item in container`, such as searching a
    /// string for a number.
    pub(super) fn check_membership(self, item: &Value, container: &Value) -> Checked {
        if let Some(text) = container.as_str() {
            if item.is_number() && !is_collection_text(text) {
                return self.report(Mistake::NumberComparison, container);
            }
            return self.check_parsed(container);
        }

        // Report a search that cannot match because the types differ, such as `'80' in [80, 443]`.
        // Accept the search if any sampled element has the same type as `item`, because a list such
        // as `[true, 'true']` mixes types on purpose.
        let sample = || findings::ignore_listing(|| list_items(container)).take(SAMPLE_ITEMS);
        if sample().any(|candidate| candidate.kind() == item.kind()) {
            return Ok(());
        }
        sample().try_for_each(|candidate| self.check_equality(item, &candidate))
    }

    /// Reports type mistakes in `container[index]`, such as indexing a list with a numeric string.
    pub(super) fn check_subscript(self, container: &Value, index: &Value) -> Checked {
        if container.kind() == ValueKind::Map {
            let is_missing = container
                .get_item(index)
                .is_ok_and(|item| item.is_undefined());
            if is_missing {
                self.check_membership(index, container)?;
            }
            return Ok(());
        }

        if self.is_text(index, is_number) {
            self.report(Mistake::Arithmetic, index)?;
        }
        self.check_parsed(container)
    }

    /// Reports a type mistake if a template uses a key's value as a list or mapping without parsing
    /// it first.
    pub(super) fn check_parsed(self, value: &Value) -> Checked {
        if self.is_unintended_text(value, is_collection_text) && is_from_key(value) {
            return self.report(Mistake::Unparsed, value);
        }
        Ok(())
    }

    /// Checks a value that a template iterates over. Reports a type mistake for a string that comes
    /// from a key, or that looks like an unparsed list or mapping. Iterating over such a string's
    /// characters is probably an accident.
    pub(super) fn check_iterated(self, value: &Value) -> Checked {
        if self.is_unintended_text(value, is_collection_text) {
            return self.report(Mistake::Unparsed, value);
        }
        if self.is_unintended_text(value, |text| !text.is_empty()) && is_from_key(value) {
            return self.report(Mistake::Characters, value);
        }
        Ok(())
    }

    pub(super) fn check_test(self, name: &str, input: &Value, arguments: &[Value]) -> Checked {
        match (name, arguments) {
            ("eq" | "equalto" | "==" | "ne" | "!=" | "sameas", [other]) => {
                self.check_equality(input, other)
            }
            ("lt" | "lessthan" | "<" | "le" | "<=", [other]) => self.check_order(input, other),
            ("gt" | "greaterthan" | ">" | "ge" | ">=", [other]) => self.check_order(input, other),
            ("in", [container]) => self.check_membership(input, container),
            ("contains", [item]) => self.check_membership(item, input),
            ("true" | "false", []) => self.check_equality(input, &Value::from(name == "true")),
            ("truthy" | "falsy", []) => self.check_condition(input),
            ("any" | "all", []) => self.check_selection(list_items(input), &[]),
            _ => self.check_operand_types(name, input, arguments),
        }
    }

    pub(super) fn check_filter(self, name: &str, input: &Value, arguments: &[Value]) -> Checked {
        self.check_operand_types(name, input, arguments)?;
        if name == "ternary" {
            return self.check_condition(input);
        }

        // Warn about double encoding: the key's value is already JSON or YAML. This is not an error,
        // because some programs expect a document nested inside a string.
        let is_encoder = matches!(
            name,
            "to_json" | "to_nice_json" | "to_yaml" | "to_nice_yaml"
        );
        if is_encoder && trace::is_key_value(input) && self.is_text(input, is_collection_text) {
            self.warn(Mistake::EncodedTwice, input);
        }

        if input.as_object().is_none() {
            return Ok(());
        }

        let attribute = || find_keyword(arguments, "attribute");
        match (name, arguments) {
            ("sort" | "min" | "max", _) => self.check_sorted(list_fields(input, attribute())),
            ("dictsort", _) if find_keyword(arguments, "by").as_str() == Some("value") => {
                self.check_sorted(list_items(input).filter_map(|key| input.get_item(&key).ok()))
            }
            // Require numbers unless `start` is a string, in which case `sum` concatenates.
            ("sum", [] | [_]) if find_keyword(arguments, "start").as_str().is_none() => {
                list_fields(input, attribute()).try_for_each(|item| require_number(&item))
            }
            ("select" | "reject", test) => self.check_selection(list_items(input), test),
            ("selectattr" | "rejectattr", [path, test @ ..]) => {
                self.check_selection(list_fields(input, path.clone()), test)
            }
            ("map", [filter, rest @ ..]) => match filter.as_str() {
                Some(filter) => {
                    list_items(input).try_for_each(|item| self.check_filter(filter, &item, rest))
                }
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    pub(super) fn check_method(self, name: &str, subject: &Value, arguments: &[Value]) -> Checked {
        match (name, arguments) {
            ("join" | "extend", [items]) => self.check_iterated(items),
            ("get", [key, ..]) => self.check_subscript(subject, key),
            ("items" | "keys" | "values" | "index" | "count", _) => self.check_parsed(subject),
            _ => Ok(()),
        }
    }

    /// Reports a string operand where the filter or test `name` expects a collection or a number.
    fn check_operand_types(self, name: &str, input: &Value, arguments: &[Value]) -> Checked {
        let mut operands = std::iter::once(input).chain(arguments);
        if OF_LISTS.contains(&name) {
            operands.try_for_each(|list| self.check_iterated(list))
        } else if OF_LIST.contains(&name) {
            self.check_iterated(input)
        } else if OF_COLLECTION.contains(&name) {
            self.check_parsed(input)
        } else if OF_NUMBER.contains(&name)
            && let Some(text) = operands.find(|operand| self.is_text(operand, is_number))
        {
            self.report(Mistake::Arithmetic, text)
        } else {
            Ok(())
        }
    }

    /// Type-checks the items that a filter such as `select` examines. `test` holds the name and
    /// arguments of the Jinja test that the filter applies. If `test` is empty, each item is
    /// type-checked like the condition of an `if`.
    fn check_selection(self, mut items: impl Iterator<Item = Value>, test: &[Value]) -> Checked {
        items.try_for_each(|item| match test {
            [name, arguments @ ..] => {
                self.check_test(name.as_str().unwrap_or_default(), &item, arguments)
            }
            [] => self.check_condition(&item),
        })
    }
}

/// Fails if `value` is a string, with an error that suggests converting it to a number.
///
/// This check also applies to hooks with `strict: false`. To avoid breaking their templates, call it
/// only before an operation that would reject a string anyway.
pub(super) fn require_number(value: &Value) -> Checked {
    if value.as_str().is_some() {
        return Err(Mistake::Arithmetic.to_error(value));
    }
    Ok(())
}

/// Returns a `(string, other operand)` pair for each operand that is a string.
fn pair_texts<'v>(
    left: &'v Value,
    right: &'v Value,
) -> impl Iterator<Item = (&'v Value, &'v Value)> {
    let pairs = [(left, right), (right, left)].into_iter();
    pairs.filter(|(text, _)| text.as_str().is_some())
}

fn find_first_difference(left: &Value, right: &Value) -> Option<(Value, Value)> {
    if !is_list(left) || !is_list(right) {
        return None;
    }

    let mut pairs = list_items(left).zip(list_items(right));
    findings::ignore_listing(|| pairs.find(|(left, right)| left != right))
}

/// Returns whether the operand `value` shows that `+` is meant as concatenation, as `'-1'` does in
/// `major + '-1'`. It must be a string that starts or ends with a non-digit, and must not come from
/// a key.
fn has_separator(value: &Value) -> bool {
    let text = value.as_str().unwrap_or_default();
    let is_separator = |letter: char| !letter.is_ascii_digit();
    (text.starts_with(is_separator) || text.ends_with(is_separator)) && !is_from_key(value)
}

/// Returns the items of a list or the keys of a mapping. The iterator is empty for a scalar.
pub(super) fn list_items(value: &Value) -> impl Iterator<Item = Value> + use<> {
    let items = value.as_object().and_then(|object| object.try_iter());
    items.into_iter().flatten()
}

pub(super) fn list_pairs(mapping: &Value) -> impl Iterator<Item = (Value, Value)> + use<> {
    let pairs = mapping
        .as_object()
        .and_then(|object| object.try_iter_pairs());
    pairs.into_iter().flatten()
}

/// Returns each item's field at a dotted path such as `a.b`, or the items themselves if there is no path.
fn list_fields(list: &Value, path: Value) -> impl Iterator<Item = Value> {
    // The `sort` filter accepts several comma-separated paths. Use only the first, which is the
    // primary sort key.
    let paths = path.to_string();
    let first = paths.split(',').next().unwrap_or_default();
    let steps: Vec<Value> = first
        .split_terminator('.')
        .map(|step| {
            step.parse::<usize>()
                .map_or_else(|_| Value::from(step), Value::from)
        })
        .collect();

    list_items(list).map(move |item| {
        let follow = |parent: Value, step| parent.get_item(step).unwrap_or_default();
        steps.iter().fold(item, follow)
    })
}

/// Returns the keyword argument `name`, or the undefined value if it was not passed.
pub(super) fn find_keyword(arguments: &[Value], name: &str) -> Value {
    let keywords = arguments.last().filter(|last| last.is_kwargs());
    keywords
        .and_then(|keywords| keywords.get_attr(name).ok())
        .unwrap_or_default()
}

fn is_from_key(value: &Value) -> bool {
    trace::find_origin(value).key.is_some()
}

fn parse_number(text: &str) -> Option<f64> {
    text.trim()
        .parse()
        .ok()
        .filter(|number: &f64| number.is_finite())
}

pub(super) fn is_number(text: &str) -> bool {
    parse_number(text).is_some()
}

fn is_among(text: &str, words: &[&str]) -> bool {
    let text = text.trim();
    words.iter().any(|word| word.eq_ignore_ascii_case(text))
}

pub(super) fn means_false(text: &str) -> bool {
    is_among(text, &["false", "no", "off", "0", "0.0"])
}

fn means_true(text: &str) -> bool {
    is_among(text, &["true", "yes", "on"])
}

fn means_nothing(text: &str) -> bool {
    matches!(text.trim(), "[]" | "{}" | "null")
}

fn is_flag(text: &str) -> bool {
    means_false(text) || means_true(text) || text == "1"
}

/// Returns whether `text` looks like a JSON or YAML list or mapping. Returns false for text such as
/// `[::1]` or `[section]`.
pub(super) fn is_collection_text(text: &str) -> bool {
    let text = text.trim();
    match text.as_bytes() {
        [b'[', .., b']'] | [b'{', .., b'}'] => {
            text.contains(',') || serde_json::from_str::<IgnoredAny>(text).is_ok()
        }
        [b'-', b' ', ..] => text.contains("\n- "),
        _ => false,
    }
}
