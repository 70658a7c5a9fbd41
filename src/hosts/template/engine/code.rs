//! Static analysis of a template's bytecode. MiniJinja is a stack machine: operands precede their instruction.

use std::collections::BTreeSet;

use minijinja::machinery::{Instruction, Instructions};
use minijinja::value::Value;

use super::super::filters::CHECKED;
use super::rules::{list_items, means_false};

/// The bytecode of a template or of one of its blocks. Methods identify an instruction by its
/// index, `pc`.
#[derive(Clone, Copy)]
pub(super) struct Code<'c, 's>(pub(super) &'c Instructions<'s>);

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "each question concerns a few of MiniJinja's instructions"
)]
impl<'c, 's> Code<'c, 's> {
    pub(super) fn iter(self) -> impl Iterator<Item = (u32, &'c Instruction<'s>)> {
        (0..).map_while(move |pc| Some((pc, self.0.get(pc)?)))
    }

    pub(super) fn line(self, pc: u32) -> usize {
        self.0.get_line(pc).unwrap_or(1)
    }

    pub(super) fn constant(self, pc: u32) -> Option<&'c Value> {
        match self.0.get(pc)? {
            Instruction::LoadConst(value) => Some(value),
            _ => None,
        }
    }

    pub(super) fn variable(self, pc: u32) -> Option<&'s str> {
        match self.0.get(pc)? {
            Instruction::Lookup(name) => Some(name),
            _ => None,
        }
    }

    /// Returns the position of the instruction that pushes operand `index` of the instruction at `pc`.
    /// Returns `None` if a later operand contains a branch, because the backward scan cannot follow jumps.
    pub(super) fn find_operand(self, pc: u32, index: usize) -> Option<u32> {
        let mut values_above = self.count_operands(pc)?.checked_sub(index + 1)?;
        let mut producer = pc.checked_sub(1)?;
        while values_above > 0 {
            values_above = values_above - 1 + self.count_operands(producer)?;
            producer = producer.checked_sub(1)?;
        }
        Some(producer)
    }

    /// Returns the right operand of the operator at bytecode position `pc`, if that whole operand
    /// is a literal. For example, returns `1` for `a + 1`, but `None` for `a + (b or 1)`.
    pub(super) fn find_last_literal(self, pc: u32) -> Option<&'c Value> {
        self.count_operands(pc.checked_sub(2)?)?;
        self.constant(pc - 1)
    }

    /// Returns whether a branch ends at `pc`, so that its last operand may come from elsewhere.
    pub(super) fn ends_branch(self, pc: u32) -> bool {
        use Instruction as I;

        self.iter().any(|(_, instruction)| match *instruction {
            I::Jump(target) | I::JumpIfFalseOrPop(target) | I::JumpIfTrueOrPop(target) => {
                target == pc
            }
            _ => false,
        })
    }

    /// Returns operand `index` of the instruction at `pc`, if it is a string literal.
    pub(super) fn find_text_operand(self, pc: u32, index: usize) -> Option<&'c str> {
        self.constant(self.find_operand(pc, index)?)?.as_str()
    }

    /// Returns the number of stack operands that the instruction at `pc` consumes, or `None` if it
    /// does not compute an expression.
    pub(super) fn count_operands(self, pc: u32) -> Option<usize> {
        use Instruction as I;

        match *self.0.get(pc)? {
            I::Lookup(_) | I::LoadConst(_) => Some(0),
            I::GetAttr(_) | I::Neg | I::Not => Some(1),
            I::Add | I::Sub | I::Mul | I::Div | I::IntDiv | I::Rem | I::Pow => Some(2),
            I::Eq | I::Ne | I::Lt | I::Lte | I::Gt | I::Gte | I::In => Some(2),
            I::GetItem | I::StringConcat => Some(2),
            I::Slice => Some(4),
            I::BuildList(count) | I::BuildTuple(count) => count,
            I::BuildMap(pairs) | I::BuildKwargs(pairs) => Some(2 * pairs),
            I::ApplyFilter(_, count, _)
            | I::PerformTest(_, count, _)
            | I::CallFunction(_, count)
            | I::CallMethod(_, count)
            | I::CallObject(count) => count.map(usize::from),
            _ => None,
        }
    }

    /// Returns how the result of the instruction at `pc` is used as a truth value, for example in
    /// an `if` or an `or`. Returns `None` if it is not used that way, or is already a boolean.
    pub(super) fn find_truth_test(self, pc: u32) -> Option<TruthTest> {
        use Instruction as I;

        let is_boolean = matches!(
            self.0.get(pc)?,
            I::Eq | I::Ne | I::Lt | I::Lte | I::Gt | I::Gte | I::In | I::Not | I::PerformTest(..)
        );
        if is_boolean || self.count_operands(pc).is_none() {
            return None;
        }

        if self.is_presence_test(pc) {
            return Some(TruthTest::Presence);
        }

        let mut test = None;
        let mut next = pc + 1;
        loop {
            match self.0.get(next) {
                Some(I::JumpIfFalse(_) | I::JumpIfFalseOrPop(_) | I::Not) => {
                    return Some(TruthTest::Condition);
                }
                Some(I::JumpIfTrueOrPop(target)) => {
                    test = Some(TruthTest::Fallback);
                    next = *target;
                }
                Some(I::Jump(target)) if *target > next => next = *target,
                _ => return test,
            }
        }
    }

    /// Returns whether the expression that ends at `pc` only guards against a missing or empty
    /// value. An example is the first `x` in `x and x | bool`, or in `x and x != 'false'`.
    fn is_presence_test(self, pc: u32) -> bool {
        use Instruction as I;

        let Some(mut next) = self.skip_repetition(pc) else {
            return false;
        };
        while let Some(I::ApplyFilter(name, ..)) = self.0.get(next) {
            match name.trim_start_matches(CHECKED) {
                "bool" | "float" | "int" => return true,
                "lower" | "trim" | "upper" => next += 1,
                _ => return false,
            }
        }

        match (self.constant(next), self.0.get(next + 1)) {
            (Some(_), Some(I::Eq | I::In)) => true,
            (Some(literal), Some(I::Ne)) => literal.as_str().is_some_and(means_false),
            _ => false,
        }
    }

    /// Matches an expression that is repeated after `and`, such as `x` in `x and x | bool`. Returns
    /// the bytecode position just after the second `x`. `pc` is the position of the last
    /// instruction of the first `x`.
    fn skip_repetition(self, pc: u32) -> Option<u32> {
        let Instruction::JumpIfFalseOrPop(_) = self.0.get(pc + 1)? else {
            return None;
        };

        let mut start = pc;
        while self.count_operands(start)? > 0 {
            start = self.find_operand(start, 0)?;
        }

        // Compare debug output, because MiniJinja's instructions do not implement `PartialEq`.
        let describe = |at| format!("{:?}", self.0.get(at));
        let offset = pc + 2 - start;
        if (start..=pc).any(|at| describe(at) != describe(at + offset)) {
            return None;
        }
        Some(pc + offset + 1)
    }

    /// Returns the variable and the field path that the instruction at `pc` reads. For
    /// `tls.enabled`, these are `tls` and `.enabled`.
    pub(super) fn find_path(self, pc: u32) -> Option<(&'s str, String)> {
        let field = match self.0.get(pc)? {
            Instruction::Lookup(name) => return Some((name, String::new())),
            Instruction::GetAttr(name) => format!(".{name}"),
            Instruction::GetItem => match self.find_text_operand(pc, 1) {
                Some(name) => format!(".{name}"),
                None => String::from("[...]"),
            },
            _ => return None,
        };

        let parent = self
            .find_operand(pc, 0)
            .and_then(|parent| self.find_path(parent));
        let (variable, fields) = parent.unwrap_or(("(...)", String::new()));
        Some((variable, fields + &field))
    }

    /// Returns the names that the body of a macro or `call` block uses, if the instruction at `pc`
    /// takes its closure. Leaves out of `read` and `called` the names that the closure already has.
    pub(super) fn find_uncaptured_names(self, pc: u32) -> Option<Names<'s>> {
        // MiniJinja emits the body, an `Enclose` for each name, `GetClosure`, the parameters, and `BuildMacro`.
        let Instruction::BuildMacro(_, start, _) = *self.0.get(pc + 2)? else {
            return None;
        };

        let mut names = Names::default();
        let mut end = pc;
        let mut captured = BTreeSet::new();
        while let Instruction::Enclose(name) = *self.0.get(end - 1)? {
            captured.insert(name);
            end -= 1;
        }

        for at in start..end {
            match *self.0.get(at)? {
                Instruction::Lookup(name) if !captured.contains(name) => names.read.insert(name),
                Instruction::CallFunction(name, _) if !captured.contains(name) => {
                    names.called.insert(name)
                }
                Instruction::StoreLocal(name) => names.assigned.insert(name),
                _ => continue,
            };
        }
        Some(names)
    }

    /// Collects into `names` every identifier that this bytecode reads, assigns or calls.
    pub(super) fn collect_names(self, names: &mut Names<'s>) {
        let mut macros = std::collections::BTreeMap::new();
        for (pc, instruction) in self.iter() {
            let operand = |index| self.variable(self.find_operand(pc, index)?);

            match *instruction {
                Instruction::Lookup(name) => {
                    names.read.insert(name);
                }
                Instruction::StoreLocal(name) => {
                    names.assigned.insert(name);
                    names.add_copy(Some(name), self.variable(pc.saturating_sub(1)));
                }
                // Remember the macro's parameter names, to match them with the arguments of later
                // calls. The names are in the constant that the previous instruction loads.
                Instruction::BuildMacro(name, ..) => {
                    macros.extend(self.constant(pc - 1).map(|list| (name, list)))
                }
                Instruction::CallFunction(name, _) => {
                    names.called.insert(name);
                    let parameters = macros.get(name).copied().into_iter().flat_map(list_items);
                    for (index, parameter) in parameters.enumerate() {
                        names.add_copy(parameter.as_str(), operand(index));
                    }
                }
                Instruction::BuildKwargs(pairs) => {
                    for pair in 0..pairs {
                        names.add_copy(self.find_text_operand(pc, 2 * pair), operand(2 * pair + 1));
                    }
                }
                _ => {}
            }
        }
    }
}

