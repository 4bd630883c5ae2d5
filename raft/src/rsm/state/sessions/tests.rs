//! Sessions against what their clients know, and their bounds.

use super::room::REPLY_BYTES_MAX;
use super::*;
use crate::test_volume::volume;

/// Equality compares the replicated state only. It ignores the names, which follow from the rest, and ranks that
/// are out of date.
impl PartialEq for Sessions {
    fn eq(&self, other: &Self) -> bool {
        let parts = |sessions: &Self| {
            let mut all = sessions.clone();
            sessions.by_id.keys().for_each(|id| all.rank(*id));
            (all.by_id, all.owners, all.protected, all.exposed, all.reply_bytes)
        };
        parts(self) == parts(other)
    }
}

fn ticket(session: u64, number: u64, answered_below: u64) -> Ticket {
    Ticket { session, number, answered_below }
}

fn by(owner: u64) -> NewSession {
    NewSession { owner, name: None }
}

/// Runs a command of a session, as a replica does.
fn run(sessions: &mut Sessions, ticket: &Ticket, index: Index, command: &str) -> SessionCheck {
    let checked = sessions.check(ticket, index, command, ReplyLimit::None);
    if checked == SessionCheck::Run {
        sessions.keep(ticket, command, command, ReplyLimit::None);
    }
    checked
}

fn copy(sessions: &Sessions) -> Sessions {
    serde_json::from_str(&serde_json::to_string(sessions).unwrap()).unwrap()
}

#[test]
fn a_command_is_run_once_and_its_reply_kept_until_the_client_has_it() {
    let mut sessions = Sessions::default();
    sessions.open(5, by(1));
    assert_eq!(sessions.check(&ticket(5, 1, 1), 6, "a", ReplyLimit::None), SessionCheck::Run);
    sessions.keep(&ticket(5, 1, 1), "a", "one", ReplyLimit::None);
    assert_eq!(sessions.check(&ticket(5, 1, 1), 7, "a", ReplyLimit::None), SessionCheck::Done("one".into()));
    assert_eq!(sessions.check(&ticket(5, 1, 1), 7, "b", ReplyLimit::None), SessionCheck::NumberTaken);
    assert_eq!(sessions.check(&ticket(5, 2, 2), 8, "c", ReplyLimit::None), SessionCheck::Run);
    // A copy that comes after the client said that it has the reply is not run again.
    assert_eq!(sessions.check(&ticket(5, 1, 1), 9, "a", ReplyLimit::None), SessionCheck::NoSession);
    assert_eq!(sessions.check(&ticket(4, 1, 1), 9, "a", ReplyLimit::None), SessionCheck::NoSession);
}

#[test]
fn what_is_kept_of_a_session_is_bounded() {
    let mut sessions = Sessions::default();
    sessions.open(1, by(1));
    for number in 1..=REPLIES_MAX as u64 {
        assert_eq!(run(&mut sessions, &ticket(1, number, 1), 2, ""), SessionCheck::Run);
    }
    let next = REPLIES_MAX as u64 + 1;
    assert_eq!(sessions.check(&ticket(1, next, 1), 3, "", ReplyLimit::None), SessionCheck::TooManyUnanswered);
    assert_eq!(sessions.check(&ticket(1, next, next), 4, "", ReplyLimit::None), SessionCheck::Run);
    assert_eq!(sessions.reply_bytes, 0);
}

/// However many clients there are, their replies take a bounded number of bytes, and the session that has most of
/// them pays.
#[test]
fn what_is_kept_of_all_sessions_is_bounded() {
    let mut sessions = Sessions::default();
    let long = "x".repeat(1 << 20);
    sessions.open(1, by(1));
    assert_eq!(run(&mut sessions, &ticket(1, 1, 1), 2, "small"), SessionCheck::Run);
    sessions.open(3, by(2));
    for number in 1..200 {
        let _ = run(&mut sessions, &ticket(3, number, 1), 3 + number, &long);
        assert!(sessions.reply_bytes < REPLY_BYTES_MAX + 2 * long.len());
    }
    assert_eq!(sessions.check(&ticket(3, 500, 1), 900, "more", ReplyLimit::None), SessionCheck::TooManyUnanswered);
    // Another client still gets space: the session that has most ends.
    sessions.open(1_000, by(3));
    assert_eq!(run(&mut sessions, &ticket(1_000, 1, 1), 1_001, &long), SessionCheck::Run);
    assert_eq!(sessions.check(&ticket(3, 1, 1), 1_002, &long, ReplyLimit::None), SessionCheck::NoSession);
    assert_eq!(sessions.check(&ticket(1, 1, 1), 1_003, "small", ReplyLimit::None), SessionCheck::Done("small".into()));
}

