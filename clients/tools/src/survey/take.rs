//! Collects the answers for a survey.

use std::collections::BTreeMap;

use idem_client::internal::Search;
use idem_client::redis::{self, RedisResult};

use super::{Answer, Failure, FailureKind, Info, Survey, Unreachable, Voter};
use crate::dialer::{CONNECT_TIMEOUT, Dialer};
use crate::identity::Identity;

/// Asks `addresses`, and then the voters, primaries and listed nodes that they name.
pub(crate) async fn take(
    dialer: &Dialer,
    identity: &Identity,
    addresses: Vec<String>,
) -> Result<Survey, Unreachable> {
    let mut search = Search::new(addresses.clone(), |address| ask(dialer, address));
    let mut answers = Vec::new();
    // The order of the addresses decides which id is the first.
    while let Some((address, reply)) = search.in_order().await {
        if !addresses.contains(&address)
            && reply
                .as_ref()
                .is_ok_and(|(info, _)| is_listed_by_mistake(&address, info, &answers))
        {
            continue;
        }
        let answer = to_answer(identity, address, reply);
        search.add(answer.voters.iter().map(|voter| voter.address.clone()));
        if let Ok(info) = &answer.info {
            search.add(info.upstream());
            search.add(info.listed_nodes().map(String::from));
        }
        answers.push(answer);
    }
    // A failover can finish during a timeout, so the other answers may describe a state that has ended.
    let has_waited = answers.iter().any(|answer| {
        answer
            .info
            .as_ref()
            .is_err_and(|failure| failure.kind == FailureKind::TimedOut)
    });
    if has_waited {
        refresh(dialer, identity, &mut answers).await;
    }
    if answers.iter().any(|answer| answer.info.is_ok()) {
        return Ok(by_shard(answers));
    }
    let failures = answers
        .into_iter()
        .filter_map(|answer| Some((answer.address, answer.info.err()?)));
    Err(Unreachable(failures.collect()))
}

/// Whether a forming node lists a server outside its cluster. A copied configuration must not lead a command there.
fn is_listed_by_mistake(address: &str, info: &Info, earlier: &[Answer]) -> bool {
    let mut earlier = earlier.iter().filter_map(|answer| answer.info.as_ref().ok());
    let lister = earlier.find(|other| other.listed_nodes().any(|listed| listed == address));
    // A loading node has no cluster-name yet, and takes no command.
    !info.is_loading() && lister.is_some_and(|lister| lister.own_cluster() != info.own_cluster())
}

/// Asks again the nodes that have answered.
async fn refresh(dialer: &Dialer, identity: &Identity, answers: &mut [Answer]) {
    let old = Vec::from_iter(answers.iter_mut().filter(|answer| answer.info.is_ok()));
    let addresses = Vec::from_iter(old.iter().map(|answer| answer.address.clone()));
    let mut search = Search::new(addresses, |address| ask(dialer, address));
    for answer in old {
        let (address, reply) = search.in_order().await.expect("each address has a reply");
        *answer = to_answer(identity, address, reply);
    }
}

fn to_answer(identity: &Identity, address: String, reply: RedisResult<(Info, Vec<Voter>)>) -> Answer {
    let reply = reply.and_then(|reply| identity.admit(reply.0.deployment_id).map(|()| reply));
    let (info, voters) = match reply {
        Ok((info, voters)) if info.is_idemd() => (Ok(info), voters),
        Ok(_) => {
            let failure = Failure {
                kind: FailureKind::Unverified,
                text: "the server is not idemd; check the address".to_owned(),
            };
            (Err(failure), Vec::new())
        }
        Err(error) => (Err(error.into()), Vec::new()),
    };
    Answer {
        address,
        info,
        voters,
    }
}

async fn ask(dialer: &Dialer, address: String) -> RedisResult<(Info, Vec<Voter>)> {
    let mut command = redis::cmd("INFO");
    command.arg(("default", "comparison"));
    let (mut connection, text): (_, String) = dialer.open(&address, CONNECT_TIMEOUT, &command).await?;
    let info = Info::parse(&text);
    if !info.is_cluster_node() || info.is_loading() {
        return Ok((info, Vec::new()));
    }
    let rows: Vec<BTreeMap<String, String>> = match redis::cmd("NODES").query_async(&mut connection).await {
        // The node has begun to load a copy since its INFO. It must not count as down.
        Err(error) if error.code() == Some("LOADING") => Vec::new(),
        rows => rows?,
    };
    Ok((info, rows.iter().map(Voter::parse).collect()))
}

/// ADDR can name nodes of several shards. Each shard has its own primary, so each gets its own survey.
///
/// Returns the survey of one shard, preferably a serving one. [`Survey::other_shards`] has the rest.
fn by_shard(answers: Vec<Answer>) -> Survey {
    let shard = |answer: &Answer| answer.info.as_ref().ok()?.shard_id;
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
            .is_none_or(|(_, info)| info.shard_slots < Some(1))
    });
    let first = surveys.remove(0);
    Survey {
        other_shards: surveys,
        ..first
    }
}
