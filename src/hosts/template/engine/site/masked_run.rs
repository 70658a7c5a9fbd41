//! Runs a template without knowing its secrets, so that the result is true whatever their values and types are.
//!
//! Each instruction that could inspect a mask is intercepted. If it only moves the mask, it runs as usual. If it
//! computes a value from the mask, the result is another mask. Anything else, such as a branch, fails the rendering.

use minijinja::machinery::Instruction;
use minijinja::value::{Object, Value};
use minijinja::{Environment, Error, State};

use super::masks::{self, has_mask, is_masked, refuse_transformation};
use crate::ansible::{self, is_mapping};
use crate::engine::code::Code;
use crate::engine::findings::explained;
use crate::engine::probe::to_short_name;
use crate::engine::rewrite::NO_SLOT;
use crate::engine::rules::list_items;
use crate::filters::{DEFINED, OPERAND};

/// The name of the internal filter that intercepts an instruction.
const INTERCEPT: &str = "__intercept";

/// The filters, tests and methods that, without arguments, read a collection's structure but none of its values.
#[rustfmt::skip]
const STRUCTURAL: &[&str] = &[
    "copy", "count", "defined", "dict2items", "dictsort", "first", "items", "iterable", "keys", "last", "length", "list",
    "mapping", "none", "number", "sequence", "string", "undefined", "values",
];

/// The effect of an instruction on its operands.
#[derive(Debug)]
enum Operation {
    Condition,
    Iteration,
    Attribute(String),
    Item,
    Slice,
    Prefix(&'static str),
    Infix(&'static str),
    Filter(String),
    Test(String),
    Method(String),
    Function(String),
    BuildMapping,
    /// An operation that accepts no mask.
    Other,
}

impl Object for Operation {}

/// Returns the instructions to insert before the one at `pc`. They skip that instruction if its result is a mask.
pub(super) fn intercept<'s>(code: Code<'_, 's>, pc: u32) -> Vec<Instruction<'s>> {
    let Some((operation, count)) = classify(code, pc) else {
        return Vec::new();
    };
    vec![
        Instruction::BuildTuple(Some(count)),
        Instruction::LoadConst(Value::from_object(operation)),
        Instruction::ApplyFilter(INTERCEPT, Some(2), NO_SLOT),
        Instruction::UnpackList(2),
        Instruction::JumpIfFalse(pc + 1),
        Instruction::UnpackList(count),
    ]
}

pub(super) fn add(engine: &mut Environment<'_>) {
    engine.add_filter(INTERCEPT, decide);
}

/// Returns `[true, OPERANDS]` if the instruction can run, or else `[false, MASK]`.
fn decide(state: &State, operands: &Value, operation: &Operation) -> Result<Vec<Value>, Error> {
    let mut operands = Vec::from_iter(list_items(operands));
    if operation.only_moves(state, &operands) || !operands.iter().any(has_mask) {
        // Reverse the operands, because `UnpackList` reverses them again.
        operands.reverse();
        return Ok(vec![true.into(), operands.into()]);
    }

    let mask = masks::mask_expression(&operation.to_expression(&operands)?)?;
    Ok(vec![false.into(), mask])
}

/// Returns the operation at `pc` with the number of its operands, unless it never inspects a value.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other instructions only load, store, collect, concatenate or print values"
)]
fn classify(code: Code<'_, '_>, pc: u32) -> Option<(Operation, usize)> {
    use Instruction as I;

    let operation = match *code.0.get(pc)? {
        I::JumpIfFalse(_) | I::JumpIfFalseOrPop(_) | I::JumpIfTrueOrPop(_) => {
            return Some((Operation::Condition, 1));
        }
        I::PushLoop(_) | I::FastRecurse | I::UnpackList(_) => {
            return Some((Operation::Iteration, 1));
        }
        I::CompareAndPreserve(_) => return Some((Operation::Other, 2)),
        // These collect the operands of a call with `*` or `**`, whose number is not known here.
        I::UnpackLists(count) | I::MergeKwargs(count) => return Some((Operation::Other, count)),

        I::ApplyFilter(OPERAND, ..) | I::CallFunction(DEFINED, _) => return None,
        I::ApplyFilter(name, ..) if to_short_name(name) == "ternary" => Operation::Condition,
        I::ApplyFilter(name, ..) => Operation::Filter(to_short_name(name).to_owned()),
        I::PerformTest(name, ..) => Operation::Test(to_short_name(name).to_owned()),
        I::CallMethod(name, _) => Operation::Method(name.to_owned()),
        I::CallFunction(name, _) => Operation::Function(name.to_owned()),
        I::CallObject(_) => Operation::Other,

        I::GetAttr(name) => Operation::Attribute(name.to_owned()),
        I::GetItem => Operation::Item,
        I::Slice => Operation::Slice,
        I::BuildMap(_) => Operation::BuildMapping,

        I::Neg => Operation::Prefix("-"),
        I::Not => Operation::Prefix("not "),
        I::Add => Operation::Infix("+"),
        I::Sub => Operation::Infix("-"),
        I::Mul => Operation::Infix("*"),
        I::Div => Operation::Infix("/"),
        I::IntDiv => Operation::Infix("//"),
        I::Rem => Operation::Infix("%"),
        I::Pow => Operation::Infix("**"),
        I::Eq => Operation::Infix("=="),
        I::Ne => Operation::Infix("!="),
        I::Lt => Operation::Infix("<"),
        I::Lte => Operation::Infix("<="),
        I::Gt => Operation::Infix(">"),
        I::Gte => Operation::Infix(">="),
        I::In => Operation::Infix("in"),
        _ => return None,
    };
    Some((operation, code.count_operands(pc)?))
}