#[test]
fn of_too_many_sessions_the_one_unused_for_longest_ends() {
    let mut sessions = Sessions::default();
    let count = SESSIONS_MAX as u64;
    for index in 1..=count {
        sessions.open(index, by(1));
        let _ = run(&mut sessions, &ticket(index, 1, 1), count + index, "");
    }
    // The first one is used, so the second one is the oldest.
    assert_eq!(run(&mut sessions, &ticket(1, 2, 1), 3 * count, ""), SessionCheck::Run);
    sessions.open(3 * count + 1, by(2));
    assert_eq!(run(&mut sessions, &ticket(1, 3, 1), 3 * count + 2, ""), SessionCheck::Run);
    assert_eq!(sessions.check(&ticket(2, 1, 1), 3 * count + 3, "", ReplyLimit::None), SessionCheck::NoSession);
    assert_eq!(sessions.by_id.len(), SESSIONS_MAX);
    assert_eq!(copy(&sessions), sessions);
}

/// A client that opens many sessions does not evict those that others use, even if it changes its name each time or
/// uses the sessions that it opens.
#[test]
fn a_flood_of_sessions_does_not_end_those_of_others() {
    for (owners, uses) in [(1, false), (1, true), (7, true), (u64::MAX, false)] {
        let mut sessions = Sessions::default();
        for client in 0..50 {
            sessions.open(1 + client, by(1_000_000_000 + client));
            assert_eq!(run(&mut sessions, &ticket(1 + client, 1, 1), 100 + client, "put"), SessionCheck::Run);
        }
        for index in 1_000..41_000 {
            sessions.open(index, by(index % owners));
            if uses {
                let _ = run(&mut sessions, &ticket(index, 1, 1), 100_000 + index, "put");
            }
        }
        for client in 0..50 {
            let again = sessions.check(&ticket(1 + client, 1, 1), 200_000 + client, "put", ReplyLimit::None);
            assert_eq!(again, SessionCheck::Done("put".into()), "{owners} owners, {uses}");
        }
        assert!(sessions.by_id.len() <= SESSIONS_MAX);
    }
}

/// A replica that was restored from a snapshot ends the same sessions as one that has seen every use of them.
#[test]
fn replicas_end_the_same_sessions() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut one = Sessions::default();
    let count = SESSIONS_MAX as u64;
    let mut index = 0;
    for _ in 0..count {
        index += 1;
        one.open(index, by(random.u64(..600)));
    }
    let mut two = Sessions::default();
    for round in 0..3 {
        for _ in 0..count {
            index += 1;
            let ticket = ticket(random.u64(1..index), index, index);
            let checkeds = [run(&mut one, &ticket, index, ""), run(&mut two, &ticket, index, "")];
            assert!(round == 0 || checkeds[0] == checkeds[1]);
        }
        copy(&one).install_into(&mut two);
        for _ in 0..1_000 {
            index += 1;
            let opening = by(random.u64(..600));
            assert_eq!(one.open(index, opening), two.open(index, opening));
        }
        assert!(one.by_id.keys().eq(two.by_id.keys()), "round {round}");
        assert_eq!(one, two, "round {round}");
    }
}

/// A live session is found by its random name, or by its index if it predates names.
#[test]
fn a_session_has_a_name() {
    let mut sessions = Sessions::default();
    let names = sessions.names();
    assert_eq!(sessions.open(7, NewSession { owner: 1, name: Some(u64::MAX - 3) }), u64::MAX - 3);
    assert_eq!(sessions.open(8, by(1)), 8);
    assert_eq!((names.find(u64::MAX - 3), names.find(7), names.find(8)), (Some(7), None, Some(8)));
    let mut restored = Sessions::default();
    let shared = restored.names();
    restored.open(1, by(3));
    copy(&sessions).install_into(&mut restored);
    assert_eq!((shared.find(u64::MAX - 3), shared.find(8), shared.find(1)), (Some(7), Some(8), None));
    sessions.end(7);
    assert_eq!(names.find(u64::MAX - 3), None);
}

/// A snapshot from a version that had neither names nor owners.
#[test]
fn sessions_of_before_are_read() {
    let text = r#"[[3,{"last_used":9,"answered_below":2,"replies":{"2":"\"ok\""}}]]"#;
    let mut sessions: Sessions = serde_json::from_str(text).unwrap();
    assert_eq!(sessions.names().find(3), Some(3));
    assert_eq!(sessions.check(&ticket(3, 2, 1), 10, "any", ReplyLimit::None), SessionCheck::Done("\"ok\"".into()));
    assert_eq!(sessions.check(&ticket(3, 3, 1), 11, "any", ReplyLimit::None), SessionCheck::Run);
}