/// The context in which a value's truthiness is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TruthTest {
    Condition,
    /// `value or other` used to supply a default value, rather than as a condition.
    Fallback,
    /// A test that only guards against a missing key, such as the first `value` in `value and
    /// (value | bool)`.
    Presence,
}

/// The variable and function names that a template uses, regardless of their scopes.
#[derive(Default)]
pub(super) struct Names<'s> {
    pub(super) read: BTreeSet<&'s str>,
    pub(super) assigned: BTreeSet<&'s str>,
    pub(super) called: BTreeSet<&'s str>,
    /// The assignments of one variable to another variable or to a macro parameter, as `(target,
    /// source)` pairs.
    copies: BTreeSet<(String, &'s str)>,
}

impl<'s> Names<'s> {
    fn add_copy(&mut self, target: Option<&str>, source: Option<&'s str>) {
        self.copies.extend(target.map(str::to_owned).zip(source));
    }

    /// Returns the template inputs from which the variable `name` can get its value. An input is a
    /// variable that the template never assigns.
    ///
    /// For example, after `{% set a = b %}`, the result is `b` for both `a` and `b`.
    pub(super) fn list_free_sources(&self, name: &'s str) -> Vec<&'s str> {
        let mut sources = BTreeSet::from([name]);
        let mut pending = vec![name];
        while let Some(wanted) = pending.pop() {
            let copies = self.copies.range((wanted.to_owned(), "")..);
            for (_, source) in copies.take_while(|(target, _)| target == wanted) {
                if sources.insert(source) {
                    pending.push(source);
                }
            }
        }

        let is_free = |source: &&str| {
            !self.assigned.contains(source) && !matches!(*source, "loop" | "caller")
        };
        sources.into_iter().filter(is_free).collect()
    }
}
