use metastore_domain::KeyRange;
use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_domain::command::{
    Access, Compare, DeleteRange, Follow, KeyChange, Operand, Operation, PasswordHash, Permission,
    Put, Range, Relation, Sort, SortTarget, SourcePut, SourceRevision, SourceUser, SourceUsers,
    TXN_DEPTH_MAX, TokenChange, Txn,
};
use metastore_domain::role::{self, AuthVersion, Comparison, Stop};
use proptest::prelude::*;

use super::*;

fn bytes() -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(any::<u8>(), 0..12).prop_map(Bytes::from)
}

fn range_of_keys() -> impl Strategy<Value = KeyRange> {
    (bytes(), bytes()).prop_map(|(key, end)| KeyRange::from_wire(key, end))
}

fn put() -> impl Strategy<Value = Put> {
    (bytes(), bytes(), any::<i64>(), any::<[bool; 3]>()).prop_map(|(key, value, lease, flags)| {
        let [prev_kv, ignore_value, ignore_lease] = flags;
        Put { key, value, lease, prev_kv, ignore_value, ignore_lease }
    })
}

fn delete() -> impl Strategy<Value = DeleteRange> {
    (range_of_keys(), any::<bool>()).prop_map(|(range, prev_kv)| DeleteRange { range, prev_kv })
}

fn range() -> impl Strategy<Value = Range> {
    let targets = prop_oneof![
        Just(SortTarget::Key),
        Just(SortTarget::Version),
        Just(SortTarget::Create),
        Just(SortTarget::Modified),
        Just(SortTarget::Value),
    ];
    let sort = proptest::option::of((targets, any::<bool>()));
    (range_of_keys(), any::<[i64; 6]>(), any::<[bool; 2]>(), sort).prop_map(
        |(range, numbers, flags, sort)| {
            let [limit, revision, min_modified, max_modified, min_create, max_create] = numbers;
            let [keys_only, count_only] = flags;
            let sort = sort.map(|(target, descending)| Sort { target, descending });
            Range {
                range,
                limit,
                revision,
                sort,
                keys_only,
                count_only,
                min_modified,
                max_modified,
                min_create,
                max_create,
            }
        },
    )
}

fn compare() -> impl Strategy<Value = Compare> {
    let relation = prop_oneof![
        Just(Relation::Equal),
        Just(Relation::Greater),
        Just(Relation::Less),
        Just(Relation::NotEqual),
        Just(Relation::Any),
    ];
    let operand = prop_oneof![
        any::<i64>().prop_map(Operand::Version),
        any::<i64>().prop_map(Operand::Create),
        any::<i64>().prop_map(Operand::Modified),
        bytes().prop_map(Operand::Value),
        any::<i64>().prop_map(Operand::Lease),
        Just(Operand::Unknown),
    ];
    (range_of_keys(), relation, operand).prop_map(|(range, relation, operand)| Compare {
        range,
        relation,
        operand,
    })
}

fn operation() -> impl Strategy<Value = Operation> {
    let leaf = prop_oneof![
        range().prop_map(Operation::Range),
        put().prop_map(Operation::Put),
        delete().prop_map(Operation::DeleteRange),
    ];
    leaf.prop_recursive(4, 12, 3, |inner| txn_of(inner).prop_map(Operation::Txn))
}

fn txn_of(inner: impl Strategy<Value = Operation> + Clone) -> impl Strategy<Value = Txn> {
    let branch = || proptest::collection::vec(inner.clone(), 0..3);
    (proptest::collection::vec(compare(), 0..3), branch(), branch())
        .prop_map(|(compare, success, failure)| Txn { compare, success, failure })
}

fn auth_command() -> impl Strategy<Value = Command> {
    use wire::envelope::Command as Wire;
    let change = (1u32..14, any::<[String; 2]>(), [bytes(), bytes(), bytes()], 0..3).prop_map(
        |(kind, [user, role], [password, key, range_end], access)| {
            let password = (kind != 5 || access > 0).then_some(password);
            Wire::ChangeAuth(wire::ChangeAuth {
                kind,
                user,
                role,
                password,
                access,
                key,
                range_end,
            })
        },
    );
    let tokens = prop_oneof![
        (any::<[u8; 32]>(), ".+", 1..u64::MAX)
            .prop_map(|(hash, user, issued_at)| TokenChange::Issue { hash, user, issued_at }),
        any::<Vec<[u8; 32]>>().prop_map(TokenChange::Renew),
        any::<[i64; 2]>()
            .prop_map(|[elapsed_ms, keep_ms]| TokenChange::Tick { elapsed_ms, keep_ms }),
    ];
    prop_oneof![
        change.prop_map(|change| commands::from_wire(change).unwrap()),
        tokens.prop_map(Command::Tokens),
    ]
}

