//! The sequential test: how strongly the counts say that updated devices are affected more often than the others.
//!
//! If an update multiplies the risk by `r`, an affected device is an updated one with the probability `r·u / (r·u + o)`, where `u`
//! and `o` are the sizes of the groups. The background rate cancels. The evidence is the likelihood ratio of harmful values of `r`
//! to the tolerated one, averaged over the harmful values. Without harm that is a supermartingale, so it ever reaches `1 / α` with
//! a probability of at most `α`, however often it is looked at (Ville's inequality; Ramdas, Grünwald, Vovk and Shafer:
//! Game-theoretic statistics and safe anytime-valid inference, 2023).

use super::Share;

/// The chance that the gate ever stops a harmless campaign, for all signals together.
const FALSE_ALARM: f64 = 0.01;
/// A risk up to this many times that of the others is no harm. Otherwise a large fleet would stop for any trifle.
pub(super) const TOLERATED: f64 = 1.5;
/// The risk ratios of the harm that the test looks for.
const HARMS: [f64; 6] = [2.5, 4.0, 10.0, 30.0, 100.0, 1000.0];

/// The logarithm of the evidence. `cohorts` has the updated devices and the others of each cohort, and no group is empty.
pub(super) fn weigh(cohorts: &[(Share, Share)]) -> f64 {
    let likelihood = |risk_ratio: f64| -> f64 {
        let of_cohort = |(updated, others): &(Share, Share)| {
            let weight = risk_ratio * f64::from(updated.devices) + f64::from(others.devices);
            f64::from(updated.affected) * risk_ratio.ln()
                - f64::from(updated.affected + others.affected) * weight.ln()
        };
        cohorts.iter().map(of_cohort).sum()
    };
    mean(&HARMS.map(likelihood)) - likelihood(TOLERATED)
}

/// The mean of numbers that are given as logarithms, as a logarithm. A mean of evidence is valid evidence.
pub(super) fn mean(logarithms: &[f64]) -> f64 {
    let largest = logarithms.iter().copied().fold(f64::MIN, f64::max);
    let sum: f64 = logarithms.iter().map(|it| (it - largest).exp()).sum();
    largest + (sum / f64::from(logarithms.len() as u32)).ln()
}

/// The evidence as a share of what stops a campaign with this many signals.
#[expect(clippy::cast_sign_loss, reason = "it is not negative")]
pub(super) fn percent(logarithm: f64, signals: usize) -> u32 {
    let enough = (f64::from(signals as u32) / FALSE_ALARM).ln();
    (100.0 * logarithm / enough).clamp(0.0, 100.0) as u32
}
