use std::cell::Cell;

use bytes::Bytes;

use super::*;
use crate::KeyRange;
use crate::command::{Access, AuthChange, PasswordHash, Permission, TokenChange};
use crate::rejection::AuthError;

fn password() -> PasswordHash {
    PasswordHash(Bytes::from_static(b"hash"))
}

fn grant(key: impl Into<Bytes>, end: &'static str, access: Access) -> AuthChange {
    let permission = Permission { access, range: KeyRange::from_wire(key.into(), end.into()) };
    AuthChange::Grant { role: "r".into(), permission }
}

/// Auth is on, and the user `u` has the role `r`.
fn enabled() -> Auth {
    let mut auth = Auth::default();
    for change in [
        AuthChange::AddRoot { password: password() },
        AuthChange::AddUser { name: "u".into(), password: Some(password()) },
        AuthChange::AddRole { name: "r".into() },
        AuthChange::GrantRole { user: "u".into(), role: "r".into() },
    ] {
        auth.change(change).unwrap();
    }
    auth
}

fn check(auth: &Auth, caller: &Caller, need: Need<'_>) -> Result<(), AuthError> {
    auth.tables.check(caller, &need, &|_, _| Ok(None)).unwrap()
}

fn log_in(auth: &mut Auth, number: usize) -> [u8; 32] {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&(number as u64).to_be_bytes());
    let issued_at = auth.tables.switch().revision;
    auth.change_tokens(TokenChange::Issue { hash, user: "u".into(), issued_at }).unwrap();
    hash
}

fn has(auth: &mut Auth, hash: [u8; 32]) -> bool {
    !auth.clone().change_tokens(TokenChange::Renew(vec![hash])).unwrap().is_empty()
}

#[test]
fn a_second_grant_narrows_the_first_among_others_of_the_same_key() {
    let mut auth = enabled();
    let user = Caller::client("u", 0);
    for (end, access) in [("b", Access::Read), ("c", Access::ReadWrite), ("c", Access::Read)] {
        auth.change(grant("a", end, access)).unwrap();
    }
    assert_eq!(check(&auth, &user, Need::Key(Access::Read, b"b")), Ok(()));
    assert_eq!(check(&auth, &user, Need::Key(Access::Write, b"b")), Err(AuthError::Denied));
}

#[test]
fn a_token_survives_a_grant_and_ends_with_its_password_its_user_or_auth() {
    let new_user = AuthChange::AddUser { name: "u".into(), password: None };
    for changes in [
        vec![AuthChange::SetPassword { name: "u".into(), password: password() }],
        vec![AuthChange::DeleteUser { name: "u".into() }],
        vec![AuthChange::DeleteUser { name: "u".into() }, new_user],
        vec![AuthChange::Disable, AuthChange::Enable],
    ] {
        let mut auth = enabled();
        let hash = log_in(&mut auth, 1);
        let issued_at = auth.tables.switch().revision;
        let caller = Caller::client("u", issued_at);
        auth.change(grant("a", "", Access::Read)).unwrap();
        assert_eq!(check(&auth, &caller, Need::User), Ok(()));
        for change in changes {
            auth.change(change).unwrap();
        }
        assert_eq!(check(&auth, &caller, Need::User), Err(AuthError::OldRevision));
        assert!(!has(&mut auth, hash));
        let late = TokenChange::Issue { hash, user: "u".into(), issued_at };
        assert_eq!(auth.change_tokens(late), Err(AuthError::LoginFailed));
    }
}

#[test]
fn a_new_password_looks_only_at_the_tokens_of_its_user_and_ends_them_by_hash() {
    let mut auth = enabled();
    let [first, second] = [1, 2].map(|number| log_in(&mut auth, number));
    auth.change_tokens(TokenChange::Tick { elapsed_ms: 1, keep_ms: 100 }).unwrap();
    auth.change_tokens(TokenChange::Renew(vec![first])).unwrap();
    assert!(auth.tokens.removals_of_user(ROOT, |_| panic!("a token of another user")).is_empty());
    let rows = auth.change(AuthChange::SetPassword { name: "u".into(), password: password() });
    assert_eq!(rows.unwrap()[2..], [Row::Token(first, None), Row::Token(second, None)]);
}

#[test]
fn a_common_name_without_a_user_has_no_rights() {
    let auth = enabled();
    let stranger = Caller::client("stranger", 0);
    assert_eq!(check(&auth, &stranger, Need::User), Err(AuthError::Denied));
    assert_eq!(check(&auth, &stranger, Need::RootOrUser("stranger")), Err(AuthError::UserNotFound));
}

#[test]
fn the_keys_of_a_lease_take_one_read_for_each_permission() {
    let mut auth = enabled();
    auth.change(grant("a", "b", Access::Write)).unwrap();
    auth.change(grant("c", "d", Access::Write)).unwrap();
    let own = ["a", "c"].map(|prefix| (0..1000).map(move |number| format!("{prefix}{number}")));
    let own: Vec<_> = own.into_iter().flatten().collect();
    for (foreign, expected, most) in [
        (None, Ok(()), 3),
        (Some("0"), Err(AuthError::Denied), 1),
        (Some("b"), Err(AuthError::Denied), 2),
        (Some("d"), Err(AuthError::Denied), 3),
    ] {
        let reads = Cell::new(0);
        let first_key = |_lease, from: &[u8]| {
            reads.set(reads.get() + 1);
            let keys = own.iter().map(String::as_str).chain(foreign).map(str::as_bytes);
            Ok(keys.filter(|key| *key >= from).min().map(Bytes::copy_from_slice))
        };
        let need = Need::Lease(Access::Write, 7);
        let outcome = auth.tables.check(&Caller::client("u", 0), &need, &first_key).unwrap();
        assert_eq!((outcome, reads.get()), (expected, most), "{foreign:?}");
    }
}

