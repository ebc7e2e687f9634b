//! Makes a failing test program smaller, by leaving out ever shorter runs of *steps* (commands, transactions or
//! scripts) as long as it still fails. A program is a list of rounds, in each of which every client sends one
//! pipeline.

use std::collections::BTreeSet;

use super::program::Round;
use super::step::Step;

pub(super) fn shrink(mut program: Vec<Round>, mut fails: impl FnMut(&[Round]) -> bool) -> Vec<Round> {
    let mut length = ids(&program).len();
    while length > 1 {
        length = length.min(ids(&program).len()).div_ceil(2);
        for omitted in ids(&program).rchunks(length) {
            let smaller = without(&program, omitted);
            if fails(&smaller) {
                program = smaller;
            }
        }
    }
    program
}

fn ids(program: &[Round]) -> Vec<u64> {
    program
        .iter()
        .flat_map(Round::steps)
        .map(|step| step.id)
        .collect()
}

/// The program without these steps, and without those that need one of them.
fn without(program: &[Round], omitted: &[u64]) -> Vec<Round> {
    let omitted = BTreeSet::from_iter(omitted);
    let stays =
        |step: &Step| !omitted.contains(&step.id) && step.needs.is_none_or(|id| !omitted.contains(&id));
    let mut program = program.to_vec();
    for round in &mut program {
        round.blocked.retain(stays);
        round.pipelines.iter_mut().for_each(|steps| steps.retain(stays));
    }
    program.retain(|round| round.steps().next().is_some());
    program
}
