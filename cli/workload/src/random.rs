//! Random values for rows and parameters.

use std::ops::RangeInclusive;

use fastrand::Rng;

/// The exponent of YCSB's Zipf distribution.
const SKEW: f64 = 0.99;

/// Returns letters and digits.
pub(crate) fn text(rng: &mut Rng, length: RangeInclusive<usize>) -> String {
    (0..rng.usize(length)).map(|_| rng.alphanumeric()).collect()
}

/// Returns a rank below `count` by a continuous approximation of Zipf's distribution.
pub(crate) fn zipf(rng: &mut Rng, count: u64) -> u64 {
    let power = 1.0 - SKEW;
    let low = 0.5_f64.powf(power);
    let high = (count as f64 + 0.5).powf(power);
    ((low + rng.f64() * (high - low)).powf(power.recip()).round() as u64).clamp(1, count) - 1
}

#[test]
fn the_first_ranks_have_their_zipf_share() {
    let weight = |ranks: u32| (1..=ranks).map(|rank| f64::from(rank).powf(-SKEW)).sum::<f64>();
    let mut rng = Rng::with_seed(1);
    let hits = (0..20_000).filter(|_| zipf(&mut rng, 1_000) < 10).count();
    assert!((hits as f64 / 20_000.0 - weight(10) / weight(1_000)).abs() < 0.03, "{hits}");
}
