//! Inserts runtime checks, called probes, into a template's bytecode. This is necessary because
//! MiniJinja has no callbacks for operators and conditions.
//!
//! MiniJinja still computes every result, so probes that only warn do not change the rendered
//! output.

use minijinja::Environment;
use minijinja::machinery::{Instruction, Instructions};
use minijinja::value::Value;

use super::super::ansible;
use super::super::filters::CHECKED;
use super::super::trace;
use super::code::{Code, Names, TruthTest};
use super::findings::Mistake;
use super::probe::{Action, Check, Condition, Mode, Operator, PROBE, Probe};
use super::rules::{Rules, is_collection_text};
use super::vars::Vars;
use crate::defects::LOOP_LAST;
use crate::watched::tree::Tree;

/// The slot in MiniJinja's lookup cache for `PROBE`, the internal filter and test that checks types
/// at runtime. To free this slot, the template's own filters and tests each move up by one.
const PROBE_SLOT: u8 = 0;

/// The number of slots in MiniJinja's lookup cache for filters and tests.
const SLOTS: u8 = 50;
/// The slot number that tells MiniJinja not to cache a lookup.
pub(super) const NO_SLOT: u8 = u8::MAX;

/// Common filters and tests that are not wrapped in a runtime check (a probe), to save time. They
/// need no type check, and no tracking of which key their result came from.
const UNPROBED_FILTERS: [&str; 5] = ["bool", "d", "default", "float", "int"];
const UNPROBED_TESTS: [&str; 6] = ["address", "defined", "host", "ip", "name", "undefined"];

/// A source of instructions to insert before the one at a position. Their jumps refer to the original positions.
pub(super) type Prelude = for<'s> fn(Code<'_, 's>, u32) -> Vec<Instruction<'s>>;

/// The bytecode rewriter, with the context that determines which runtime checks (probes) a template needs.
pub(super) struct Rewriter<'a, 's> {
    pub(super) mode: Mode,
    /// Whether conditions get a probe. A site has no text from keys, and MiniJinja's strict mode
    /// refuses its undefined values.
    pub(super) checks_conditions: bool,
    pub(super) prelude: Option<Prelude>,
    pub(super) names: &'a Names<'s>,
    pub(super) vars: &'a Vars,
    pub(super) tree: &'a Tree,
    pub(super) engine: &'a Environment<'s>,
}

impl<'s> Rewriter<'_, 's> {
    /// Returns a copy of the bytecode with runtime checks inserted and jump targets adjusted.
    pub(super) fn rewrite(&self, code: Code<'_, 's>) -> Instructions<'s> {
        let mut rewritten = Instructions::new(code.0.name(), code.0.source());
        let mut new_pcs = Vec::new();
        let mut length = 0;
        for (pc, instruction) in code.iter() {
            let mut patch = Patch {
                instructions: Vec::new(),
                mode: self.mode,
                line: code.line(pc),
            };
            if let Some(value) = self.find_listed_value(code, pc) {
                patch.instructions.push(Instruction::LoadConst(value));
                patch.check_top(Check::Known(Mistake::NotDirectory));
                patch.instructions.push(Instruction::DiscardTop);
            }
            if !self.mode.options.is_lenient()
                && let Some(uncaptured) = code.find_uncaptured_names(pc)
            {
                self.complete_closure(&mut patch, &uncaptured);
            }
            if let Some(prelude) = self.prelude {
                patch.instructions.extend(prelude(code, pc));
            }
            patch.replace(code, pc, instruction);
            if self.checks_conditions
                && let Some(test) = code.find_truth_test(pc)
            {
                patch.check_top(Check::Condition(self.describe_condition(code, pc, test)));
            }

            new_pcs.push(length);
            let line = u16::try_from(patch.line).unwrap_or(u16::MAX);
            for instruction in patch.instructions {
                match code.0.get_span(pc) {
                    Some(span) => rewritten.add_with_span(instruction, span),
                    None => rewritten.add_with_line(instruction, line),
                };
                length += 1;
            }
        }

        new_pcs.push(length);
        for pc in 0..length {
            if let Some(
                Instruction::Jump(target)
                | Instruction::JumpIfFalse(target)
                | Instruction::JumpIfFalseOrPop(target)
                | Instruction::JumpIfTrueOrPop(target)
                | Instruction::Iterate(target)
                | Instruction::BuildMacro(_, target, _),
            ) = rewritten.get_mut(pc)
            {
                *target = new_pcs[*target as usize];
            }
        }
        rewritten
    }

    /// Adds the outer variables that MiniJinja leaves out of a macro's closure, such as one that the
    /// macro only slices.
    fn complete_closure(&self, patch: &mut Patch<'s>, uncaptured: &Names<'s>) {
        for &name in uncaptured.read.union(&uncaptured.called) {
            // A macro sees `vars` and the functions without a closure.
            if self.names.assigned.contains(name) || name == "loop" {
                patch.instructions.push(Instruction::Enclose(name));
            }
        }
    }

    /// Detects whether instruction `pc` mistakenly calls `ls` or `tree` on a key that holds a
    /// serialized list or mapping, instead of on a directory. If so, returns that key's value.
    fn find_listed_value(&self, code: Code<'_, 's>, pc: u32) -> Option<Value> {
        let Instruction::CallFunction("ls" | "tree", _) = code.0.get(pc)? else {
            return None;
        };

        // Check only keys given as string literals, to avoid false positives. A template that walks
        // the tree recursively calls `ls` on every key it finds, including keys that are not
        // directories.
        let key = self.tree.watched(code.find_text_operand(pc, 0)?).ok()?;
        let node = self.tree.find(&key)?;
        if node.is_dir || !is_collection_text(node.value.as_ref()?) {
            return None;
        }
        trace::read(node).map(Value::from)
    }

    /// Builds the runtime check for the template condition at instruction `pc`.
    ///
    /// If the tested variable must be defined, stores its name in `Condition::required`. Leaves
    /// that field `None` for a value that is allowed to be missing, such as a key, a JSON field or
    /// an optional argument.
    fn describe_condition(&self, code: Code<'_, 's>, pc: u32, test: TruthTest) -> Condition {
        let mut condition = Condition {
            test,
            variable: code.variable(pc).map(str::to_owned),
            required: None,
        };
        let Some((variable, fields)) = code.find_path(pc) else {
            return condition;
        };

        let sources = self.names.list_free_sources(variable);
        let is_in_vars = |name: &str| self.vars.contains(name);
        let is_global = |name: &str| self.engine.globals().any(|(global, _)| global == name);
        if self.mode.is_plain_ansible() {
            condition.required = Some(format!("{variable}{fields}"));
        } else if fields.is_empty() {
            let unknown = sources
                .into_iter()
                .find(|name| !is_in_vars(name) && !is_global(name));
            condition.required = unknown.map(str::to_owned);
        } else if sources.into_iter().any(is_in_vars) {
            condition.required = Some(format!("{variable}{fields}"));
        }
        condition
    }
}

