//! The values of a call's variables, and the memory that they take (PLPGSQL-5).
//!
//! Appending to a variable takes time in proportion to what is appended. An array grows in place.
//! A string cannot, so its new parts wait in a *tail* until something reads the variable.

use std::sync::Arc;

use sql_catalog::function::MAX_VALUE_LEN;
use sql_exec::scalar::Scalars;
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, Reservation, datum_bytes, heap_bytes};
use sql_values::types::{Array, Datum, Derivation, SqlType};

use crate::plpgsql_code::bindings::is_same;
use crate::plpgsql_code::program::{Input, Variable};

/// Maximum nesting of a variable's rows. Dropping or comparing a value recurses through them.
const MAX_ROW_DEPTH: usize = 10_000;

/// The variables in scope, by slot.
#[derive(Clone)]
pub(super) struct Stack {
    values: Vec<Datum>,
    types: Vec<SqlType>,
    /// The heap size of each assigned value. The caller has charged an argument.
    bytes: Vec<usize>,
    tails: Vec<(usize, String)>,
}

pub(super) struct Variables {
    stack: Stack,
    held: Reservation,
    /// Changes whenever a slot may have another type.
    pub(super) typing: u64,
    /// The arguments' collation, which variables take unless they declare their own.
    pub(super) collation: Option<Derivation>,
}

pub(super) fn constant_refused(name: &str) -> SqlError {
    SqlError::new(SqlState::new("22005"), format!("variable \"{name}\" is declared CONSTANT"))
}

/// Fails if a variable must not become `value`.
#[inline]
fn check_null(variable: &Variable, value: &Datum) -> SqlResult<()> {
    if !variable.not_null || !value.is_null() {
        return Ok(());
    }
    let name = &variable.name;
    let text = format!("null value cannot be assigned to variable \"{name}\" declared NOT NULL");
    Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text))
}

#[inline]
fn check_writable(variable: &Variable) -> SqlResult<()> {
    if variable.is_constant { Err(constant_refused(&variable.name)) } else { Ok(()) }
}

/// True for an array that has elements, in one dimension.
pub(super) fn is_flat(array: &Array) -> bool {
    !array.is_empty() && !array.is_nested()
}

fn check_depth(value: &Datum) -> SqlResult<()> {
    if value.record_depth() <= MAX_ROW_DEPTH {
        return Ok(());
    }
    let text = format!("a variable's rows may be nested {MAX_ROW_DEPTH} deep at most");
    Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text))
}

impl Variables {
    pub(super) fn new(slots: usize, memory: &Pool) -> Self {
        let stack = Stack {
            values: Vec::with_capacity(slots),
            types: Vec::with_capacity(slots),
            bytes: Vec::with_capacity(slots),
            tails: Vec::new(),
        };
        Variables { stack, held: memory.reserve(), typing: 0, collation: None }
    }

    pub(super) fn save(&self) -> Stack {
        self.stack.clone()
    }

    pub(super) fn restore(&mut self, stack: Stack) -> SqlResult<()> {
        self.held.set(stack.bytes.iter().sum())?;
        self.stack = stack;
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.stack.values.len()
    }

    pub(super) fn types(&self) -> &[SqlType] {
        &self.stack.types
    }

    /// Returns the values. Only those that [`Self::show`] has prepared are complete.
    pub(super) fn parameters(&self) -> &[Datum] {
        &self.stack.values
    }

    #[inline]
    pub(super) fn get(&mut self, slot: usize) -> &Datum {
        if !self.stack.tails.is_empty() {
            self.join_tail(slot);
        }
        &self.stack.values[slot]
    }

    /// Returns the heap size of a value that the call has assigned.
    pub(super) fn bytes(&self, slot: usize) -> usize {
        self.stack.bytes[slot]
    }

    fn take_tail(&mut self, slot: usize) -> Option<String> {
        let at = self.stack.tails.iter().position(|(own, _)| *own == slot)?;
        Some(self.stack.tails.swap_remove(at).1)
    }

