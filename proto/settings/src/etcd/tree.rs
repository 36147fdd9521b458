//! Parses a YAML document into a tree with line numbers. Scalars stay text, so `name: 007` keeps
//! its zeros.
//!
//! An alias shares the node of its anchor, but counts toward the size limit as if it were a copy.
//! This keeps a small file with nested aliases from expanding without bound.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_saphyr::granit_parser::{ErrorKind, Event, Parser, ScalarStyle, StrInput};

/// The size limit of a document with its aliases expanded. The size is the length of all scalars,
/// plus [`NODE_BYTES`] for each node.
const BYTES_MAX: usize = 2 << 20;
const NODE_BYTES: usize = 256;
/// The limit on nesting. etcd's own settings need three levels.
const DEPTH_MAX: usize = 16;
/// The most parser events that [`with_spaced_comments`] examines in one pass. This allows four
/// events for each node of the largest document.
const EVENTS_MAX: usize = 4 * BYTES_MAX / NODE_BYTES;
/// The most comments that [`with_spaced_comments`] repairs. Each one costs a pass over the text.
const TIGHT_COMMENTS_MAX: usize = 256;

pub(super) struct Node {
    pub(super) line: usize,
    pub(super) value: Value,
}

pub(super) enum Value {
    Null,
    Scalar(String),
    List(Vec<Rc<Node>>),
    /// Keys and values, in the order of the file.
    Map(Vec<(Rc<Node>, Rc<Node>)>),
}

/// Why a text is not an acceptable YAML document.
pub(super) struct Malformed {
    pub(super) line: usize,
    pub(super) reason: String,
}

/// The first document of the text; `None` if it has none.
pub(super) fn parse(text: &str) -> Result<Option<Rc<Node>>, Malformed> {
    let text = with_spaced_comments(text);
    Builder { parser: Parser::new_from_str(&text), anchors: BTreeMap::new(), bytes: 0 }.read_node(0)
}

/// etcd accepts a comment directly after a quote or a bracket, as in `name: 'a'# first`. The parser
/// does not, so this inserts a space before each comment that the parser rejects for that reason.
fn with_spaced_comments(text: &str) -> String {
    let mut text = text.to_owned();
    for _ in 0..TIGHT_COMMENTS_MAX {
        let error = Parser::new_from_str(&text).take(EVENTS_MAX).find_map(Result::err);
        let error = error.filter(|it| matches!(it.kind(), ErrorKind::CommentNotSeparated));
        let found = error.and_then(|it| text.char_indices().nth(it.marker().index()));
        let Some((at, '#')) = found else { break };
        text.insert(at, ' ');
    }
    text
}

struct Builder<'t> {
    parser: Parser<'t, StrInput<'t>>,
    /// Each finished node that has an anchor, with its expanded size.
    anchors: BTreeMap<usize, (Rc<Node>, usize)>,
    /// The expanded size of the document so far.
    bytes: usize,
}

impl<'t> Builder<'t> {
    /// The next node; `None` at the end of a list, a map or the text.
    fn read_node(&mut self, depth: usize) -> Result<Option<Rc<Node>>, Malformed> {
        let Some((event, line)) = self.next_event()? else { return Ok(None) };
        let malformed = |reason: &str| Malformed { line, reason: reason.to_owned() };
        if depth > DEPTH_MAX {
            return Err(malformed(&format!("it has more than {DEPTH_MAX} levels")));
        }
        let bytes_before = self.bytes;
        let (value, anchor) = match event {
            Event::Alias { anchor_id, .. } => {
                // An anchor is recorded when its node ends, so it is missing inside that node.
                let anchored = self.anchors.get(&anchor_id).cloned();
                let (node, bytes) =
                    anchored.ok_or_else(|| malformed("an alias contains itself"))?;
                self.add_size(bytes, line)?;
                return Ok(Some(node));
            }
            Event::Scalar { value, style, anchor_id, .. } => {
                self.add_size(value.len(), line)?;
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && matches!(&*value, "" | "~" | "null" | "Null" | "NULL");
                (if is_null { Value::Null } else { Value::Scalar(value.into_owned()) }, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => {
                (Value::List(self.read_items(depth)?), anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => {
                let mut items = self.read_items(depth)?.into_iter();
                let pairs = std::iter::from_fn(|| items.next().zip(items.next()));
                (Value::Map(pairs.collect()), anchor_id)
            }
            // The current list or map ends here.
            _ => return Ok(None),
        };
        self.add_size(NODE_BYTES, line)?;
        let node = Rc::new(Node { line, value });
        // The parser gives a node without an anchor the id 0.
        if anchor > 0 {
            self.anchors.insert(anchor, (Rc::clone(&node), self.bytes - bytes_before));
        }
        Ok(Some(node))
    }

    /// Reads nodes up to the end of the current list or map. A map yields keys and values
    /// alternately.
    fn read_items(&mut self, depth: usize) -> Result<Vec<Rc<Node>>, Malformed> {
        let mut items = Vec::new();
        while let Some(item) = self.read_node(depth + 1)? {
            items.push(item);
        }
        Ok(items)
    }

    /// The next event that begins or ends a node, and its line.
    fn next_event(&mut self) -> Result<Option<(Event<'t>, usize)>, Malformed> {
        for event in self.parser.by_ref() {
            let (event, span) = event
                .map_err(|error| Malformed { line: error.marker().line(), reason: error.info() })?;
            if event.is_node()
                || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. })
            {
                return Ok(Some((event, span.start.line())));
            }
        }
        Ok(None)
    }

    /// Adds `bytes` to the size of the document, and fails if the size exceeds the limit.
    fn add_size(&mut self, bytes: usize, line: usize) -> Result<(), Malformed> {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            let reason = "it has too many values, or aliases that expand to too many".to_owned();
            return Err(Malformed { line, reason });
        }
        Ok(())
    }
}
