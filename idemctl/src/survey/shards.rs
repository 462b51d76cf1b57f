//! ADDR can name nodes of several shards. Each shard has its own primary, so each gets its own survey.

use super::{Answer, Survey};

/// The survey of one shard, preferably a serving one. [`Survey::other_shards`] has the rest.
pub(super) fn by_shard(answers: Vec<Answer>) -> Survey {
    let shard = |answer: &Answer| answer.info.as_ref().ok()?.get("shard_id").map(String::from);
    let mut groups = Vec::<Vec<usize>>::new();
    let is_placed = |groups: &[Vec<usize>], index| groups.iter().flatten().any(|placed| *placed == index);
    for (index, first) in answers.iter().enumerate() {
        if shard(first).is_none() || is_placed(&groups, index) {
            continue;
        }
        // A voter belongs to its shard also while it is down, loading or empty.
        let is_voter = |address: &str| {
            let same = answers.iter().filter(|other| shard(other) == shard(first));
            same.flat_map(|other| &other.voters)
                .any(|voter| voter.address == address)
        };
        let belongs = |at: &usize| shard(&answers[*at]) == shard(first) || is_voter(&answers[*at].address);
        groups.push((0..answers.len()).filter(belongs).collect());
    }
    if groups.len() < 2 {
        return Survey::new(answers);
    }
    let unplaced = Vec::from_iter((0..answers.len()).filter(|index| !is_placed(&groups, *index)));
    groups[0].extend(unplaced);
    let survey = |group: &Vec<usize>| Survey::new(group.iter().map(|at| answers[*at].clone()).collect());
    let mut surveys = Vec::from_iter(groups.iter().map(survey));
    surveys.sort_by_key(|survey| {
        survey
            .primary()
            .is_none_or(|(_, info)| info.number("shard_slots") == 0)
    });
    let first = surveys.remove(0);
    Survey {
        other_shards: surveys,
        ..first
    }
}