fn key_change() -> impl Strategy<Value = KeyChange> {
    let put = (bytes(), proptest::option::of(bytes()), any::<[i64; 3]>());
    prop_oneof![
        put.prop_map(|(key, value, [lease, create, version])| {
            KeyChange::Put(SourcePut { key, value, lease, create, version })
        }),
        bytes().prop_map(|key| KeyChange::Delete { key }),
        (bytes(), bytes()).prop_map(|(first, last)| KeyChange::DeleteRange { first, last }),
        any::<(i64, i64)>().prop_map(|(lease, count)| KeyChange::DeleteLeased { lease, count }),
    ]
}

fn take_over() -> impl Strategy<Value = role::Change> {
    use role::{Cause, Change, SourceKind};
    prop_oneof![
        Just(Change::Begin(SourceKind::Etcd)),
        Just(Change::Begin(SourceKind::Metastore)),
        (1..=8_u32).prop_map(|number| Change::Undo(Cause::from_number(number).unwrap())),
        any::<i64>().prop_map(|revision| Change::Serve { revision }),
        (prop::collection::vec(any::<(i64, i64)>(), 0..3), any::<bool>())
            .prop_map(|(leases, may_renew)| Change::Finish { leases, may_renew }),
    ]
}

fn source_users() -> impl Strategy<Value = SourceUsers> {
    use proptest::{collection::vec, option};
    let user = (option::of(bytes().prop_map(PasswordHash)), vec(".+", 0..3))
        .prop_map(|(password, roles)| SourceUser { password, roles });
    let permission = (0..3, ".+", bytes()).prop_map(|(access, key, end)| Permission {
        access: Access::from_wire(access).unwrap(),
        range: KeyRange::from_wire(Bytes::from(key), end),
    });
    let users = vec((".+", option::of(user)), 0..3);
    let roles = vec((".+", option::of(vec(permission, 0..3))), 0..3);
    (any::<(u64, bool, u64)>(), users, roles).prop_map(|(numbers, users, roles)| {
        let (after_changes, is_enabled, revision) = numbers;
        SourceUsers { after_changes, is_enabled, revision, users, roles }
    })
}

fn follow() -> impl Strategy<Value = Follow> {
    let changes = proptest::collection::vec(key_change(), 0..4);
    let reason = prop_oneof![Just(Stop::Compacted), Just(Stop::Diverged)];
    prop_oneof![
        (any::<i64>(), changes, any::<Vec<(i64, i64)>>()).prop_map(|(number, changes, leases)| {
            Follow::Revision(SourceRevision { number, changes, leases })
        }),
        any::<i64>().prop_map(|revision| Follow::Compact { revision }),
        any::<(Vec<(i64, i64)>, Vec<i64>)>()
            .prop_map(|(granted, ended)| Follow::Leases { granted, ended }),
        source_users().prop_map(|users| Follow::Users(Box::new(users))),
        (1..i64::MAX, any::<bool>())
            .prop_map(|(revision, is_equal)| Follow::Compared(Comparison { revision, is_equal })),
        (any::<i64>(), reason).prop_map(|(revision, reason)| Follow::Stop { revision, reason }),
        (any::<u64>(), take_over())
            .prop_map(|(attempt, change)| Follow::TakeOver { attempt, change }),
        any::<(u64, u64, u64, i64, (bool, u64))>().prop_map(
            |(cluster_id, hand_overs, source_hand_overs, revision, (is_enabled, auth_revision))| {
                let auth_version = AuthVersion { is_enabled, revision: auth_revision };
                let successor = role::Successor { cluster_id, hand_overs };
                Follow::HandOver(role::Claim {
                    successor,
                    source_hand_overs,
                    revision,
                    auth_version,
                })
            }
        ),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        follow().prop_map(Command::Follow),
        put().prop_map(Command::Put),
        delete().prop_map(Command::DeleteRange),
        txn_of(operation().boxed()).prop_map(Command::Txn),
        any::<i64>().prop_map(|revision| Command::Compact { revision }),
        any::<(i64, i64)>().prop_map(|(id, ttl)| Command::LeaseGrant { id, ttl }),
        any::<(i64, i64)>().prop_map(|(id, limit)| Command::LeaseRevoke { id, limit }),
        any::<Vec<(i64, i64)>>().prop_map(Command::LeaseCheckpoint),
        any::<u64>().prop_map(|member| Command::RaiseAlarm {
            member,
            kind: AlarmKind::NoSpace,
            cause: AlarmCause::Disk,
        }),
        any::<u64>().prop_map(|member| Command::ClearAlarm {
            member,
            kind: AlarmKind::Corrupt,
            cause: AlarmCause::Operator,
        }),
        (1u32..6, any::<u64>(), any::<[bool; 2]>()).prop_map(|(kind, id, [learns, joins])| {
            let change = wire::ChangeMember {
                kind,
                id,
                is_learner: learns && kind == 1,
                is_joining: joins && kind == 1,
                ..wire::ChangeMember::default()
            };
            commands::from_wire(wire::envelope::Command::ChangeMember(change)).unwrap()
        }),
        auth_command(),
        any::<(u64, String)>().prop_map(|(id, name)| Command::PublishMember {
            id,
            client_urls: vec![name.clone()],
            name,
        }),
    ]
}

