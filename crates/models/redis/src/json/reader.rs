//! Gives a command the values of a JSON document, in the same way whether its whole text is loaded or its chunks are read on
//! demand.

use std::borrow::Cow;

use super::document::Document;
use super::node::Node;
use super::path::{Path, Selector};
use super::seek::Seeker;
use super::select::Selection;
use super::span::Span;
use super::work::{Allowance, Work};
use crate::error::{Done, Stop};
use crate::keys::Keys;

/// The most paths that are sought one by one. Each may read all members of an object, so more are better served by the
/// whole text and its index.
const SOUGHT_PATHS_MAX: usize = 4;

pub(crate) struct Reader<'a, 't, 'v> {
    source: Source<'a, 't, 'v>,
    pub(crate) work: Work<'a>,
}

enum Source<'a, 't, 'v> {
    Text(&'a [u8], Selection<'a>),
    Chunks(Seeker<'a, 't, 'v>),
}

impl Document {
    /// Opens a key's document for a [`Reader`] of these paths, and loads its text if they need all of it.
    pub(crate) fn open_for(
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        paths: &[Path<'_>],
        allowance: &mut Allowance,
    ) -> Result<Option<Self>, Stop> {
        let Some(mut document) = Self::open(keys, key)? else {
            return Ok(None);
        };
        let are_sought = paths.len() <= SOUGHT_PATHS_MAX && paths.iter().all(Path::is_definite);
        // The coordinator would need a round trip for each chunk that it seeks, but fetches all of them in one.
        if are_sought && document.has_summaries() && !keys.spans_shards {
            allowance.earn(document.bytes());
        } else {
            allowance.on(keys.txn).take_input(document.bytes())?;
            document.load(keys)?;
        }
        Ok(Some(document))
    }
}

impl<'a, 't, 'v> Reader<'a, 't, 'v> {
    /// The document must come from [`Document::open_for`], with all paths that will be selected.
    pub(crate) fn new(keys: &'a Keys<'t, 'v>, document: &'a Document, allowance: &'a mut Allowance) -> Self {
        Self {
            source: match document.loaded() {
                Some(text) => Source::Text(text, Selection::new(text)),
                None => Source::Chunks(Seeker::new(keys, document)),
            },
            work: allowance.on(keys.txn),
        }
    }

    pub(crate) fn root(&mut self) -> Result<Span, Stop> {
        match &mut self.source {
            Source::Text(text, _) => Ok(Node::root(text).into()),
            Source::Chunks(seeker) => seeker.root(&mut self.work),
        }
    }

    /// The matches of a path, as if it were the command's only one.
    pub(crate) fn select(&mut self, path: &Path<'_>) -> Result<Vec<Span>, Stop> {
        if let Source::Text(text, selection) = &mut self.source {
            *selection = Selection::new(text);
        }
        self.select_next(path)
    }

    /// The matches of one of many paths, which share an index of the large values.
    pub(crate) fn select_next(&mut self, path: &Path<'_>) -> Result<Vec<Span>, Stop> {
        let work = &mut self.work;
        Ok(match &mut self.source {
            Source::Text(_, selection) => selection
                .select(path, work)?
                .into_iter()
                .map(Span::from)
                .collect(),
            Source::Chunks(seeker) => {
                let root = seeker.root(work)?;
                Vec::from_iter(seeker.follow(root, path.definite_selectors(), work)?)
            }
        })
    }

    /// Accounts for handling a match. Chunks that are read on demand are accounted for then.
    pub(crate) fn visit(&mut self, value: Span) -> Done {
        match self.source {
            Source::Text(..) => self.work.visit(2 * value.bytes()),
            Source::Chunks(_) => Ok(()),
        }
    }

    pub(crate) fn text(&mut self, value: Span) -> Result<Cow<'a, [u8]>, Stop> {
        Ok(match &mut self.source {
            Source::Text(text, _) => text[value.range()].into(),
            Source::Chunks(seeker) => seeker.text(value.range(), &mut self.work)?.into(),
        })
    }

    pub(crate) fn child_count(&mut self, container: Span) -> Result<usize, Stop> {
        match (container.child_count, &mut self.source) {
            (Some(count), _) => Ok(count as usize),
            (None, Source::Text(text, _)) => Ok(Node::root(&text[container.range()]).child_count()),
            (None, Source::Chunks(seeker)) => seeker.child_count(container, &mut self.work),
        }
    }

    /// The element of an array at an index. A negative index has none.
    pub(crate) fn element(&mut self, array: Span, index: i64) -> Result<Option<Span>, Stop> {
        match (usize::try_from(index), &mut self.source) {
            (Err(_), _) => Ok(None),
            (Ok(index), Source::Text(text, _)) => {
                let mut node = Node::root(&text[array.range()]);
                (node.start, node.depth) = (array.start, array.depth);
                Ok(node.children().nth(index).map(Span::from))
            }
            (Ok(_), Source::Chunks(seeker)) => {
                seeker.follow(array, [&Selector::Index(index)], &mut self.work)
            }
        }
    }
}