/// A sequence of MiniJinja instructions that replaces one instruction of a compiled template.
struct Patch<'s> {
    instructions: Vec<Instruction<'s>>,
    mode: Mode,
    line: usize,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "most of MiniJinja's instructions need no probe"
)]
impl<'s> Patch<'s> {
    fn replace(&mut self, code: Code<'_, 's>, pc: u32, instruction: &Instruction<'s>) {
        use Instruction as I;

        self.check_before(code, pc, instruction);
        match *instruction {
            I::ApplyFilter(name, count, slot)
                if UNPROBED_FILTERS.contains(&name.trim_start_matches(CHECKED)) =>
            {
                self.instructions
                    .push(I::ApplyFilter(name, count, move_slot(slot)))
            }
            I::PerformTest(name, count, slot) if UNPROBED_TESTS.contains(&name) => self
                .instructions
                .push(I::PerformTest(name, count, move_slot(slot))),
            I::ApplyFilter(name, count, _) => self.call(Action::Filter(remove_spaces(name)), count),
            I::PerformTest(name, count, _) => self.call(Action::Test(remove_spaces(name)), count),
            I::CallMethod(name, count) => self.call(Action::Method(name.to_owned()), count),
            I::CallFunction(name @ ("json" | "dict" | "range"), count) => {
                self.call(Action::Function(name.to_owned()), count);
            }
            // Leave `loop.previtem` and `loop.nextitem` undefined, because defining them would change
            // files that hosts have rendered, and run the commands of their hooks.
            I::GetAttr("previtem" | "nextitem")
                if self.mode.options.is_lenient() && code.variable(pc - 1) == Some("loop") =>
            {
                self.instructions
                    .extend([I::DiscardTop, I::LoadConst(Value::UNDEFINED)]);
            }
            I::GetAttr("last")
                if !self.mode.options.is_lenient() && code.variable(pc - 1) == Some("loop") =>
            {
                self.instructions
                    .push(I::ApplyFilter(LOOP_LAST, Some(1), NO_SLOT));
            }
            I::Slice => self.derive(I::Slice, 4),
            I::Mul | I::Rem if self.mode.marks_line_breaks => self.derive(instruction.clone(), 2),
            I::LoadConst(ref value) => {
                let value = self.mode.prepare_literal(value);
                self.keep(I::LoadConst(value));
            }
            _ => self.keep(instruction.clone()),
        }
    }

    /// Copies one of the template's instructions to the output. If the template uses Ansible's
    /// syntax, translates the instruction to behave as in Ansible.
    fn keep(&mut self, instruction: Instruction<'s>) {
        if self.mode.options.is_ansible {
            self.instructions.extend(ansible::translate(instruction));
        } else {
            self.instructions.push(instruction);
        }
    }

