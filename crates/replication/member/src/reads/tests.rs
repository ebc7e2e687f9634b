use super::*;

fn state(context: ReadContext, index: u64) -> ReadState {
    ReadState {
        index: Index(index),
        context,
    }
}

fn ready(reads: &mut Reads<u32>, applied: u64) -> Vec<u32> {
    std::iter::from_fn(|| reads.take_ready(Index(applied)))
        .flatten()
        .collect()
}

#[test]
fn a_read_joins_no_round_that_began_before_it_came() {
    let (mut reads, mut rounds) = (Reads::default(), Rounds::new(7));
    reads.ask(1, Index(0));
    let first = reads.start_round(&mut rounds).unwrap();
    reads.ask(2, Index(0));
    reads.confirm(ReplicaId(1), state(first, 5));
    assert_eq!(ready(&mut reads, 5), [1]);
    let second = reads.start_round(&mut rounds).unwrap();
    assert_eq!(reads.start_round(&mut rounds), None, "no read is waiting");
    reads.confirm(ReplicaId(1), state(second, 5));
    assert_eq!(ready(&mut reads, 5), [2]);
    assert!(reads.is_empty());
}

#[test]
fn a_read_waits_for_its_index_and_for_what_it_is_to_see() {
    let (mut reads, mut rounds) = (Reads::default(), Rounds::new(7));
    reads.ask(1, Index(0));
    reads.ask(2, Index(9));
    reads.wait_for(Index(8), 3);
    let round = reads.start_round(&mut rounds).unwrap();
    assert_eq!(ready(&mut reads, 7), []);
    reads.confirm(ReplicaId(1), state(round, 6));
    assert_eq!(ready(&mut reads, 5), []);
    assert_eq!(ready(&mut reads, 8), [1, 3]);
    assert_eq!(ready(&mut reads, 9), [2]);
}

#[test]
fn an_answer_to_another_process_confirms_nothing() {
    let (mut reads, mut rounds) = (Reads::default(), Rounds::new(8));
    let old = Rounds::new(7).begin();
    reads.ask(1, Index(0));
    reads.start_round(&mut rounds).unwrap();
    reads.confirm(ReplicaId(1), state(old, 1));
    assert!(reads.awaits_round() && ready(&mut reads, 1).is_empty());
}

#[test]
fn a_round_that_is_lost_is_asked_again() {
    let (mut reads, mut rounds) = (Reads::default(), Rounds::new(7));
    reads.ask(1, Index(0));
    let lost = reads.start_round(&mut rounds).unwrap();
    reads.ask(2, Index(0));
    let other = reads.start_round(&mut rounds).unwrap();
    reads.ask_again(lost);
    let again = reads.start_round(&mut rounds).unwrap();
    reads.confirm(ReplicaId(1), state(lost, 3));
    assert!(ready(&mut reads, 3).is_empty());
    reads.confirm(ReplicaId(1), state(again, 4));
    reads.confirm(ReplicaId(1), state(other, 4));
    assert_eq!(ready(&mut reads, 4), [1, 2]);
}

#[test]
fn all_are_found_wherever_they_wait() {
    let everywhere = || {
        let (mut reads, mut rounds) = (Reads::default(), Rounds::new(7));
        reads.ask(1, Index(0));
        reads.start_round(&mut rounds);
        reads.wait_for(Index(4), 2);
        reads.ask(3, Index(0));
        reads
    };
    assert_eq!(everywhere().take_all(), [3, 1, 2]);
    for (late, others) in [(1, [3, 2]), (2, [3, 1]), (3, [1, 2])] {
        let mut reads = everywhere();
        assert_eq!(reads.take_late(|read| *read == late), [late]);
        assert_eq!(reads.take_all(), others);
    }
}
