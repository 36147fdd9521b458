//! Refuses a client's command that would grow the state in memory beyond a limit: the length of a
//! key, the number of leases or alarms, or the size of the users or the tokens.
//!
//! The limits are checked only before the proposal, so members with different settings still apply
//! every entry alike. They do not concern the commands of the member itself, which include those
//! of `undo` and those that a standby copies from its source.
//!
//! A proposal *claims* its growth until its outcome arrives, so the clients of one member cannot
//! pass a limit together. The cluster can pass it by the proposals in flight at other members.

use metastore_domain::Command;
use metastore_domain::auth::{ROOT, Tokens};
use metastore_domain::command::TokenChange;
use metastore_messages::words;
use tonic::Status;

use super::context::Context;
use super::state::Worker;
use crate::api::error::RequestError;
use crate::api::limits::{Claim, Claimed, Claims};

/// At this number of alarms, an alarm can be raised only for the id of a member. Each member
/// raises a few at most, but a client may name any id.
const ALARMS_MAX: usize = 1000;

/// A part of the state whose total is limited.
#[derive(Debug, Clone, Copy)]
enum Part {
    Leases,
    Users,
    Tokens,
    Alarms,
}

/// What a command adds to the state, in the unit of the part's limit.
#[derive(Debug, Clone, Copy)]
struct Growth {
    part: Part,
    amount: usize,
}

impl Part {
    fn claimed(self, claims: &Claims) -> &Claimed {
        match self {
            Self::Leases => &claims.leases,
            Self::Users => &claims.users,
            Self::Tokens => &claims.tokens,
            Self::Alarms => &claims.alarms,
        }
    }

    /// The total in the state that this member has applied.
    fn applied(self, context: &Context) -> usize {
        let replica = &context.replica;
        match self {
            Self::Leases => replica.leases.count(),
            Self::Users => replica.status.auth().bytes(),
            Self::Tokens => replica.status.token_bytes(),
            Self::Alarms => replica.status.state().alarms.len(),
        }
    }

    fn limit(self, context: &Context) -> usize {
        match self {
            Self::Leases => context.settings().limits.max_leases,
            Self::Users | Self::Tokens => context.settings().limits.max_auth_bytes,
            Self::Alarms => ALARMS_MAX,
        }
    }

    /// The code is not `ResourceExhausted`, which clients take for an overload, and retry.
    fn refusal(self, context: &Context) -> Status {
        let limit = self.limit(context) as u64;
        Status::failed_precondition(match self {
            Self::Leases => format!(
                "metastore: the cluster has reached its limit of {}; revoke some, or raise \
                 METASTORE_MAX_LEASES",
                words::counted(limit, "lease", "leases")
            ),
            Self::Users => format!(
                "metastore: users, roles and their permissions would exceed their limit of {}; \
                 remove some, or raise METASTORE_MAX_AUTH_BYTES",
                words::bytes(limit)
            ),
            Self::Tokens => format!(
                "metastore: the auth tokens have reached their limit of {}; wait until some \
                 expire, or raise METASTORE_MAX_AUTH_BYTES",
                words::bytes(limit)
            ),
            Self::Alarms => format!(
                "metastore: the cluster has reached its limit of {} alarms; run `etcdctl alarm \
                 disarm`, or name the id of a member",
                words::count(limit)
            ),
        })
    }
}

impl Growth {
    /// Returns `None` if the command adds nothing that is limited.
    fn of(context: &Context, command: &Command) -> Option<Self> {
        let replica = &context.replica;
        let (part, amount) = match command {
            Command::LeaseGrant { id, .. } if replica.leases.granted_ttl(*id).is_none() => {
                (Part::Leases, 1)
            }
            Command::Auth(change) => (Part::Users, replica.status.auth().growth(change)),
            // Root can always log in, so that it can remove the users that have too many tokens.
            Command::Tokens(TokenChange::Issue { user, .. }) if user != ROOT => {
                (Part::Tokens, Tokens::bytes_of_one(user))
            }
            Command::RaiseAlarm { member, .. } => {
                let is_member = replica.status.members().iter().any(|it| it.id == *member);
                (Part::Alarms, usize::from(!is_member))
            }
            _ => return None,
        };
        (amount > 0).then_some(Self { part, amount })
    }

    /// Returns `None` if the growth does not fit beside the state and the other claims.
    fn claim(self, context: &Context) -> Option<Claim> {
        let Self { part, amount } = self;
        let (claim, all_claimed) = part.claimed(&context.admission.claims).add(amount);
        // A claim is released only after its command is applied. The state is therefore read after
        // the claims, so that every command is counted in at least one of them.
        let fits = part.applied(context) + all_claimed <= part.limit(context);
        fits.then_some(claim)
    }
}

impl Worker {
    /// Checks a client's command against the limits, and claims its growth, if it has any.
    pub(super) async fn claim_growth(
        &self,
        command: &Command,
    ) -> Result<Option<Claim>, RequestError> {
        let context = &self.context;
        check_key_lengths(command, context.settings().limits.max_key_bytes)?;
        let Some(growth) = Growth::of(context, command) else { return Ok(None) };
        if let Some(claim) = growth.claim(context) {
            return Ok(Some(claim));
        }
        // The client may have made room through another member. This future is boxed, so that it
        // does not make the future of every write larger.
        Box::pin(self.catch_up()).await?;
        let Some(growth) = Growth::of(context, command) else { return Ok(None) };
        let claim = growth.claim(context).ok_or_else(|| growth.part.refusal(context))?;
        Ok(Some(claim))
    }
}

/// Refuses a command with a put of a key that is too long, in any branch of a transaction.
fn check_key_lengths(command: &Command, bytes_max: usize) -> Result<(), Status> {
    let mut longest = 0;
    command.visit_puts(&mut |put| longest = longest.max(put.key.len()));
    if longest <= bytes_max {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "metastore: the key has {} bytes, and the limit is {}; use a shorter key, or raise \
         METASTORE_MAX_KEY_BYTES",
        words::count(longest as u64),
        words::count(bytes_max as u64)
    )))
}