    fn join_tail(&mut self, slot: usize) {
        if let (Some(mut tail), Datum::Text(text)) =
            (self.take_tail(slot), &mut self.stack.values[slot])
        {
            tail.insert_str(0, text);
            *text = tail.into();
        }
    }

    /// Adds a variable without charging its value.
    pub(super) fn push(&mut self, ty: SqlType, value: Datum) {
        self.typing += 1;
        self.stack.values.push(value);
        self.stack.types.push(ty);
        self.stack.bytes.push(0);
    }

    /// Returns the type of a variable that is declared as `ty`.
    pub(super) fn collated(&self, ty: SqlType) -> SqlResult<SqlType> {
        match (ty, self.collation) {
            (SqlType::Collated(_) | SqlType::Domain(_), _) | (_, None) => Ok(ty),
            _ => ty.collated(self.collation),
        }
    }

    /// Adds a block's variable.
    pub(super) fn declare(
        &mut self,
        variable: &Variable,
        ty: SqlType,
        value: Datum,
    ) -> SqlResult<()> {
        check_null(variable, &value)?;
        let ty = if variable.is_record { ty } else { self.collated(ty)? };
        self.push(ty, Datum::Null);
        self.replace(self.count() - 1, value)
    }

    /// Drops all but the first `slots` variables.
    #[inline]
    pub(super) fn truncate(&mut self, slots: usize) {
        if slots >= self.count() {
            return;
        }
        let bytes = self.stack.bytes.drain(slots..).sum();
        if bytes > 0 {
            self.held.shrink(bytes);
        }
        self.stack.values.truncate(slots);
        self.stack.types.truncate(slots);
        self.stack.tails.retain(|(slot, _)| *slot < slots);
    }

    /// Sets a variable whose type has no heap memory, such as FOUND.
    #[inline]
    pub(super) fn set_plain(&mut self, slot: usize, value: Datum) {
        self.stack.values[slot] = value;
    }

    pub(super) fn set_type(&mut self, slot: usize, ty: SqlType) {
        self.typing += u64::from(!is_same(self.stack.types[slot], ty));
        self.stack.types[slot] = ty;
    }

    fn charge(&mut self, slot: usize, bytes: usize) -> SqlResult<()> {
        self.held.resize(self.stack.bytes[slot], bytes)?;
        self.stack.bytes[slot] = bytes;
        Ok(())
    }

    /// Sets a variable, whatever its declaration says.
    #[inline]
    pub(super) fn replace(&mut self, slot: usize, value: Datum) -> SqlResult<()> {
        let bytes = heap_bytes(&value);
        if bytes != self.stack.bytes[slot] {
            check_depth(&value)?;
            self.charge(slot, bytes)?;
        }
        if !self.stack.tails.is_empty() {
            self.take_tail(slot);
        }
        self.stack.values[slot] = value;
        Ok(())
    }

    /// Assigns a value of the variable's type.
    #[inline]
    pub(super) fn set(&mut self, variable: &Variable, value: Datum) -> SqlResult<()> {
        check_writable(variable)?;
        check_null(variable, &value)?;
        self.replace(variable.slot, value)
    }

    /// Assigns an element of an array. It copies the array only if something else refers to it.
    pub(super) fn set_element(
        &mut self,
        variable: &Variable,
        subscripts: &[i32],
        value: Datum,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        check_writable(variable)?;
        check_depth(&value)?;
        let slot = variable.slot;
        let Datum::Array(array) = &self.stack.values[slot] else {
            return self
                .replace(slot, Datum::Array(Array::from([]).with_element(subscripts, value)?));
        };
        let before = self.array_bytes(slot);
        let added = array.growth(subscripts)? * size_of::<Datum>();
        let bytes = before + added + heap_bytes(&value) - heap_bytes(&array.element(subscripts, 1));
        self.held.pool().check_value(bytes)?;
        let charged = self.stack.bytes[slot];
        self.charge(slot, bytes)?;
        let Datum::Array(array) = &mut self.stack.values[slot] else { return Ok(()) };
        match array.set_element(subscripts, value) {
            Ok(copied) => interrupt.spend_bytes(copied * size_of::<Datum>() + added),
            Err(error) => self.charge(slot, charged).and(Err(error)),
        }
    }

