//! Tells the operator how far the migration has come on this host, and which command to run next.

use crate::output::{advice_line, explained, say};
use crate::rules::{
    Advice, Direction, Facts, Hosts, Order, Record, Route, Seen, Server, Stage, Step, advice,
    two_stores,
};

/// Prints the state of this host's servers, and of the migration.
pub(super) fn say_status(facts: &Facts) {
    for (server, local) in [(Server::Etcd, facts.etcd), (Server::Metastore, facts.metastore)] {
        let state = if local.runs { "is running" } else { "is not running" };
        let data = if local.has_data { "has data" } else { "has no data" };
        say(&format!("On this host, {server} {state}, and {data}."));
    }
    match &facts.record {
        Some(record) => say_progress(record, facts),
        None => say("No migration has begun."),
    }
}

fn say_progress(record: &Record, facts: &Facts) {
    let source = record.direction.source();
    let target = record.direction.target();
    let place = match record.route {
        Route::OwnUnits => "its own units",
        Route::EtcdUnit => "etcd.service",
        Route::Kubeadm => "kubeadm's static Pod",
    };
    let stage = match record.stage {
        _ if record.awaits_undo() => "has stopped metastore for an undo".to_owned(),
        Stage::Idle => "is not prepared".to_owned(),
        Stage::Undoing => "has not finished its undo".to_owned(),
        Stage::Cancelling => "has not finished its cancellation".to_owned(),
        Stage::Prepared => "is prepared".to_owned(),
        Stage::Stopping => format!("has begun to stop {source}"),
        Stage::Stopped => format!("has stopped {source}"),
        Stage::Converting => "has begun to convert the data".to_owned(),
        Stage::Converted => "has converted the data".to_owned(),
        Stage::Switching => format!("has begun to switch to {target}"),
        Stage::Started if record.is_adopted => "was not moved by this program".to_owned(),
        Stage::Started => format!("has switched to {target}"),
    };
    say(&format!("The migration is from {source} to {target}, with metastore in {place}."));
    say(&format!("This host, the member {}, {stage}.", record.name));
    if (Stage::Prepared..Stage::Started).contains(&record.stage) {
        say(&Order::of(&record.sources).to_string());
    }
    // After the switch, the members of the new cluster matter, and before it those of the old one.
    let others = if record.stage == Stage::Started { &facts.targets } else { &facts.sources };
    for other in others {
        say(&match &other.seen {
            Seen::Runs(server) => format!("{} runs {server}.", other.name),
            Seen::Unknown(cause) => format!("{} cannot be checked: {cause}", other.name),
            Seen::Stopped | Seen::Open => format!("{} is stopped.", other.name),
        });
    }
}

/// Prints the commands that can run next, or why there is none. If the facts await a verification,
/// it must have succeeded.
pub(super) fn say_what_is_next(facts: &Facts) {
    let Some(record) = &facts.record else {
        if facts.etcd.runs {
            let option = if facts.route == Route::Kubeadm { " --kubeadm IMAGE" } else { "" };
            let line = advice_line(&Advice::run(Step::Prepare(Direction::In), Hosts::All), None);
            say(&format!("{line}{option}"));
        }
        return;
    };
    let direction = record.direction;
    if record.stage == Stage::Prepared {
        say("Before the first member stops, prepare every host, and stop the clients that write.");
    }
    match advice(record, facts) {
        Err(refusal) => say(&format!("Not yet: {}", explained(&refusal, Some(record)))),
        Ok(next) if next.is_empty() && record.stage == Stage::Idle => {
            say(&format!("{} runs on every member. You can begin again.", direction.source()));
            say(&advice_line(&Advice::run(Step::Prepare(direction), Hosts::All), Some(record)));
        }
        Ok(next) if next.is_empty() && record.is_adopted => {
            say("metastore runs on every member. Without a record of a move, it is not verified.");
            two_stores(facts).into_iter().for_each(say);
        }
        Ok(next) if next.is_empty() => {
            say(&format!(
                "{} runs on every member. The migration is complete.",
                direction.target()
            ));
            if facts.route == Route::Kubeadm {
                say("If you have not done so yet, run `metastore-migrate kubeadm configure` once.");
            }
        }
        Ok(next) => {
            for command in &next {
                say(&advice_line(command, Some(record)));
            }
        }
    }
}
