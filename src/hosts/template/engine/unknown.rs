//! Finds the unknown filters, tests and functions in a template, without rendering the template.

use minijinja::Environment;
use minijinja::machinery::Instruction;
use minijinja::tests::{is_filter, is_test};

use oxetcd_base::util::user_file::excerpt;

use super::super::ansible::explain_unsupported;
use super::super::filters::CHECKED;
use super::code::{Code, Names};
use super::rewrite::remove_spaces;

/// A use of a filter, test or function that does not exist.
pub(super) struct Unknown {
    pub(super) line: usize,
    pub(super) message: String,
    /// Whether the use is in a branch, a loop or a macro, so that the template may render without reaching it.
    pub(super) is_conditional: bool,
}

#[derive(Clone, Copy)]
enum Kind {
    Filter,
    Test,
    Function,
}

pub(super) fn find(
    engine: &Environment<'_>,
    code: Code<'_, '_>,
    names: &Names<'_>,
) -> Vec<Unknown> {
    let state = engine.empty_state();
    let is_function = |name: &str| {
        matches!(name, "loop" | "caller" | "super")
            || names.assigned.contains(name)
            || state.lookup(name).is_some()
    };

    let mut found = Vec::new();
    let mut skippable_until = 0;
    for (pc, instruction) in code.iter() {
        if let Instruction::Jump(target)
        | Instruction::JumpIfFalse(target)
        | Instruction::JumpIfFalseOrPop(target)
        | Instruction::JumpIfTrueOrPop(target)
        | Instruction::Iterate(target) = *instruction
        {
            skippable_until = skippable_until.max(target);
        }

        let Some((kind, name)) = find_use(code, pc, instruction) else {
            continue;
        };
        let name = remove_spaces(name);
        let (noun, exists) = match kind {
            Kind::Filter => ("filter", is_filter(&state, &name)),
            Kind::Test => ("test", is_test(&state, &name)),
            Kind::Function => ("function", is_function(&name)),
        };
        if !exists {
            let remedy = explain_unsupported(&name)
                .unwrap_or_else(|| String::from("correct its name, or use a supported one"));
            found.push(Unknown {
                line: code.line(pc),
                message: format!("unknown {noun}: {}; {remedy}", excerpt(&name)),
                is_conditional: pc < skippable_until,
            });
        }
    }
    found
}

/// Returns the filter, test or function that an instruction calls. For filters such as
/// `map('upper')` and `select('odd')`, returns the filter or test named in the argument.
fn find_use<'c>(
    code: Code<'c, '_>,
    pc: u32,
    instruction: &Instruction<'c>,
) -> Option<(Kind, &'c str)> {
    if let Instruction::PerformTest(name, ..) = *instruction {
        return Some((Kind::Test, name));
    }
    if let Instruction::CallFunction(name, _) = *instruction {
        return Some((Kind::Function, name));
    }
    let Instruction::ApplyFilter(name, ..) = *instruction else {
        return None;
    };

    Some(match name.trim_start_matches(CHECKED) {
        "map" => (Kind::Filter, code.find_text_operand(pc, 1)?),
        "select" | "reject" => (Kind::Test, code.find_text_operand(pc, 1)?),
        "selectattr" | "rejectattr" => (Kind::Test, code.find_text_operand(pc, 2)?),
        _ => (Kind::Filter, name),
    })
}
