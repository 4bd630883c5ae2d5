//! No false alarms: what means the same is the same, however it is written.

use std::ops::Range;

use super::random::{Random, rewrite, schema, types};
use super::{contract, findings};

/// The seeds of the random contracts in every run.
const SEEDS: Range<u64> = 0..50;

/// Those that `.ci/run all` adds.
const MORE_SEEDS: Range<u64> = SEEDS.end..400;

#[test]
fn a_contract_is_like_itself() {
    check_unchanged(SEEDS);
}

#[test]
fn a_contract_in_other_words_is_the_same() {
    check_rewritten(SEEDS);
}

#[test]
#[ignore = "slow: `.ci/run all` runs it"]
fn contracts_are_the_same_with_more_seeds() {
    check_unchanged(MORE_SEEDS);
    check_rewritten(MORE_SEEDS);
}

fn check_unchanged(seeds: Range<u64>) {
    for seed in seeds {
        let mut random = Random(seed);
        let types = types(&mut random);
        let contract = contract(&schema(&mut random, 4), &types);
        assert_eq!(findings(&contract, &contract), [], "seed {seed}: {contract:#?}");
    }
}

fn check_rewritten(seeds: Range<u64>) {
    let mut rewritten = 0;
    for seed in seeds.clone() {
        let mut random = Random(seed);
        let old_types = types(&mut random);
        let old_schema = schema(&mut random, 4);
        let (new_schema, new_types) = rewrite(&mut random, &old_schema, &old_types);
        rewritten += usize::from(old_schema != new_schema);
        let old = contract(&old_schema, &old_types);
        let new = contract(&new_schema, &new_types);
        let context = || format!("seed {seed}:\n{old_schema}\n{old_types}\n->\n{new_schema}\n{new_types}");
        assert_eq!(findings(&old, &new), [], "{}", context());
        assert_eq!(findings(&new, &old), [], "backwards, {}", context());
    }
    assert!(rewritten > seeds.count() / 2, "only {rewritten} were written otherwise");
}