    /// Appends elements to an array of one dimension. If it fails, it appends none.
    pub(super) fn append(
        &mut self,
        variable: &Variable,
        added: &[Datum],
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        check_writable(variable)?;
        added.iter().try_for_each(check_depth)?;
        let slot = variable.slot;
        let more: usize = added.iter().map(datum_bytes).sum();
        let bytes = self.array_bytes(slot) + more;
        self.held.pool().check_value(bytes)?;
        let charged = self.stack.bytes[slot];
        self.charge(slot, bytes)?;
        let Datum::Array(array) = &mut self.stack.values[slot] else { return Ok(()) };
        match array.append(added) {
            Ok(copied) => interrupt.spend_bytes(copied * size_of::<Datum>() + more),
            Err(error) => self.charge(slot, charged).and(Err(error)),
        }
    }

    /// Returns the heap size of an array. That of an argument has not been measured.
    fn array_bytes(&self, slot: usize) -> usize {
        match self.stack.bytes[slot] {
            0 => heap_bytes(&self.stack.values[slot]),
            bytes => bytes,
        }
    }

    /// Replaces a string or a flat array with an empty one until [`Self::put_back`]. Returns none,
    /// and changes nothing, for any other value.
    pub(super) fn set_aside(&mut self, slot: usize) -> Option<(Datum, Option<String>)> {
        let empty = match &self.stack.values[slot] {
            Datum::Text(_) => Datum::Text(Arc::default()),
            Datum::Array(array) if is_flat(array) => Datum::Array(Array::from([])),
            _ => return None,
        };
        Some((std::mem::replace(&mut self.stack.values[slot], empty), self.take_tail(slot)))
    }

    pub(super) fn put_back(&mut self, slot: usize, (value, tail): (Datum, Option<String>)) {
        self.stack.values[slot] = value;
        self.stack.tails.extend(tail.map(|tail| (slot, tail)));
    }

    /// Appends to a string. NULL makes it NULL.
    pub(super) fn append_text(&mut self, variable: &Variable, added: Datum) -> SqlResult<()> {
        check_writable(variable)?;
        let Datum::Text(added) = added else { return self.set(variable, Datum::Null) };
        let slot = variable.slot;
        let head_bytes = heap_bytes(&self.stack.values[variable.slot]);
        let at = self.stack.tails.iter().position(|(own, _)| *own == slot);
        let bytes = head_bytes + at.map_or(0, |at| self.stack.tails[at].1.len()) + added.len();
        if bytes > MAX_VALUE_LEN {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "requested length too large",
            ));
        }
        self.held.pool().check_value(bytes)?;
        self.charge(slot, bytes)?;
        match at {
            Some(at) => self.stack.tails[at].1.push_str(&added),
            None => self.stack.tails.push((slot, added.to_string())),
        }
        Ok(())
    }

    /// Prepares the parameters that a plan reads. [`Self::hide`] must follow its run.
    #[inline]
    pub(super) fn show(&mut self, inputs: &[Input]) {
        for input in inputs {
            self.get(input.of);
            if input.slot != input.of {
                self.stack.values[input.slot] = self.stack.values[input.of].clone();
            }
        }
    }

    /// Drops the copies in aliases, which would keep an array from changing in place.
    #[inline]
    pub(super) fn hide(&mut self, inputs: &[Input]) {
        for input in inputs.iter().filter(|input| input.slot != input.of) {
            self.stack.values[input.slot] = Datum::Null;
        }
    }

    /// Evaluates a simple expression.
    #[inline]
    pub(super) fn evaluate(
        &mut self,
        (inputs, plan): (&[Input], &Plan),
        scalars: &Scalars<'_>,
    ) -> SqlResult<Datum> {
        self.show(inputs);
        let value = scalars.value(plan, &self.stack.values);
        self.hide(inputs);
        value
    }
}
