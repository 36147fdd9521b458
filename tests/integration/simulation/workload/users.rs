//! The requests of a run with users: changes of rights, logins, and callers that have some of the
//! rights that their requests need.

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::auth::Caller;
use metastore_domain::command::{
    Access, AuthChange, Command, DeleteRange, Operation, PasswordHash, Permission, Put,
    TokenChange, TokenHash, Txn,
};
use metastore_domain::watch::Spec;
use metastore_tests::model::{Auth, Model, ROOT};

use super::requests::{self, Known, LEASES, TTL_MAX};
use crate::rng::Rng;

/// The users with few rights, each with its usual role.
const CLIENTS: [(&str, &str); 2] = [("alice", "a"), ("bob/\n", "a/b")];
/// Most permissions go from one of these keys to a later one, so that they touch and overlap. As an
/// end, "\0" is no bound.
const BORDERS: [&[u8]; 6] = [b"\0", b"a", b"a\0", b"a\0\xff", b"b", b"\0"];
const TOKENS: u8 = 6;
/// A request is made up to this often, until its caller has the rights for it.
const TRIES: usize = 6;

/// The hash of every token that a run can issue.
pub(crate) fn token_hashes() -> impl Iterator<Item = TokenHash> {
    (0..TOKENS).map(|number| [number; 32])
}

pub(crate) fn request(rng: &mut Rng, known: &Known, model: &Model) -> (Caller, Command) {
    let auth = &model.auth;
    let missing = missing(rng, auth);
    if rng.percent((15 * missing.len() as u64).min(80)) {
        return (Caller::Member, Command::Auth(rng.pick(&missing).clone()));
    }
    if known.is_alarmed && rng.percent(40) {
        return (Caller::Member, requests::command(rng, known));
    }
    match rng.below(100) {
        0..14 => (administrator(rng, auth), Command::Auth(change(rng, known, auth))),
        14..24 => (Caller::Member, Command::Tokens(token_change(rng, auth))),
        24..44 => (administrator(rng, auth), requests::command(rng, known)),
        44..56 => (administrator(rng, auth), leased_put(rng, known, model)),
        _ => {
            let caller = caller(rng, auth);
            let is_allowed = |it: &Command| auth.check_command(&caller, it, model.now()).is_ok();
            let command = mostly(rng, is_allowed, |rng| command(rng, known, model));
            (caller, command)
        }
    }
}

/// A command in which single rights decide, or any other one.
pub(crate) fn command(rng: &mut Rng, known: &Known, model: &Model) -> Command {
    match rng.below(10) {
        0..3 => leased_put(rng, known, model),
        3..5 => nested(rng, known),
        _ => requests::command(rng, known),
    }
}

pub(crate) fn watcher(rng: &mut Rng, known: &Known, auth: &Auth) -> (Caller, Spec) {
    let caller = caller(rng, auth);
    let is_allowed = |spec: &Spec| auth.check_read(&caller, &spec.range).is_ok();
    let spec = mostly(rng, is_allowed, |rng| Spec {
        range: range(rng, known),
        ..requests::spec(rng, known)
    });
    (caller, spec)
}

pub(crate) fn caller(rng: &mut Rng, auth: &Auth) -> Caller {
    if rng.percent(4) {
        return Caller::Anonymous;
    }
    let name = user(rng);
    identity(rng, auth, &name)
}

/// A certificate, a new token, or one that may be older than the password.
fn identity(rng: &mut Rng, auth: &Auth, name: &str) -> Caller {
    let issued_at = match rng.below(10) {
        0..3 => None,
        3..8 => Some(auth.revision),
        _ => Some(old_revision(rng, auth, name)),
    };
    match name {
        "" => Caller::Anonymous,
        name => Caller::User { name: name.into(), issued_at },
    }
}

/// The oldest auth revision whose tokens are valid for this user, or the one before it.
fn old_revision(rng: &mut Rng, auth: &Auth, name: &str) -> u64 {
    let valid_from = auth.users.get(name).map_or(auth.revision, |user| user.valid_from);
    (valid_from - rng.roll() % 2).max(1)
}

fn administrator(rng: &mut Rng, auth: &Auth) -> Caller {
    match rng.below(10) {
        0..3 => Caller::Member,
        3..9 => identity(rng, auth, ROOT),
        _ => caller(rng, auth),
    }
}

/// Most random requests need a right that their caller lacks, and a refusal changes nothing.
fn mostly<T>(rng: &mut Rng, is_good: impl Fn(&T) -> bool, make: impl Fn(&mut Rng) -> T) -> T {
    let tries = if rng.percent(60) { TRIES } else { 0 };
    (0..tries).map(|_| make(rng)).find(is_good).unwrap_or_else(|| make(rng))
}

/// All callers use the same lease, so that it has keys of several users.
fn leased_put(rng: &mut Rng, known: &Known, model: &Model) -> Command {
    match model.leases.keys().next() {
        Some(lease) => Command::Put(Put { lease: *lease, ..requests::put(rng, known) }),
        None => Command::LeaseGrant { id: rng.between(1, LEASES), ttl: rng.between(5, TTL_MAX) },
    }
}

