//! A member has the users, roles and tokens that the model has at the same index, and allows what
//! the model allows.

use std::collections::BTreeMap;

use metastore_domain::auth::{self, Caller, Need, Needs};
use metastore_domain::command::Access;
use metastore_domain::rejection::AuthError;
use metastore_domain::{Command, KeyRange, Rejection};
use metastore_tests::model::{Role, User, wire};

use super::history::History;
use super::reads::rejected;
use crate::finding::{Finding, Verdict, same};
use crate::member::Member;
use crate::workload::users::token_hashes;

/// Compares the tables in memory, and the stored tokens.
pub(crate) fn check_tables(member: &Member, history: &History) -> Verdict {
    let model = history.auth_at(member.position().index);
    let auth::Auth { tables, tokens } = &member.machine().auth;
    same("the tables that serving threads see", &*member.status.auth(), tables)?;
    let switch = tables.switch();
    same("whether auth is on", &switch.is_enabled, &model.is_enabled)?;
    same("the auth revision", &switch.revision, &model.revision)?;
    let user = |user: &auth::User| User {
        password: user.password.clone().map(|hash| hash.0),
        roles: user.roles.clone(),
        valid_from: user.since.max(switch.disabled_at),
    };
    let users: BTreeMap<_, _> =
        tables.users().map(|(name, it)| (name.to_string(), user(it))).collect();
    same("the users", &users, &model.users)?;
    let mut roles = BTreeMap::new();
    for (name, auth::Role { permissions }) in tables.roles() {
        let role: Role = permissions.iter().map(|it| (wire(&it.range), it.access)).collect();
        same("the number of permissions", &permissions.len(), &role.len())?;
        roles.insert(name.to_string(), role);
    }
    same("the roles", &roles, &model.roles)?;
    same("the number of tokens", &tokens.count(), &model.tokens.len())?;
    for hash in token_hashes() {
        let stored = member.reader.token(&hash).map_err(|fault| Finding(fault.to_string()))?;
        let stored = stored.map(|it| (it.user.to_string(), it.issued_at));
        let wanted = model.tokens.get(&hash).map(|it| (it.user.clone(), it.issued_at));
        same(format_args!("token {}", hash[0]), &stored, &wanted)?;
    }
    Ok(())
}

/// The checks of a serving thread: before a proposal, and before it lists the keys of a lease.
pub(crate) fn check_requests(
    member: &Member,
    history: &History,
    caller: &Caller,
    command: &Command,
) -> Verdict {
    let auth = history.auth_at(member.position().index);
    let state = history.model.at(member.machine().revision);
    // After a crash in a large change, the keys of a lease show that change before it is applied.
    let knows_leases = !member.reader.has_unfinished_change().unwrap();
    let mut needs = Vec::new();
    command.needs(&mut needs);
    if knows_leases || !needs.iter().any(|need| matches!(need, Need::Lease(..))) {
        check(member, caller, command, auth.check_command(caller, command, state))?;
    }
    history.model.leases.keys().filter(|_| knows_leases).try_for_each(|id| {
        let wanted = auth.check_lease_keys(caller, *id, state);
        check(member, caller, &Need::Lease(Access::Read, *id), wanted)
    })
}

/// The check before a read or a watch. Returns whether it is allowed.
pub(crate) fn check_read(
    member: &Member,
    history: &History,
    caller: &Caller,
    range: &KeyRange,
) -> Verdict<bool> {
    let wanted = history.auth_at(member.position().index).check_read(caller, range);
    check(member, caller, &Need::Range(Access::Read, range), wanted)?;
    Ok(wanted.is_ok())
}

fn check(
    member: &Member,
    caller: &Caller,
    request: &(impl Needs + std::fmt::Debug),
    wanted: Result<(), AuthError>,
) -> Verdict {
    let got = rejected(member.reader.check_rights(caller, request))?;
    let what = format_args!("the right of {caller:?} to {request:?}");
    same(what, &got, &wanted.map_err(Rejection::Auth))
}
