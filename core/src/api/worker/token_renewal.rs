//! Keeps simple (non-JWT) tokens from expiring while they are in use, and ends the unused ones.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::command::TokenChange;
use tokio::time::sleep;

use super::proposals::AS_MEMBER;
use super::state::Worker;
use crate::api::auth::simple::Timing;
use crate::api::error::RequestError;
use crate::replica::Role;

/// The most tokens in one log entry: 320 kB.
const RENEWED_MAX: usize = 10_000;

impl Worker {
    /// Periodically renews the simple tokens that were used at this member. The leader also
    /// proposes a tick, which ages all tokens and ends those that were unused for too long. Never
    /// returns.
    pub async fn keep_tokens(self: Arc<Self>) {
        let status = &self.context.replica.status;
        let Timing { period, keep } = Timing::of(self.context.settings().auth.token_ttl);
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let tick = TokenChange::Tick { elapsed_ms: ms(period), keep_ms: ms(keep) };
        loop {
            sleep(period).await;
            if self.renew_tokens().await.is_err() {
                // No tick follows a failed renewal, because it could end tokens that are in use.
                continue;
            }
            if status.role() == Role::Leader && status.tokens() > 0 {
                // If this fails, tokens last one period longer.
                let _tried = self.propose(Command::Tokens(tick.clone()), AS_MEMBER).await;
            }
        }
    }

    /// Begins the next period, and proposes to renew the tokens that were used in the last one. If
    /// a proposal fails, its tokens and all remaining ones are left for the next period.
    async fn renew_tokens(&self) -> Result<(), RequestError> {
        let used = self.context.auth.begin_next_period();
        let mut chunks = used.chunks(RENEWED_MAX);
        while let Some(chunk) = chunks.next() {
            let renewal = Command::Tokens(TokenChange::Renew(chunk.to_vec()));
            if let Err(error) = self.propose(renewal, AS_MEMBER).await {
                self.context.auth.in_use.requeue(chunk);
                for remaining in chunks {
                    self.context.auth.in_use.requeue(remaining);
                }
                return Err(error);
            }
        }
        Ok(())
    }
}
