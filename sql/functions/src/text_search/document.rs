//! Functions that create and edit `tsvector` values.

use std::borrow::Cow;
use std::collections::BTreeSet;

use sql_catalog::function::{NoSession, SessionState};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::types::json::{Event, Reader, text_of};
use sql_values::types::tsvector::{
    Lexeme, MAX_POSITIONS, Position, TsVector, TsVectorBuilder, WEIGHT_LETTERS, weight_of,
};
use sql_values::types::{Datum, SqlType, TypeId};

use super::configuration::Configuration;
use crate::signature::*;
use crate::{EvalContext, Function, ParamType, SetRows};

/// An upper bound on the builder's memory for each byte of input.
const GROWTH: usize = 10;
const CHAR_ARRAY: ParamType = ParamType::Exact(TypeId::InternalChar.array());

/// Builds a document from consecutive texts.
struct Analyzer<'a> {
    configuration: Configuration,
    interrupt: &'a Interrupt,
    session: &'a dyn SessionState,
    builder: TsVectorBuilder,
    position: u32,
}

impl<'a> Analyzer<'a> {
    fn new(
        configuration: Configuration,
        interrupt: &'a Interrupt,
        session: &'a dyn SessionState,
    ) -> Self {
        let builder = TsVectorBuilder::default();
        Analyzer { configuration, interrupt, session, builder, position: 0 }
    }

    /// Adds a text. If it has lexemes, `gap` unused positions follow it.
    fn add(&mut self, text: &str, gap: u32) -> SqlResult<()> {
        let mut after = 0;
        let caller = (self.interrupt, self.session);
        let last = self.configuration.analyze(text, self.position, caller, &mut |word, at| {
            self.builder.add(word.as_bytes(), [Position::new(at, 0)]);
            after = gap;
        })?;
        self.position = last + after;
        self.interrupt.spend(1)
    }

    fn finish(self) -> SqlResult<Datum> {
        // PostgreSQL keeps one position fewer here than the type allows.
        self.builder.finish(MAX_POSITIONS - 1)
    }
}

/// Returns the `tsvector` of consecutive texts under a `regconfig`.
pub fn document_of(
    catalog: &dyn sql_catalog::CatalogView,
    configuration: &Datum,
    texts: &[&str],
    interrupt: &Interrupt,
) -> SqlResult<Datum> {
    let mut analyzer =
        Analyzer::new(Configuration::of(catalog, configuration)?, interrupt, &NoSession);
    texts.iter().try_for_each(|text| analyzer.add(text, 0))?;
    analyzer.finish()
}

pub(super) fn of_text(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (configuration, args) = Configuration::of_call(ctx, args)?;
    ctx.reserve(GROWTH * text(args, 0)?.len())?;
    let mut analyzer = Analyzer::new(configuration, ctx.interrupt, ctx.session);
    analyzer.add(text(args, 0)?, 0)?;
    analyzer.finish()
}

/// Returns the text of a `json` or `jsonb`.
pub(super) fn json_source<'a>(ctx: &EvalContext<'_>, value: &'a Datum) -> SqlResult<Cow<'a, str>> {
    match value {
        Datum::Packed(TypeId::Json, bytes) => Ok(text_of(bytes).into()),
        _ => ctx.output(SqlType::Jsonb, value).map(Cow::Owned),
    }
}

/// Reads which of strings, numbers, Booleans and keys a filter selects.
fn json_filter(filter: &str) -> SqlResult<[bool; 4]> {
    const NAMES: [&str; 4] = ["string", "numeric", "boolean", "key"];
    let invalid = |text: String| {
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
            .hint("Use \"string\", \"numeric\", \"boolean\", \"key\" or \"all\".")
    };
    let mut selected = [false; 4];
    let mut reader = Reader::decoding(filter);
    while let Some(event) = reader.next()? {
        match event {
            Event::Array | Event::End if reader.depth() <= 1 => {}
            Event::String(flag) if flag.eq_ignore_ascii_case("all") => selected = [true; 4],
            Event::String(flag) => {
                match NAMES.iter().position(|own| flag.eq_ignore_ascii_case(own)) {
                    Some(at) => selected[at] = true,
                    None => return Err(invalid(format!("wrong flag in flag array: \"{flag}\""))),
                }
            }
            _ => return Err(invalid("flag array element is not a string".to_owned())),
        }
    }
    Ok(selected)
}

