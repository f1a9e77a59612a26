//! Calls every function in the registry with seeded combinations of awkward arguments, under a
//! small memory limit and a timeout.
//!
//! The timeout counts work units, so it ends every loop that reports its work. What a function does
//! not report shows in two counts for the test's thread: the allocator's peak and the kernel's ticks.
//! Neither depends on the machine's load, or on the memory that other tests have freed.
//!
//! `STRESS_SEED`, `STRESS_ROUNDS`, `STRESS_BYTES` and `STRESS_ONLY` (part of a name) vary the run.

use std::panic::{AssertUnwindSafe, catch_unwind};

use sql_catalog::function::{Body, Function, ParamType};
use sql_functions::registry;
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, heap_bytes};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::awkward::Awkward;
use super::bounds::call;
use super::golden::context;

const MEMORY_BYTES: usize = 8 << 20;
/// The timeout, in work units.
const WORK: u32 = 2_000;
/// Growing buffers and copies hold more than a function charges.
const MAX_HELD_BYTES: u64 = 8 * MEMORY_BYTES as u64;
/// In hundredths of a second. One pass over the arguments takes less than a tenth of this.
const MAX_TICKS: u64 = 100;

/// Returns the ticks that this thread has run.
#[expect(clippy::disallowed_methods, reason = "measures the real thread")]
fn thread_ticks() -> u64 {
    let stat = String::from_utf8(std::fs::read("/proc/thread-self/stat").unwrap()).unwrap();
    let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    let count = |at: usize| fields[at].parse::<u64>().unwrap();
    count(11) + count(12)
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) as usize % bound
    }
}

fn arguments(function: &Function, values: &mut Awkward, random: &mut Random) -> Vec<Datum> {
    use ParamType as P;
    let elements =
        [SqlType::Int4, SqlType::Numeric(None), SqlType::Text, SqlType::Jsonb, SqlType::Record];
    let has_range = function.args.iter().any(|param| {
        matches!(
            param,
            P::AnyRange | P::AnyMultirange | P::AnyCompatibleRange | P::AnyCompatibleMultirange
        )
    });
    let element = elements[random.below(if has_range { 2 } else { elements.len() })];
    let repeated = function.args.last().filter(|_| function.variadic);
    let params = function.args.iter().chain(repeated.into_iter().cycle().take(random.below(6)));
    let value = |param: &ParamType| {
        let ty = match param {
            P::Exact(ty) => *ty,
            P::AnyArray | P::AnyCompatibleArray => element.array().unwrap(),
            P::AnyRange | P::AnyCompatibleRange => element.range().unwrap(),
            P::AnyMultirange | P::AnyCompatibleMultirange => element.multirange().unwrap(),
            _ => element,
        };
        let all = values.of(ty);
        let is_null = !function.strict && random.below(8) == 0;
        if is_null { Datum::Null } else { all[random.below(all.len())].clone() }
    };
    params.map(value).collect()
}

/// Returns what is wrong with a call, if anything.
fn check(function: &Function, args: &[Datum]) -> Option<String> {
    let (pool, interrupt) = (Pool::new(MEMORY_BYTES), Interrupt::bounded(WORK));
    let (before, mut made) = (thread_ticks(), None);
    let allocations = allocation_counter::measure(|| {
        let context = context(&interrupt, &pool);
        made = catch_unwind(AssertUnwindSafe(|| call(function, &context, args))).ok();
    });
    let (held, ticks) = (allocations.bytes_max, thread_ticks() - before);
    let Some(made) = made else { return Some("panicked".to_owned()) };
    // The evaluator charges numerics and the rows of a set. A result may share its arguments.
    let is_charged_here = |value: &&Datum| {
        !matches!(value, Datum::Numeric(_)) && !matches!(function.body, Body::Set(..))
    };
    let made: usize = made.iter().flatten().filter(is_charged_here).map(heap_bytes).sum();
    let allowed = pool.scratch() + args.iter().map(heap_bytes).sum::<usize>() + (4 << 10);
    match () {
        () if held > MAX_HELD_BYTES => Some(format!("held {} MiB", held >> 20)),
        () if ticks > MAX_TICKS => Some(format!("ran for {ticks} ticks")),
        () if made > 2 * allowed => {
            Some(format!("made {made} bytes and charged {}", pool.scratch()))
        }
        () => None,
    }
}

fn excerpt(value: &Datum) -> String {
    let text: String = match value {
        Datum::Packed(..)
            if heap_bytes(value) < 1 << 20
                && value.shown_bytes(sql_values::types::TextStyle::DEFAULT) < 1 << 24 =>
        {
            value.to_text(value.natural_type(), &sql_values::types::TextFormat::UTC)
        }
        value => format!("{value:?}"),
    };
    format!("{} ({} bytes)", text.chars().take(70).collect::<String>(), heap_bytes(value))
}

#[test]
fn no_function_exceeds_its_memory_or_outlasts_its_timeout() {
    let (seed, rounds) = (setting("STRESS_SEED", 1), setting("STRESS_ROUNDS", 2));
    let only = std::env::var("STRESS_ONLY").unwrap_or_default();
    let mut values = Awkward::new(setting("STRESS_BYTES", 32 << 10));
    let mut faults = Vec::new();
    for function in registry().all_functions().into_iter().filter(|it| it.name.contains(&only)) {
        // Each function has its own sequence, so adding one does not change the others' calls.
        let mut random = Random((seed as u64) << 32 | u64::from(function.oid));
        let fault = (0..rounds * function.args.len().max(1)).find_map(|_| {
            let args = grow_stack(|| arguments(function, &mut values, &mut random));
            let fault = grow_stack(|| check(function, &args))?;
            let args: Vec<String> = args.iter().map(excerpt).collect();
            Some(format!("{} ({}) {fault}: {}", function.name, function.oid, args.join(", ")))
        });
        // A later call may never end.
        faults.extend(fault.inspect(|fault| eprintln!("{fault}")));
    }
    assert!(faults.is_empty(), "seed {seed}: {} functions failed", faults.len());
}

#[test]
fn the_check_detects_unreported_memory_and_work() {
    fn fault(body: sql_catalog::function::ScalarFn) -> String {
        let version = Function::clone(&registry().functions("version")[0]);
        check(&Function { body: Body::Scalar(body), ..version }, &[]).unwrap_or_default()
    }
    assert!(fault(|_, _| Ok(Datum::text("a".repeat(1 << 20)))).starts_with("made"));
    let spins = fault(|_, _| {
        let begun = thread_ticks();
        while thread_ticks() <= begun + MAX_TICKS {}
        Ok(Datum::Null)
    });
    assert!(spins.starts_with("ran"));
    fn blocks() -> Vec<Vec<u8>> {
        std::hint::black_box((0..2_000).map(|_| vec![1_u8; 64 << 10]).collect())
    }
    // The allocator cannot return the blocks below one that is in use, so the function reuses them
    // without a page fault. Tests that ran earlier can leave the heap in the same state.
    let _in_use: Vec<_> = blocks().into_iter().rev().step_by(100).collect();
    let allocates = fault(|_, _| {
        drop(blocks());
        Ok(Datum::Null)
    });
    assert!(allocates.starts_with("held"), "{allocates}");
}