impl Operation {
    /// Returns whether the operation does the same, whatever values the masks among `operands` stand for.
    fn only_moves(&self, state: &State, operands: &[Value]) -> bool {
        let Some((subject, arguments)) = operands.split_first() else {
            return true;
        };

        match self {
            Self::Function(name) => {
                let stores_by_name =
                    matches!(name.as_str(), "dict" | "namespace") && subject.is_kwargs();
                stores_by_name
                    || state
                        .lookup(name)
                        .is_some_and(|callee| ansible::is_macro(&callee))
            }
            // A listed secret is always defined, because `apply` refuses a site that lacks one.
            Self::Test(name) if masks::is_whole_secret(subject) => {
                matches!(name.as_str(), "defined" | "undefined")
            }
            _ if is_masked(subject) => false,

            Self::Condition | Self::Iteration | Self::Attribute(_) | Self::Prefix(_) => true,
            Self::Item | Self::Slice => !arguments.iter().any(has_mask),
            Self::BuildMapping => !operands.iter().step_by(2).any(has_mask),
            Self::Infix("+") => !arguments.iter().any(is_masked),
            Self::Infix("in") => !has_mask(subject) && arguments.iter().all(is_mapping),
            Self::Filter(name) | Self::Test(name) | Self::Method(name) => {
                is_moving_call(name, arguments)
            }
            Self::Infix(_) | Self::Other => false,
        }
    }

    /// Writes the operation as Jinja.
    ///
    /// # Errors
    ///
    /// The operation does more than compute a value, or an operand has no short form.
    fn to_expression(&self, operands: &[Value]) -> Result<String, Error> {
        let write = |values: &[Value], separator: &str| {
            let terms: Result<Vec<_>, Error> = values.iter().map(masks::to_expression).collect();
            terms.map(|terms| terms.join(separator))
        };
        let (first, rest) = operands.split_at(1);
        let write_call = |name: &str| match rest {
            [] => Ok(name.to_owned()),
            _ => write(rest, ", ").map(|arguments| format!("{name}({arguments})")),
        };
        let write_subject = || write(first, "").map(enclose_filters);

        Ok(match self {
            Self::Attribute(name) => format!("{}.{name}", write_subject()?),
            Self::Item | Self::Slice => format!("{}[{}]", write_subject()?, write(rest, ":")?),
            Self::Prefix(operator) => format!("({operator}{})", write_subject()?),
            Self::Infix(operator) => format!("({})", write(operands, &format!(" {operator} "))?),
            Self::Filter(name) => format!("{} | {}", write(first, "")?, write_call(name)?),
            Self::Test(name) => format!("({} is {})", write(first, "")?, write_call(name)?),
            Self::Method(name) if first[0].as_str().is_some() && !ansible::is_mutating(name) => {
                format!("{}.{name}({})", write_subject()?, write(rest, ", ")?)
            }

            Self::Condition => return Err(explained("a condition depends on a secret".to_owned())),
            Self::Iteration => {
                return Err(explained("the template iterates over a secret".to_owned()));
            }
            Self::Method(_) | Self::Function(_) | Self::BuildMapping | Self::Other => {
                return Err(refuse_transformation());
            }
        })
    }
}

/// Returns whether a filter, a test or a method inspects no mask, if its subject is not itself masked.
fn is_moving_call(name: &str, arguments: &[Value]) -> bool {
    if arguments.iter().any(Value::is_kwargs) {
        return false;
    }

    match (name, arguments) {
        ("append" | "d" | "default", [_]) => true,
        ("get", [key, ..]) => !has_mask(key),
        ("join", [separator]) => !has_mask(separator),
        ("combine" | "update", [other]) => is_mapping(other),
        (_, []) => STRUCTURAL.contains(&name),
        _ => false,
    }
}

/// Adds the parentheses that a chain of filters needs before a subscript or an attribute.
fn enclose_filters(expression: String) -> String {
    if expression.contains(" | ") {
        format!("({expression})")
    } else {
        expression
    }
}
