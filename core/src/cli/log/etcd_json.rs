//! Formats log events as JSON lines with the keys that etcd uses and that log pipelines expect:
//! `level`, `ts`, `caller` and `msg`, followed by the event's own fields.

use std::fmt::{self, Write};

use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

pub(super) struct EtcdJson;

impl<S, N> FormatEvent<S, N> for EtcdJson
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _context: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let level = match *metadata.level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            Level::DEBUG | Level::TRACE => "debug",
        };
        // The string of `ts` is opened here, and closed by the last write.
        write!(line, r#"{{"level":"{level}","ts":""#)?;
        SystemTime.format_time(&mut line)?;
        let file = metadata.file().and_then(|path| path.rsplit("src/").next()).unwrap_or_default();
        let caller = Value::from(format!("{file}:{}", metadata.line().unwrap_or_default()));
        let mut fields = Fields::default();
        event.record(&mut fields);
        let message = Value::from(fields.message);
        writeln!(line, r#"","caller":{caller},"msg":{message}{}}}"#, fields.others)
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    /// The other fields as JSON members, each preceded by a comma.
    others: String,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            (name, value) => {
                // A field that has the name of one of etcd's keys gets an underscore appended.
                let is_taken = ["level", "ts", "caller", "msg"].contains(&name);
                let key = Value::from(if is_taken { format!("{name}_") } else { name.to_owned() });
                // Writing to a string cannot fail.
                let _written = write!(self.others, ",{key}:{value}");
            }
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }
}
