use std::sync::Arc;

use metastore_domain::auth::Auth;
use metastore_domain::command::{Access, AuthChange, PasswordHash, Permission, TokenChange};
use metastore_domain::machine::level::{LEVEL_AUTH, LEVEL_STANDBY};
use metastore_domain::role::{Comparison, Standby, Stop};
use metastore_domain::{KeyRange, Machine, Mutation};

use super::columns::{META_HAS_USERS, META_LEVEL, META_STANDBY};
use super::engine::memory::MemoryEngine;
use super::read::users::{Digest, digest};
use super::{Applied, Batch, Column, Store};

const SWITCH: &[u8] = b"auth/switch";

fn empty() -> Store {
    let store = Store::new(Arc::new(MemoryEngine::default()));
    let mut batch = Batch::default();
    batch.set_state(&Machine::default(), Applied::default());
    store.initialise(&mut batch).unwrap();
    store
}

fn with_users() -> (Store, Auth) {
    let store = empty();
    let mut auth = Auth::default();
    let mut rows = Vec::new();
    let range = KeyRange::from_wire("a".into(), "\0".into());
    for change in [
        AuthChange::AddRoot { password: PasswordHash("hash".into()) },
        AuthChange::AddUser { name: "u/\n".into(), password: None },
        AuthChange::AddRole { name: "r".into() },
        AuthChange::GrantRole { user: "u/\n".into(), role: "r".into() },
        AuthChange::Grant {
            role: "r".into(),
            permission: Permission { access: Access::Read, range },
        },
    ] {
        rows.extend(auth.change(change).unwrap());
    }
    for change in [
        TokenChange::Issue { hash: [7; 32], user: "root".into(), issued_at: 6 },
        TokenChange::Tick { elapsed_ms: 5, keep_ms: 100 },
        TokenChange::Renew(vec![[7; 32]]),
    ] {
        rows.extend(auth.change_tokens(change).unwrap());
    }
    let mut batch = Batch::default();
    rows.into_iter().for_each(|row| batch.add(&Mutation::Auth(Box::new(row))));
    batch.add(&Mutation::SetLevel(LEVEL_AUTH));
    store.engine().write(&batch).unwrap();
    (store, auth)
}

fn change(store: &Store, key: &[u8], value: Option<&[u8]>) {
    let mut batch = Batch::default();
    match value {
        Some(value) => batch.put(Column::Meta, &[key], &[value]),
        None => batch.delete(Column::Meta, &[key]),
    }
    store.engine().write(&batch).unwrap();
}

#[test]
fn users_roles_and_tokens_are_read_back() {
    let (store, auth) = with_users();
    assert_eq!(store.recover().unwrap().machine.auth, auth);
}

#[test]
fn users_of_a_release_without_the_row_has_users_are_read_back() {
    let (store, auth) = with_users();
    change(&store, META_HAS_USERS, None);
    assert_eq!(store.recover().unwrap().machine.auth, auth);
}

fn as_standby(store: Store, standby: Standby) -> Store {
    let mut batch = Batch::default();
    batch.add(&Mutation::SetStandby(Some(standby)));
    batch.add(&Mutation::SetLevel(LEVEL_STANDBY));
    store.engine().write(&batch).unwrap();
    store
}

#[test]
fn a_standby_is_read_back_with_and_without_users() {
    let comparison = Some(Comparison { revision: 9, is_equal: true });
    let stopped = Standby {
        stopped: Some(Stop::Diverged),
        comparison,
        source_bump: Some(5),
        ..Standby::of(u64::MAX)
    };
    for (store, standby) in [(empty(), Standby::of(7)), (with_users().0, stopped)] {
        assert_eq!(as_standby(store, standby).recover().unwrap().machine.standby, Some(standby));
    }
}

#[test]
fn a_standby_that_has_lost_its_role_or_its_users_does_not_start() {
    let users: &[&[u8]] =
        &[SWITCH, b"auth/user/root", b"auth/user/u/\n", b"auth/role/root", b"auth/role/r"];
    for lost in [&[META_STANDBY], users] {
        let store = as_standby(with_users().0, Standby::of(7));
        lost.iter().for_each(|key| change(&store, key, None));
        assert!(store.recover().unwrap_err().is_damaged_rows());
    }
}

#[test]
fn a_damaged_or_missing_row_stops_the_member() {
    let token = [&b"token/"[..], &[7; 32]].concat();
    for (key, value) in [
        (SWITCH, None),
        (SWITCH, Some(&b""[..])),
        (SWITCH, Some(b"\xff")),
        (b"auth/user/root", None),
        (b"auth/user/root", Some(b"")),
        (b"auth/user/\xff", Some(b"\x18\x01")),
        (b"auth/role/r", None),
        (b"auth/role/r", Some(b"\x0a\x02\x08\x09")),
        (b"auth/other", Some(b"")),
        (META_LEVEL, None),
        (&token, Some(b"")),
        (b"token-clock", Some(b"1")),
    ] {
        let (store, _auth) = with_users();
        change(&store, key, value);
        let fault = store.recover().expect_err(&String::from_utf8_lossy(key));
        assert!(fault.is_damaged_rows(), "{fault}");
    }
}

#[test]
fn the_digest_tells_other_permissions_apart() {
    let of = |store: &Store| digest(store.engine().newest()).unwrap();
    let (store, _auth) = with_users();
    let Digest { changes, sum } = of(&store);
    change(&store, b"auth/role/r", Some(b""));
    assert!(of(&store).changes == changes && of(&store).sum != sum);
    assert_eq!(of(&empty()), Digest { changes: 0, sum: 0 });
}