    /// Emits a check of the operands' types, if `instruction` needs such a check.
    fn check_before(&mut self, code: Code<'_, 's>, pc: u32, instruction: &Instruction<'s>) {
        use Instruction as I;

        let previous = pc.saturating_sub(1);
        let literal = code.find_last_literal(pc);
        match *instruction {
            // Skip the addition that MiniJinja itself generates to count the items of `for ... if`.
            I::Add
                if matches!(code.0.get(pc.saturating_sub(2)), Some(I::Swap))
                    && code.constant(previous).is_some() => {}
            I::Add => self.check_operands(Operator::Addition, literal),
            I::Mul => self.check_operands(Operator::Multiplication, literal),
            I::Rem => self.check_operands(Operator::Remainder, literal),
            I::Sub | I::Div | I::IntDiv | I::Pow => {
                self.check_operands(Operator::Arithmetic, literal)
            }
            I::Neg => self.check_top(Check::Negation),
            I::Eq | I::Ne => self.check_operands(Operator::Equality, literal),
            I::Lt | I::Lte | I::Gt | I::Gte => self.check_operands(Operator::Order, literal),
            I::In => self.check_operands(Operator::Membership, literal),
            I::CompareAndPreserve(operator) => {
                // Match on the debug name, because MiniJinja does not export the operator's type.
                let kind = match format!("{operator:?}").as_str() {
                    "Eq" | "Ne" => Operator::Equality,
                    "In" | "NotIn" => Operator::Membership,
                    _ => Operator::Order,
                };
                self.check_operands(kind, literal);
            }
            I::GetItem => self.check_operands(Operator::Subscript, literal),
            // Exempt the field names of `ls()` entries from `Check::Field` below, to keep loops
            // over many keys fast.
            I::GetAttr("key" | "name" | "value" | "dir") if code.variable(previous).is_some() => {}
            // Check `x.field`, in case `x` is a key's value that the template forgot to parse.
            I::GetAttr(_) => self.check_top(Check::Field),
            I::PushLoop(_) | I::FastRecurse => self.check_top(Check::Iteration),
            _ => {}
        }
    }

    fn load_probe<T: std::fmt::Debug + Send + Sync + 'static>(&mut self, task: T) {
        let probe = Probe {
            rules: Rules {
                line: self.line,
                options: self.mode.options,
            },
            mode: self.mode,
            task,
        };
        self.instructions
            .push(Instruction::LoadConst(Value::from_object(probe)));
    }

    /// Emits bytecode that runs `check` on the top value of MiniJinja's stack, and leaves that
    /// value in place.
    fn check_top(&mut self, check: Check) {
        self.instructions.push(Instruction::DupTop);
        self.load_probe(check);
        self.instructions.extend([
            Instruction::PerformTest(PROBE, Some(2), PROBE_SLOT),
            Instruction::DiscardTop,
        ]);
    }

    /// Emits a type check of the operator's two operands, and leaves both operands on the stack.
    /// `literal` is the right operand, if it is a constant.
    fn check_operands(&mut self, operator: Operator, literal: Option<&Value>) {
        if let Some(literal) = literal {
            // Embed the constant in the check, to avoid building a tuple at run time.
            self.instructions.push(Instruction::Swap);
            self.check_top(Check::LeftOperand(operator, literal.clone()));
            self.instructions.push(Instruction::Swap);
        } else {
            self.instructions.push(Instruction::BuildTuple(Some(2)));
            self.check_top(Check::Operands(operator));
            self.unpack(2);
        }
    }

    /// Emits instructions that unpack a tuple onto the stack in its original order. `UnpackList`
    /// alone would reverse the order.
    fn unpack(&mut self, count: usize) {
        self.instructions.push(Instruction::UnpackList(count));
        match count {
            2 => self.instructions.push(Instruction::Swap),
            _ => self.instructions.extend([
                Instruction::BuildTuple(Some(count)),
                Instruction::UnpackList(count),
            ]),
        }
    }

    /// Emits `operator`, which takes `count` operands, followed by a call of `Action::Derive`. That
    /// call copies the operands' metadata to the result, such as which key a string came from.
    fn derive(&mut self, operator: Instruction<'s>, count: usize) {
        self.instructions
            .extend([Instruction::BuildTuple(Some(count)), Instruction::DupTop]);
        self.unpack(count);
        self.keep(operator);
        self.call(Action::Derive, Some(2));
    }

    /// Emits a call that replaces the top `count` stack values with the result of `action`.
    fn call(&mut self, action: Action, count: Option<u16>) {
        self.load_probe(action);

        // `load_probe` has pushed an extra argument, so increment the argument count.
        if count.is_none() {
            // A call with `*arguments` has its count on the stack, so increment it at run time.
            self.instructions.extend([
                Instruction::Swap,
                Instruction::LoadConst(Value::from(1)),
                Instruction::Add,
            ]);
        }
        let count = count.map(|count| count.saturating_add(1));
        self.instructions
            .push(Instruction::ApplyFilter(PROBE, count, PROBE_SLOT));
    }
}

fn move_slot(slot: u8) -> u8 {
    if slot < SLOTS - 1 { slot + 1 } else { NO_SLOT }
}

/// Removes any whitespace around the dots in a filter or test name, so that `ansible . builtin .
/// join` becomes `ansible.builtin.join`.
pub(super) fn remove_spaces(name: &str) -> String {
    name.split_ascii_whitespace().collect()
}