fn of_json(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (configuration, args) = Configuration::of_call(ctx, args)?;
    let [strings, numbers, booleans, keys] = match args.get(1) {
        Some(filter) => json_filter(&json_source(ctx, filter)?)?,
        None => [true, false, false, false],
    };
    let source = json_source(ctx, &args[0])?;
    ctx.reserve(GROWTH * source.len())?;
    let mut analyzer = Analyzer::new(configuration, ctx.interrupt, ctx.session);
    let mut reader = Reader::decoding(&source);
    // The gap keeps a phrase from matching across two values.
    while let Some(event) = reader.next()? {
        match event {
            Event::String(text) if strings => analyzer.add(&text, 1)?,
            Event::Key(text) if keys => analyzer.add(&text, 1)?,
            Event::Number(text) if numbers => analyzer.add(text, 1)?,
            Event::Bool(value) if booleans => analyzer.add(&value.to_string(), 1)?,
            _ => {}
        }
    }
    analyzer.finish()
}

/// Returns the lexemes of an argument, and reserves the memory to rebuild it.
fn lexemes<'a>(ctx: &EvalContext<'_>, args: &'a [Datum], at: usize) -> SqlResult<Vec<Lexeme<'a>>> {
    ctx.reserve(2 * GROWTH * packed(args, at)?.len())?;
    Ok(TsVector::of(packed(args, at)?).lexemes().collect())
}

fn rebuild(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    add: &dyn Fn(&mut TsVectorBuilder, Lexeme<'_>),
) -> SqlResult<Datum> {
    let mut builder = TsVectorBuilder::default();
    lexemes(ctx, args, 0)?.into_iter().for_each(|lexeme| add(&mut builder, lexeme));
    builder.finish(MAX_POSITIONS)
}

/// Returns the words of a `text` or `text[]`.
fn words(value: &Datum) -> BTreeSet<&str> {
    match value {
        Datum::Array(words) => words.iter().filter_map(optional_text).collect(),
        word => optional_text(word).into_iter().collect(),
    }
}

fn weight(value: &Datum) -> SqlResult<u8> {
    let letter = optional_text(value).ok_or_else(|| {
        SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "weight array may not contain nulls")
    })?;
    letter.chars().next().and_then(weight_of).ok_or_else(|| {
        SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("unrecognized weight: \"{letter}\""),
        )
    })
}

fn set_weight(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let weight = weight(&args[1])?;
    let selected = args.get(2).map(words);
    rebuild(ctx, args, &|builder, lexeme| {
        let is_selected = selected.as_ref().is_none_or(|words| words.contains(lexeme.text()));
        let weighted =
            |old: Position| if is_selected { Position::new(old.number(), weight) } else { old };
        builder.add(lexeme.word, lexeme.positions().map(weighted));
    })
}

fn strip(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    rebuild(ctx, args, &|builder, lexeme| builder.add(lexeme.word, None))
}

fn delete(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let deleted = words(&args[1]);
    rebuild(ctx, args, &|builder, lexeme| {
        if !deleted.contains(lexeme.text()) {
            builder.add(lexeme.word, lexeme.positions());
        }
    })
}

fn filter(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let weights = array(args, 1)?.iter().map(weight).collect::<SqlResult<BTreeSet<_>>>()?;
    rebuild(ctx, args, &|builder, lexeme| {
        let mut kept = lexeme.positions().filter(|own| weights.contains(&own.weight())).peekable();
        if kept.peek().is_some() {
            builder.add(lexeme.word, kept);
        }
    })
}

fn concatenate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let left = lexemes(ctx, args, 0)?;
    let right = lexemes(ctx, args, 1)?;
    let last = left.iter().flat_map(|lexeme| lexeme.positions()).map(Position::number).max();
    let shifted = |old: Position| Position::new(old.number() + last.unwrap_or(0), old.weight());
    let mut builder = TsVectorBuilder::default();
    left.iter().for_each(|lexeme| builder.add(lexeme.word, lexeme.positions()));
    right.iter().for_each(|lexeme| builder.add(lexeme.word, lexeme.positions().map(shifted)));
    builder.finish(MAX_POSITIONS)
}

fn length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(TsVector::of(packed(args, 0)?).lexemes().len() as i32))
}

fn to_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Array(lexemes(ctx, args, 0)?.iter().map(|own| Datum::text(own.text())).collect()))
}