/// One operation deep inside transactions that need no right themselves. It may be in a branch that
/// does not run.
fn nested(rng: &mut Rng, known: &Known) -> Command {
    let wrap = |rng: &mut Rng, operation| {
        let it = vec![operation];
        let none = Vec::new();
        let (success, failure) = if rng.percent(80) { (it, none) } else { (none, it) };
        Txn { compare: Vec::new(), success, failure }
    };
    let operation = match rng.below(4) {
        0 => Operation::Range(requests::query(rng, known)),
        1 => Operation::DeleteRange(DeleteRange {
            range: range(rng, known),
            prev_kv: rng.percent(40),
        }),
        _ => Operation::Put(requests::put(rng, known)),
    };
    let mut txn = wrap(rng, operation);
    for _ in 0..=rng.below(3) {
        txn = wrap(rng, Operation::Txn(txn));
    }
    Command::Txn(txn)
}

/// The next steps towards a cluster with auth on, in which each client has a role with permissions.
/// Random changes alone seldom get there.
fn missing(rng: &mut Rng, auth: &Auth) -> Vec<AuthChange> {
    let mut steps = Vec::new();
    if !auth.users.contains_key(ROOT) {
        steps.push(AuthChange::AddRoot { password: password(rng) });
    } else if !auth.has_role(ROOT, ROOT) {
        steps.push(AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() });
    } else if !auth.is_enabled {
        steps.push(AuthChange::Enable);
    }
    for (user, role) in CLIENTS {
        match auth.users.get(user) {
            None => steps.push(add_user(rng, user.into())),
            Some(it) if it.roles.is_empty() && auth.roles.contains_key(role) => {
                steps.push(AuthChange::GrantRole { user: user.into(), role: role.into() });
            }
            Some(_) => {}
        }
        match auth.roles.get(role) {
            None => steps.push(AuthChange::AddRole { name: role.into() }),
            Some(it) if it.is_empty() => {
                let permission = Permission { access: Access::ReadWrite, range: span(rng) };
                steps.push(AuthChange::Grant { role: role.into(), permission });
            }
            Some(_) => {}
        }
    }
    steps
}

fn change(rng: &mut Rng, known: &Known, auth: &Auth) -> AuthChange {
    let user = user(rng);
    let role = role(rng);
    let granted = auth.roles.get(&role).into_iter().flat_map(|it| it.keys().cloned());
    let mut ranges: Vec<_> = granted.map(|(key, end)| KeyRange::from_wire(key, end)).collect();
    ranges.push(range(rng, known));
    let any = rng.pick(&ranges).clone();
    let access = *rng.pick(&[Access::Read, Access::Write, Access::ReadWrite]);
    match rng.below(32) {
        0 => AuthChange::Enable,
        1..3 => AuthChange::Disable,
        3 => AuthChange::AddRoot { password: password(rng) },
        4 => AuthChange::ResetRoot { password: password(rng) },
        5 => add_user(rng, user),
        6..8 => AuthChange::DeleteUser { name: user },
        8..11 => AuthChange::SetPassword { name: user, password: password(rng) },
        11..14 => AuthChange::GrantRole { user, role },
        14..17 => AuthChange::RevokeRole { user, role },
        17 => AuthChange::AddRole { name: role },
        18..20 => AuthChange::DeleteRole { name: role },
        20..23 => AuthChange::Grant { role, permission: Permission { access, range: any } },
        23..28 => {
            AuthChange::Grant { role, permission: Permission { access, range: range(rng, known) } }
        }
        _ => AuthChange::Revoke { role, range: any },
    }
}

fn token_change(rng: &mut Rng, auth: &Auth) -> TokenChange {
    let hashes: Vec<_> = token_hashes().collect();
    // A member issues a token only after it has checked the password of a user that exists.
    let users: Vec<_> = auth.users.keys().collect();
    match rng.below(10) {
        0..5 if !users.is_empty() => {
            let user = (*rng.pick(&users)).clone();
            let issued_at =
                if rng.percent(70) { auth.revision } else { old_revision(rng, auth, &user) };
            TokenChange::Issue { hash: *rng.pick(&hashes), user, issued_at }
        }
        0..7 => TokenChange::Renew(hashes.into_iter().filter(|_| rng.percent(50)).collect()),
        _ => TokenChange::Tick { elapsed_ms: 100 * rng.between(0, 3), keep_ms: 300 },
    }
}

fn add_user(rng: &mut Rng, name: String) -> AuthChange {
    AuthChange::AddUser { name, password: rng.percent(80).then(|| password(rng)) }
}

fn password(rng: &mut Rng) -> PasswordHash {
    PasswordHash(Bytes::from(format!("hash {}", rng.below(1000))))
}

fn user(rng: &mut Rng) -> String {
    let rare = [ROOT, ROOT, "eve", ""];
    if rng.percent(82) { rng.pick(&CLIENTS).0 } else { *rng.pick(&rare) }.to_owned()
}

fn role(rng: &mut Rng) -> String {
    let rare = [ROOT, ROOT, "other", ""];
    if rng.percent(82) { rng.pick(&CLIENTS).1 } else { *rng.pick(&rare) }.to_owned()
}

fn range(rng: &mut Rng, known: &Known) -> KeyRange {
    if rng.percent(50) { span(rng) } else { requests::range(rng, known) }
}

fn span(rng: &mut Rng) -> KeyRange {
    let first = rng.below(BORDERS.len() - 1);
    let [key, end] = [BORDERS[first], *rng.pick(&BORDERS[first + 1..])].map(Bytes::from_static);
    KeyRange::from_wire(key, end)
}
