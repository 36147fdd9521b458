use super::*;

const LONG: Duration = Duration::from_secs(1000);

/// One word for each pod, by ordinal. An upper-case first letter is the new template.
///
/// | letter | the pod |
/// |---|---|
/// | `l`, `f` | is a ready leader, a ready follower |
/// | `b` | is behind: not ready, and the leader reaches it |
/// | `c` | is cut off, or has no leader: it runs, and is not ready |
/// | `e` | runs without data |
/// | `x` | keeps exiting |
/// | `p` | is pending |
/// | `t`, `-` | is terminating, does not exist |
///
/// After the letter, `!` means "since a second", and `0` that the pod has no claim.
fn set(words: &str) -> StatefulSetState {
    let words: Vec<_> = words.split(' ').collect();
    let kind = |word: &str| word.chars().next().unwrap().to_ascii_lowercase();
    let members = words.iter().enumerate().filter(|(_, word)| kind(word) != 'e');
    let voter = |(at, word): (usize, &&str)| Voter {
        name: at.to_string(),
        is_reachable: "lfbt".contains(kind(word)),
    };
    let voters: Vec<_> = members.map(voter).collect();
    let mut set =
        StatefulSetState { min_ready: Duration::from_secs(10), ..StatefulSetState::default() };
    for (at, word) in words.iter().enumerate() {
        let kind = kind(word);
        let name = at.to_string();
        let time = if word.contains('!') { Duration::from_secs(1) } else { LONG };
        let runs = "lfbcet".contains(kind);
        let is_ready = "lft".contains(kind);
        let report = Report {
            is_ready,
            is_empty: kind == 'e',
            leader_term: (kind == 'l').then_some(2),
            members: voters.len(),
            voters: voters.clone(),
            impaired: Vec::new(),
        };
        let pod = Pod {
            name: name.clone(),
            is_updated: word.starts_with(char::is_uppercase),
            has_claim: !word.contains('0'),
            has_started: kind != 'p',
            terminating_for: (kind == 't').then_some(time),
            running_for: runs.then_some(time),
            is_ready,
            readiness_unchanged_for: time,
            report: runs.then_some(report),
        };
        if kind == '-' { set.missing.push(name) } else { set.pods.push(pod) }
    }
    set
}

fn shown(set: &StatefulSetState) -> String {
    match next(set) {
        RolloutStep::Complete => "complete".to_owned(),
        RolloutStep::Replace { pod, .. } => format!("replace {pod}"),
        RolloutStep::Wait(wait) => format!("{wait:?}").replace("(\"", " ").replace("\")", ""),
    }
}

fn check(cases: &[(&str, &str)]) {
    for (words, expected) in cases {
        assert_eq!(shown(&set(words)), *expected, "{words}");
    }
}

#[test]
fn with_rolling_update_only_broken_pods_are_replaced() {
    for (words, expected) in [
        ("f l f", "Deletion 2"),
        ("l f F!", "Availability 2"),
        ("c l t!", "Termination 2"),
        ("c l t", "replace 0"),
        ("p l t!", "replace 0"),
        ("C l t", "Availability 0"),
        ("F l t", "EndOfPreStopHook 2"),
        ("l E E", "replace 0"),
        ("F L F", "complete"),
    ] {
        assert_eq!(
            shown(&StatefulSetState { is_rolling: true, ..set(words) }),
            expected,
            "{words}"
        );
    }
}

#[test]
fn followers_go_one_at_a_time_and_the_leader_last() {
    check(&[
        ("f f l", "replace 1"),
        ("f t! l", "Termination 1"),
        ("f - l", "Creation 1"),
        ("f B! l", "Availability 1"),
        ("f F! l", "Availability 1"),
        ("f F l", "replace 0"),
        ("F F l", "replace 2"),
        ("F L B", "Availability 2"),
        ("F L F!", "complete"),
    ]);
}

#[test]
fn a_voter_that_is_stalled_or_unlinked_does_not_count_although_it_is_ready() {
    let rows = [("F F l", "QuorumWithout 2"), ("F F l F F", "replace 2"), ("f f l", "replace 0")];
    for (words, expected) in rows {
        let mut set = set(words);
        set.pods[2].report.as_mut().unwrap().impaired = vec!["0".to_owned()];
        assert_eq!(shown(&set), expected, "{words}");
    }
}

#[test]
fn a_follower_relies_on_its_own_report_unless_the_leader_finds_it_impaired() {
    let rows: [(&str, &[&[&str]], &str); 5] = [
        ("l F f", &[&["1"], &[], &["1"]], "QuorumWithout 2"),
        // Pod 1 cannot connect to the leader.
        ("l F f", &[&[], &[], &["1"]], "QuorumWithout 2"),
        // The leader's disk hangs.
        ("l F f", &[&[], &["0"], &["0"]], "QuorumWithout 2"),
        // The broken link leads to the pod that is replaced.
        ("l F f", &[&["1"], &["2"], &[]], "replace 2"),
        // Pod 1 reaches only the leader.
        ("l f f f f", &[&["1"], &["3", "4"], &["1"], &["1"], &["1"]], "replace 1"),
    ];
    for (words, lists, expected) in rows {
        let mut set = set(words);
        for (pod, names) in set.pods.iter_mut().zip(lists) {
            pod.report.as_mut().unwrap().impaired = names.iter().map(|&it| it.into()).collect();
        }
        assert_eq!(shown(&set), expected, "{words} {lists:?}");
    }
}

