//! Logins with wrong passwords, as fast as the server refuses them.

use std::cell::Cell;
use std::rc::Rc;

use metastore_messages::etcdserverpb::AuthenticateRequest;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Code;

use crate::Failure;
use crate::auth::users::auth_method;
use crate::measure::Stretch;
use crate::options::Options;
use crate::wire::{Connection, Method, Status, encode};

/// What all workers see; they share one thread.
struct Flood {
    method: Method,
    /// Empty: a new name each time.
    user: String,
    refused: Cell<u64>,
}

/// Reports the refusals as its operations. Any other outcome of a login fails the run.
pub(crate) async fn run(options: &Options) -> Result<Value, Failure> {
    let flood = Rc::new(Flood {
        method: auth_method(options, "Authenticate")?,
        user: options.user.clone(),
        refused: Cell::new(0),
    });
    let mut connections = Vec::new();
    for _ in 0..options.connections {
        connections.push(Connection::open(options).await?);
    }
    let stretch = Stretch::begin(options.pid);
    let mut workers = JoinSet::new();
    let assigned = connections.iter().cycle().take(options.in_flight);
    for (seed, connection) in (options.seed << 32..).zip(assigned) {
        workers.spawn_local(guess(seed, connection.clone(), Rc::clone(&flood)));
    }
    // The last logins are not awaited: a server may delay its refusals for long.
    if let Ok(Some(ended)) = timeout(options.measured, workers.join_next()).await {
        return Err(ended?);
    }
    Ok(stretch.report(flood.refused.get()).into())
}

/// Ends only with a failure.
async fn guess(seed: u64, connection: Connection, flood: Rc<Flood>) -> Failure {
    let mut rng = SmallRng::seed_from_u64(seed);
    loop {
        let password = format!("{:016x}", rng.random::<u64>());
        let name = if flood.user.is_empty() { password.clone() } else { flood.user.clone() };
        let message = encode(&AuthenticateRequest { name, password });
        match connection.call(&flood.method, message).await {
            Ok(_) => return "a wrong password was accepted".into(),
            Err(failure) if is_refusal(&failure) => flood.refused.set(flood.refused.get() + 1),
            Err(failure) => return failure,
        }
    }
}

/// The password is wrong, or the server takes no more logins for now.
fn is_refusal(failure: &Failure) -> bool {
    failure.downcast_ref::<Status>().is_some_and(|status| {
        matches!(status.code, Code::InvalidArgument | Code::ResourceExhausted | Code::Unavailable)
    })
}