#[test]
fn only_a_token_that_is_not_used_expires() {
    let mut auth = enabled();
    let [used, unused] = [1, 2].map(|number| log_in(&mut auth, number));
    for is_left in [true, true, false] {
        auth.change_tokens(TokenChange::Renew(vec![used])).unwrap();
        auth.change_tokens(TokenChange::Tick { elapsed_ms: 50, keep_ms: 100 }).unwrap();
        assert_eq!((has(&mut auth, used), has(&mut auth, unused)), (true, is_left));
    }
}

#[test]
fn a_flood_of_logins_is_bounded_and_spares_a_client_that_stays() {
    let mut auth = enabled();
    let stays = log_in(&mut auth, 0);
    for _ in 0..2 {
        auth.change_tokens(TokenChange::Renew(vec![stays])).unwrap();
    }
    let flood: Vec<_> = (1..2 * tokens::USER_HARD_LIMIT).map(|it| log_in(&mut auth, it)).collect();
    assert_eq!(auth.tokens.count(), tokens::USER_HARD_LIMIT);
    assert!(has(&mut auth, stays) && !has(&mut auth, flood[0]));
}

/// Logs in as a member does, and ends the evicted tokens. Returns them.
fn log_in_and_evict(auth: &mut Auth, hash: [u8; 32]) -> Vec<[u8; 32]> {
    let issued_at = auth.tables.switch().revision;
    let rows = auth.change_tokens(TokenChange::Issue { hash, user: "u".into(), issued_at });
    let due = auth.tokens.choose_evictions(&rows.unwrap()).map(|it| it.due).unwrap_or_default();
    for hash in &due {
        auth.change_tokens(TokenChange::end(*hash)).unwrap();
    }
    due
}

/// Later tokens have lower hashes.
fn falling(number: usize) -> [u8; 32] {
    let mut hash = [1; 32];
    hash[..8].copy_from_slice(&(!number as u64).to_be_bytes());
    hash
}

#[test]
fn a_flood_evicts_its_own_tokens_in_the_order_of_their_logins() {
    let mut auth = enabled();
    let stays = log_in(&mut auth, 0);
    for _ in 0..2 {
        auth.change_tokens(TokenChange::Renew(vec![stays])).unwrap();
    }
    let ended: Vec<_> =
        (0..25_000).flat_map(|it| log_in_and_evict(&mut auth, falling(it))).collect();
    assert!(ended.iter().copied().eq((0..25_001 - eviction::USER_SOFT_LIMIT).map(falling)));
    assert_eq!(auth.tokens.count(), eviction::USER_SOFT_LIMIT);
}

#[test]
fn new_tokens_outlast_those_of_long_lived_clients_that_are_gone() {
    for (idle_ms, logins) in [(1, 1000), (100_000, 5000)] {
        let mut auth = enabled();
        let old: Vec<_> = (0..tokens::USER_HARD_LIMIT).map(|it| log_in(&mut auth, it)).collect();
        for _ in 0..2 {
            auth.change_tokens(TokenChange::Renew(old.clone())).unwrap();
        }
        auth.change_tokens(TokenChange::Tick { elapsed_ms: idle_ms, keep_ms: i64::MAX }).unwrap();
        let ended: Vec<_> =
            (0..logins).flat_map(|it| log_in_and_evict(&mut auth, falling(it))).collect();
        assert!(ended.iter().all(|hash| old.binary_search(hash).is_ok()), "{idle_ms}");
        assert_eq!(auth.tokens.count(), eviction::USER_SOFT_LIMIT);
    }
}

#[test]
fn a_full_cluster_evicts_the_oldest_tokens_of_the_user_that_logs_in() {
    let mut auth = enabled();
    for number in 0..88_000 {
        let hash = falling(100 + number);
        let user = format!("other {}", number % 10);
        auth.change_tokens(TokenChange::Issue { hash, user, issued_at: u64::MAX }).unwrap();
    }
    let ended: Vec<_> = (0..100).flat_map(|it| log_in_and_evict(&mut auth, falling(it))).collect();
    assert!(ended.iter().copied().eq((0..100 - 16).map(falling)));
}

#[test]
fn tables_that_would_not_fit_in_memory_are_refused_and_can_still_shrink() {
    let mut auth = enabled();
    let key = |number: u8| Bytes::from(vec![number; 1 << 20]);
    let refused = (1..).find_map(|it| auth.change(grant(key(it), "", Access::Read)).err());
    assert_eq!(refused, Some(AuthError::TooLarge));
    let granted = auth.tables.role("r").unwrap().permissions.len();
    assert_eq!(granted, tables::BYTES_MAX / (2 << 20) - 1);
    let revoke = AuthChange::Revoke { role: "r".into(), range: KeyRange::single(key(1)) };
    assert!(auth.change(revoke).is_ok());
}