#[test]
fn a_rollout_first_gives_the_members_time_to_notice_a_fault() {
    check(&[
        ("l! f! f!", "EndOfObservation 2"),
        ("l c! f", "replace 1"),
        ("l! p! f!", "replace 1"),
    ]);
}

#[test]
fn a_ready_voter_goes_only_while_the_quorum_can_spare_it() {
    check(&[
        ("c f l", "replace 0"),
        ("C f l", "Availability 0"),
        ("t f l", "QuorumWithout 1"),
        ("t f f f l", "replace 3"),
        ("t t f f l", "QuorumWithout 3"),
        ("t F F F L", "Termination 0"),
        ("C b l", "QuorumWithout 1"),
        ("f b l", "replace 1"),
        ("f l", "replace 0"),
        ("t l", "QuorumWithout 1"),
    ]);
}

#[test]
fn a_wrong_template_stops_at_the_first_pod() {
    check(&[
        ("l f P", "Availability 2"),
        ("l f X", "Availability 2"),
        ("l f C", "Availability 2"),
        // An election makes the others unready for a moment.
        ("c! c! C", "Recovery 1"),
        ("c c X", "Availability 2"),
        ("c x! X", "Availability 2"),
        ("l X X", "Availability 1"),
    ]);
}

#[test]
fn a_corrected_template_reaches_every_broken_pod() {
    check(&[
        ("p! p! p!", "replace 2"),
        ("p! p! t!", "replace 1"),
        ("p p c", "replace 1"),
        ("P! P! c", "Availability 0"),
        ("x! x! c", "replace 1"),
        ("x! C c", "replace 0"),
        ("P x c", "replace 1"),
        ("c c c", "replace 2"),
        ("c c t!", "LeaderReport 1"),
        ("c c -", "Creation 2"),
        ("c c C!", "Availability 2"),
        ("c c C", "replace 1"),
        ("e! e! e!", "replace 2"),
        // The rollback of a wrong template.
        ("L F x!", "replace 2"),
    ]);
}

#[test]
fn the_only_member_goes_when_the_others_cannot_join_it() {
    check(&[("l e e", "replace 2"), ("l E E!", "Availability 1"), ("l E E", "replace 0")]);
}

#[test]
fn the_only_copy_of_the_data_is_never_deleted() {
    check(&[
        ("x0 x0 c0", "CopyOfData 1"),
        ("l0 E0 E0", "CopyOfData 0"),
        ("f0 l0", "CopyOfData 0"),
        ("p0 p0 c0", "replace 1"),
        ("e0 e0 e0", "replace 2"),
        ("x0 f0 l0", "replace 0"),
        ("f0 f0 l0", "replace 1"),
    ]);
}

#[test]
fn a_ready_pod_that_does_not_answer_is_no_voter_to_rely_on() {
    let mut set = set("f f l");
    set.pods[0].report = None;
    assert_eq!(shown(&set), "QuorumWithout 1");
}

#[test]
fn readiness_decides_if_no_sidecar_answers() {
    for (words, expected) in
        [("l f f", "replace 2"), ("c l f", "replace 0"), ("t l f", "QuorumWithout 2")]
    {
        let mut set = set(words);
        set.pods.iter_mut().for_each(|pod| pod.report = None);
        assert!(shown(&set).starts_with("LeaderReport"), "{words}");
        set.leaderless_for = LONG;
        assert_eq!(shown(&set), expected, "{words}");
    }
}

#[test]
fn one_missed_report_of_the_leader_deletes_no_voter() {
    for (words, expected) in
        [("f f l", "LeaderReport 2"), ("C b l", "LeaderReport 1"), ("p f l", "replace 0")]
    {
        let mut set = set(words);
        set.pods[2].report = None;
        assert_eq!(shown(&set), expected, "{words}");
    }
}

/// Every combination of three pods, and of five without the variants of time.
#[test]
fn no_step_takes_a_quorum_that_works() {
    let kinds = ["f", "b", "c", "x", "p", "t", "-", "F", "B", "C", "X"].map(str::to_owned);
    let timed = kinds.iter().flat_map(|it| [it.clone(), format!("{it}!")]).collect::<Vec<_>>();
    for (count, kinds) in [(3, timed.as_slice()), (5, &kinds)] {
        let mut all = vec!["l".to_owned(), "L".to_owned()];
        for _ in 1..count {
            all =
                all.iter().flat_map(|it| kinds.iter().map(move |k| format!("{it} {k}"))).collect();
        }
        for words in all {
            let RolloutStep::Replace { pod, .. } = next(&set(&words)) else { continue };
            let votes = |word: &str| word.starts_with(['l', 'L', 'f', 'F', 'b', 'B']);
            let voting = words.split(' ').filter(|it| votes(it)).count();
            let replaced = words.split(' ').nth(pod.parse().unwrap()).unwrap();
            assert!(replaced.starts_with(char::is_lowercase), "{words}: {pod}");
            assert!(!votes(replaced) || 2 * (voting - 1) > count, "{words}: {pod}");
        }
    }
}
