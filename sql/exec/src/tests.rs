//! Compares keys, flat accumulators and column decoding with their row-by-row definitions.

use arrow_array::Array;
use sql_catalog::function::{Body, EvalContext, NoSession, ParamType};
use sql_rows::row::{Encoded, encode_datum};
use sql_testing::TestCatalog;
use sql_values::interrupt::Interrupt;
use sql_values::memory::{DEFAULT_STATEMENT_BYTES, Pool};
use sql_values::types::{Datum, Form, SqlType, TextFormat, TextStyle};

use crate::accumulators::group_states;
use crate::batch::column::{self, ColumnBuilder};
use crate::batch::{Batch, next_batch};
use crate::changes::ChangeLog;
use crate::context::ExecContext;
use crate::key_encoder::KeyEncoder;
use crate::keys::compare;

/// Owns what an [`ExecContext`] borrows.
pub(crate) struct Session(TestCatalog, Interrupt, Pool, ChangeLog);

impl Default for Session {
    fn default() -> Self {
        let memory = Pool::new(DEFAULT_STATEMENT_BYTES);
        let changes = ChangeLog::new(&memory);
        Session(TestCatalog::new(), Interrupt::bounded(u32::MAX), memory, changes)
    }
}

impl Session {
    pub(crate) fn context(&self) -> ExecContext<'_> {
        let Session(catalog, interrupt, memory, changes) = self;
        let eval = EvalContext {
            statement_time: 0,
            transaction_time: 0,
            clock: &|| 0,
            random: &|| 4,
            time_zone: "UTC",
            style: TextStyle::DEFAULT,
            catalog,
            functions: sql_functions::registry(),
            session: &NoSession,
            backend_pid: 0,
            interrupt,
            memory,
        };
        ExecContext::without_session(eval, changes)
    }
}

/// Returns ordinary and extreme values of a type, and NULL.
pub(crate) fn samples(ty: SqlType) -> Vec<Datum> {
    let extra = match ty.form() {
        Form::Int2 | Form::Int4 | Form::Int8 => {
            "0|1|-1|2|7|32767|-32768|2147483647|-2147483648|9223372036854775807|-9223372036854775808"
        }
        Form::Float4 | Form::Float8 => "0|-0|1.5|-0.1|1e308|1e-308|NaN|Infinity|-Infinity",
        Form::Numeric => {
            "0|0.00|1|1.0|1.00|-1.5|0.001|-0.00001|10000|12345.6789|9223372036854775808.123|1e37|9e37|\
             -9e37|1e38|1e-38|1e-39|999999999999999999999999999999999999|NaN|Infinity|-Infinity"
        }
        Form::Text | Form::Padded | Form::Enum => {
            "|a|a |a\t|aba|Ab|%B|éaß|%|a%|%a|a%a|%b%a%|%%|a_a|a\\|year|MONTH|day"
        }
        Form::Date | Form::Timestamp => {
            "2000-01-01|1996-02-29 12:00|0001-01-01|0001-12-31 BC|5874897-12-31|infinity|-infinity"
        }
        Form::Interval => "1 mon|30 days|-1 hour",
        Form::Array => "{}|{1}|{1,NULL}|{1,2}|{{1,2}}|{{1},{2}}|[0:1]={1,2}|[2:3]={1,2}",
        Form::Range => "empty|(,)|(,2)|[1,2)|(1,2]|[1,)",
        _ => "",
    };
    let texts = extra.split('|').chain(ty.def().examples.iter().copied());
    let values = texts.filter_map(|text| Datum::parse_text(ty, text, &TextFormat::UTC).ok());
    values.chain([Datum::Null]).collect()
}

/// Returns a batch of one column.
pub(crate) fn batch_of(ty: SqlType, values: &[Datum]) -> Batch {
    let mut rows = values.iter().map(|value| vec![value.clone()]);
    next_batch(&[ty], &mut rows, &Pool::new(usize::MAX)).unwrap().unwrap()
}

fn types() -> impl Iterator<Item = SqlType> {
    let arrays = [SqlType::Int4, SqlType::Numeric(None)].into_iter().filter_map(SqlType::array);
    // The names of `reg` types need a catalog.
    SqlType::all().chain(arrays).filter(|ty| !ty.holds_names())
}

#[test]
fn keys_compare_like_their_values() {
    let session = Session::default();
    let ctx = session.context().eval;
    let options = arrow_schema::SortOptions { descending: false, nulls_first: false };
    let record = |value: &Datum| Datum::record(vec![value.clone(), Datum::Int4(1)]);
    for ty in types() {
        let plain = samples(ty);
        for (ty, values) in [(SqlType::Record, plain.iter().map(record).collect()), (ty, plain)] {
            let encoder = KeyEncoder::for_order(&[(ty, options)]).unwrap();
            let keys =
                |values: &[Datum]| encoder.encode(batch_of(ty, values).columns(), &ctx).unwrap();
            let all = keys(&values);
            for a in &values {
                // A single numeric is a Decimal128 if it fits, unlike the mixed column.
                let own = keys(std::slice::from_ref(a));
                for (b, key) in values.iter().zip(&all) {
                    assert_eq!(own.row(0).cmp(&key), compare(ty, a, b), "{ty:?}: {a:?}, {b:?}");
                }
            }
        }
    }
}

#[test]
fn stored_values_decode_into_columns() {
    for ty in types() {
        let values = samples(ty);
        for pair in values.windows(2) {
            let mut builder = ColumnBuilder::new(ty);
            for value in pair {
                builder.push_encoded(Encoded(&encode_datum(value).unwrap())).unwrap();
            }
            let built = builder.finish();
            let found = [0, 1].map(|row| column::read(&built, ty, row).unwrap());
            assert_eq!(format!("{found:?}"), format!("{pair:?}"));
        }
    }
    let ty = SqlType::Numeric(None);
    let prices = ["1.50", "0.00", "-1234567.89"]
        .map(|text| Datum::parse_text(ty, text, &TextFormat::UTC).unwrap());
    assert_eq!(*batch_of(ty, &prices).columns()[0].data_type(), column::decimal_type(2));
}

#[test]
fn flat_accumulators_match_the_row_accumulators() {
    let session = Session::default();
    let ctx = &session.context().eval;
    for function in sql_functions::registry().all_functions() {
        let ("sum" | "avg" | "min" | "max", Body::Aggregate(make), [ParamType::Exact(ty)]) =
            (&*function.name, &function.body, &*function.args)
        else {
            continue;
        };
        let values = samples(*ty);
        for (a, b) in values.iter().flat_map(|a| values.iter().map(move |b| (a, b))) {
            let terms = [a, b, a, b].map(Datum::clone);
            let mut single = make();
            let expected = terms.chunks(1).try_for_each(|args| single.add(ctx, args));
            let expected = expected.and_then(|()| single.finish(ctx));
            let mut states = group_states(function, Some(*ty)).unwrap();
            states.grow(2);
            let mut add =
                |part: &[Datum]| states.add(&batch_of(*ty, part), &vec![1; part.len()], ctx);
            let found = add(&terms[..1]).and_then(|()| add(&terms[1..]));
            let found = found.and_then(|()| states.finish(1, ctx));
            assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{function:?}: {a:?}, {b:?}");
            assert_eq!(states.finish(0, ctx).unwrap(), Datum::Null);
        }
    }
}