proptest! {
    #[test]
    fn a_proposal_survives_the_round_trip(
        command in command(), member: u64, boot: u64, counter: u64, proposed_at: i64,
        trace: Option<[u8; 25]>, client: Option<(String, u64)>,
    ) {
        let caller = client.map_or(Caller::Member, |(user, at)| Caller::client(&user, at));
        let trace = trace.map(TraceContext);
        let id = ProposalId { member, boot, counter };
        let proposal = Proposal { id, proposed_at, trace, caller, command };
        prop_assert_eq!(decode(encode(&proposal).into()).unwrap(), proposal.clone());
        let stamped = with_proposed_at(&encode(&proposal).into(), counter as i64);
        let proposal = Proposal { proposed_at: counter as i64, ..proposal };
        prop_assert_eq!(decode(stamped).unwrap(), proposal);
    }

    #[test]
    fn garbage_is_refused_and_never_panics(
        garbage in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let _refused_or_not = decode(garbage.into());
    }
}

/// The API accepts transactions up to this depth, so the log must return them.
#[test]
fn the_deepest_transaction_survives_the_round_trip() {
    let mut txn = Txn { compare: vec![], success: vec![], failure: vec![] };
    for _ in 1..TXN_DEPTH_MAX {
        let success = vec![Operation::Txn(txn)];
        txn = Txn { compare: vec![], success, failure: vec![] };
    }
    let command = Command::Txn(txn);
    let id = ProposalId::default();
    let proposal = Proposal { id, proposed_at: 0, trace: None, caller: Caller::Anonymous, command };
    assert_eq!(decode(encode(&proposal).into()).unwrap(), proposal);
}

#[test]
fn what_would_stop_every_member_is_refused() {
    let proposal = |command| Proposal {
        id: ProposalId { member: 1, boot: 2, counter: 3 },
        proposed_at: 4,
        trace: None,
        caller: Caller::Anonymous,
        command,
    };
    let put = entry(&proposal(Command::Compact { revision: 3 }));
    let change = entry(&proposal(Command::ChangeMember(MemberChange::Remove { id: 7 })));
    assert!(validate(&put).is_ok() && validate(&change).is_ok());
    let bare = encode(&proposal(Command::ChangeMember(MemberChange::Remove { id: 7 }))).into();
    for wrong in [
        EntryData { changes_members: false, payload: Bytes::new() },
        EntryData { changes_members: true, ..put },
        EntryData { changes_members: false, ..change },
        EntryData { changes_members: false, payload: bare },
    ] {
        assert!(validate(&wrong).is_err(), "{wrong:?}");
    }
}

proptest! {
    #[test]
    fn a_dated_entry_can_be_forwarded_and_decodes_as_before(command in command()) {
        let update = MemberChange::Update { id: 1, peer_urls: vec!["http://a:1".to_owned()] };
        for command in [command, Command::ChangeMember(update)] {
            let time = (!matches!(command, Command::ChangeMember(_))).then_some(7);
            let id = ProposalId { member: 1, boot: 2, counter: 3 };
            let proposal = Proposal { id, proposed_at: 4, trace: None, caller: Caller::Member, command };
            let dated = entry_with_time(&proposal, Some(Reading::of(7, Some(90_000))));
            prop_assert!(validate(&dated).is_ok());
            prop_assert_eq!(encode(&decode_entry(&dated).unwrap()), encode(&proposal));
            prop_assert_eq!(time_of_day(&dated.payload), time);
        }
    }
}
