//! The part of the state machine that contains users, roles and tokens.

use std::sync::Arc;

use super::caller::Caller;
use super::change;
use super::row::{Row, Token};
use super::tables::Tables;
use super::tokens::Tokens;
use crate::command::{AuthChange, TokenChange};
use crate::rejection::AuthError;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Auth {
    /// Shared with the serving threads.
    pub tables: Arc<Tables>,
    pub tokens: Tokens,
}

impl Token {
    /// The identity of calls with this token.
    pub fn caller(&self) -> Caller {
        Caller::User { name: Arc::clone(&self.user), issued_at: Some(self.issued_at) }
    }
}

impl Auth {
    /// Changes users or roles, and ends the tokens that the change makes invalid. Returns the rows
    /// to store.
    pub fn change(&mut self, change: AuthChange) -> Result<Vec<Row>, AuthError> {
        let may_end_tokens = change.may_end_tokens();
        let mut rows = change::decide(&self.tables, change)?;
        if rows.is_empty() {
            return Ok(rows);
        }
        self.tables = Arc::new(self.tables.with_rows(&rows)?);
        if may_end_tokens {
            let is_outdated = |token: &Token| self.tables.is_outdated(&token.caller());
            let ended = match rows.as_slice() {
                // The change affects a single user, so only that user's tokens need to be checked.
                // The row `Switch` contains the counters of changes.
                [Row::User(user, _), Row::Switch(_)] => {
                    self.tokens.removals_of_user(user, is_outdated)
                }
                _ => self.tokens.removals(is_outdated),
            };
            rows.extend(ended);
            self.tokens.apply_rows(&rows);
        }
        Ok(rows)
    }

    /// Issues, renews or expires tokens. Returns the rows to store.
    pub fn change_tokens(&mut self, change: TokenChange) -> Result<Vec<Row>, AuthError> {
        let rows = match change {
            TokenChange::Issue { .. } if !self.tables.is_enabled() => {
                return Err(AuthError::NotEnabled);
            }
            TokenChange::Issue { hash, user, issued_at } => {
                // The password may have changed since it was checked.
                if self.tables.is_outdated(&Caller::client(&user, issued_at)) {
                    return Err(AuthError::LoginFailed);
                }
                self.tokens.issue(hash, user.into(), issued_at)
            }
            TokenChange::Renew(hashes) => self.tokens.renew(&hashes),
            TokenChange::Tick { elapsed_ms, keep_ms } => self.tokens.tick(elapsed_ms, keep_ms),
        };
        self.tokens.apply_rows(&rows);
        Ok(rows)
    }
}