/// Random work on two replicas, one of which is restored from a snapshot now and then, against what each client
/// knows: a command runs once, an acknowledged one was run, and both replicas say the same.
#[test]
fn random_clients_agree_with_a_model() {
    for seed in 0..volume(4, 20) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut one = Sessions::default();
        let mut two = Sessions::default();
        // The commands that ran, by session and number.
        let mut ran: BTreeMap<(u64, u64), String> = BTreeMap::new();
        let mut opened: Vec<u64> = Vec::new();
        for index in 1..3_000 {
            if opened.is_empty() || rng.u8(..8) == 0 {
                let opening = by(rng.u64(..4));
                assert_eq!(one.open(index, opening), two.open(index, opening));
                opened.push(index);
                continue;
            }
            let session = if rng.u8(..20) == 0 { rng.u64(..) } else { opened[rng.usize(..opened.len())] };
            let number = rng.u64(1..20);
            let ticket = ticket(session, number, rng.u64(1..=number));
            let command = format!("{}", rng.u8(..3));
            let checked = run(&mut one, &ticket, index, &command);
            assert_eq!(run(&mut two, &ticket, index, &command), checked, "seed {seed}");
            match checked {
                SessionCheck::Run => {
                    assert_eq!(ran.insert((session, number), command), None, "seed {seed}: ran twice");
                }
                SessionCheck::Done(reply) => assert_eq!(ran.get(&(session, number)), Some(&reply)),
                SessionCheck::NumberTaken => assert_ne!(ran[&(session, number)], command),
                SessionCheck::NoSession | SessionCheck::TooManyUnanswered => {}
            }
            if rng.u8(..200) == 0 {
                copy(&one).install_into(&mut two);
            }
            if index % 100 == 0 {
                assert_eq!(one, two, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_busy_session_waits_at_its_share_and_idle_ones_make_room() {
    let mut sessions = Sessions::default();
    let reply = "r".repeat(3_000);
    for id in 1..=6 {
        sessions.open(id, by(id));
    }
    let run = |sessions: &mut Sessions, ticket: Ticket, index| {
        let checked = sessions.check(&ticket, index, "", ReplyLimit::ByLength(4_000));
        if checked == SessionCheck::Run {
            sessions.keep(&ticket, "", &reply, ReplyLimit::None);
        }
        checked
    };
    for (index, (session, number, answered_below, expected)) in (10..).zip([
        (1, 2, 1, SessionCheck::Run),
        (1, 3, 1, SessionCheck::TooManyUnanswered),
        (1, 1, 1, SessionCheck::Run),
        (1, 4, 3, SessionCheck::Run),
        // Four sessions are far beyond their shares, and end none of each other.
        (2, 1, 1, SessionCheck::Run),
        (3, 1, 1, SessionCheck::Run),
        (4, 1, 1, SessionCheck::Run),
        (1, 3, 3, SessionCheck::Run),
        (5, 1, 1, SessionCheck::Run),
        (6, 1, 1, SessionCheck::Run),
        (2, 1, 1, SessionCheck::NoSession),
        (1, 4, 3, SessionCheck::Done(reply.clone())),
    ]) {
        assert_eq!(run(&mut sessions, ticket(session, number, answered_below), index), expected, "entry {index}");
    }
}

/// Two releases whose replies differ in length get the same commands, far beyond their limit.
#[test]
fn the_lengths_of_replies_decide_nothing_and_stay_bounded() {
    const LIMIT: usize = 20_000;
    const LONG_BYTES: usize = 3_000;
    let limit = ReplyLimit::ByCount(LIMIT);
    let mut random = fastrand::Rng::with_seed(1);
    let mut short = Sessions::default();
    let mut long = Sessions::default();
    let mut next_numbers = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for index in 1..5_000 {
        if index % 100 == 1 {
            short.open(index, by(index));
            long.open(index, by(index));
            next_numbers.insert(index, 1_u64);
            continue;
        }
        let newest = next_numbers.len().min(6);
        let (&session, next_number) = next_numbers.iter_mut().rev().nth(random.usize(..newest)).unwrap();
        // One command in four is a copy, and a client seldom acknowledges its replies.
        let number = if random.u8(..4) == 0 { random.u64(1..=*next_number) } else { *next_number };
        let answered_below = if random.u8(..60) == 0 { number } else { 1 };
        *next_number = (*next_number).max(number + 1);
        let ticket = ticket(session, number, answered_below);

        let outcomes = [(&mut short, 1), (&mut long, LONG_BYTES)].map(|(sessions, reply_bytes)| {
            let checked = sessions.check(&ticket, index, "", limit);
            if checked == SessionCheck::Run {
                sessions.keep(&ticket, "", &"r".repeat(reply_bytes), limit);
            }
            match checked {
                SessionCheck::Done(reply) if reply == REPLY_DROPPED => {
                    seen.insert("dropped".to_owned());
                    "done".to_owned()
                }
                SessionCheck::Done(_) => "done".to_owned(),
                other => format!("{other:?}"),
            }
        });
        assert_eq!(outcomes[0], outcomes[1], "entry {index}");
        seen.extend(outcomes);
        assert!(long.reply_bytes <= 4 * LIMIT, "{} bytes at entry {index}", long.reply_bytes);
    }
    assert_eq!(Vec::from_iter(seen), ["NoSession", "Run", "TooManyUnanswered", "done", "dropped"]);
}

#[test]
fn a_leader_admits_a_session_below_its_share_and_its_oldest_command() {
    let mut sessions = Sessions::default();
    sessions.open(1, by(1));
    for number in [1, 3] {
        sessions.keep(&ticket(1, number, 1), "", &"r".repeat(600), ReplyLimit::ByCount(4_000));
    }
    assert!(sessions.is_room_short(4_000));
    for (number, answered_below, expected) in [(4, 1, false), (2, 1, false), (2, 2, true), (4, 2, true)] {
        assert_eq!(sessions.admits(&ticket(1, number, answered_below), 4_000), expected, "{number}, {answered_below}");
    }
}