fn of_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let refused =
        |state, what| Err(SqlError::new(state, format!("lexeme array may not contain {what}")));
    let mut builder = TsVectorBuilder::default();
    for word in array(args, 0)?.iter().map(optional_text) {
        match word {
            None => return refused(SqlState::NULL_VALUE_NOT_ALLOWED, "nulls"),
            Some("") => return refused(SqlState::new("2200F"), "empty strings"),
            Some(word) => {
                ctx.reserve_piece(3 * word.len() + 2 * GROWTH)?;
                builder.add(word.as_bytes(), None);
            }
        }
    }
    builder.finish(MAX_POSITIONS)
}

fn unnest(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let letters = WEIGHT_LETTERS.map(|letter| Datum::text(letter.to_string()));
    let row = |lexeme: Lexeme<'_>| {
        let list = |item: &dyn Fn(Position) -> Datum| match lexeme.positions().len() {
            0 => Datum::Null,
            _ => Datum::Array(lexeme.positions().map(item).collect()),
        };
        let numbers = list(&|position: Position| Datum::Int2(position.number() as i16));
        let weights = list(&|position: Position| letters[usize::from(position.weight())].clone());
        vec![Datum::text(lexeme.text()), numbers, weights]
    };
    let rows: Vec<_> = lexemes(ctx, args, 0)?.into_iter().map(row).collect();
    Ok(Box::new(rows.into_iter().map(Ok)))
}

const UNNESTED: &[SqlType] = &[SqlType::Text, TypeId::Int2.array(), TypeId::Text.array()];

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3319, "ts_filter", &[TSVECTOR, CHAR_ARRAY], TSVECTOR, filter),
    scalar(3320, "setweight", &[TSVECTOR, INTERNAL_CHAR, TEXT_ARRAY], TSVECTOR, set_weight),
    scalar(3321, "ts_delete", &[TSVECTOR, TEXT], TSVECTOR, delete),
    set(3322, "unnest", &[TSVECTOR], RECORD, unnest, &["lexeme", "positions", "weights"]).columns(UNNESTED),
    scalar(3323, "ts_delete", &[TSVECTOR, TEXT_ARRAY], TSVECTOR, delete),
    scalar(3326, "tsvector_to_array", &[TSVECTOR], TEXT_ARRAY, to_array),
    scalar(3327, "array_to_tsvector", &[TEXT_ARRAY], TSVECTOR, of_array),
    scalar(3623, "strip", &[TSVECTOR], TSVECTOR, strip),
    scalar(3624, "setweight", &[TSVECTOR, INTERNAL_CHAR], TSVECTOR, set_weight),
    scalar(3625, "tsvector_concat", &[TSVECTOR, TSVECTOR], TSVECTOR, concatenate),
    scalar(3711, "length", &[TSVECTOR], INT4, length),
    scalar(3745, "to_tsvector", &[REGCONFIG, TEXT], TSVECTOR, of_text),
    scalar(3749, "to_tsvector", &[TEXT], TSVECTOR, of_text).stable(),
    scalar(3752, "tsvector_update_trigger", &[], TRIGGER, not_a_trigger).volatile(),
    scalar(3753, "tsvector_update_trigger_column", &[], TRIGGER, not_a_trigger).volatile(),
    scalar(4209, "to_tsvector", &[JSONB], TSVECTOR, of_json).stable(),
    scalar(4210, "to_tsvector", &[JSON], TSVECTOR, of_json).stable(),
    scalar(4211, "to_tsvector", &[REGCONFIG, JSONB], TSVECTOR, of_json),
    scalar(4212, "to_tsvector", &[REGCONFIG, JSON], TSVECTOR, of_json),
    scalar(4213, "jsonb_to_tsvector", &[JSONB, JSONB], TSVECTOR, of_json).stable(),
    scalar(4214, "jsonb_to_tsvector", &[REGCONFIG, JSONB, JSONB], TSVECTOR, of_json),
    scalar(4215, "json_to_tsvector", &[JSON, JSONB], TSVECTOR, of_json).stable(),
    scalar(4216, "json_to_tsvector", &[REGCONFIG, JSON, JSONB], TSVECTOR, of_json),
];

/// `sql-statement` runs the triggers, so this body is reached only by a direct call.
fn not_a_trigger(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Err(SqlError::new(SqlState::new("39P01"), "tsvector_update_trigger: must be called as trigger"))
}
