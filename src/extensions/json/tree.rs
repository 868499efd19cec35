//! Large arrays and objects, cut into pieces that can be found and rewritten alone.
//!
//! A **run** has consecutive children of about a kilobyte in all, as the text of a small array or object. A child that
//! is too long for a run stands alone, and may be a tree itself. So a tree takes little more memory than its text,
//! however small its values are. Copies share all runs, and a write replaces only those that it changes.

use super::edit::{Change, Cursor, Edit, replacement, rewrite};
use super::text::{Children, close, inner, is_container, label_len, name_of, value_len};
use crate::collections::pack::allocated;
use crate::collections::{self, Relocate};
use std::sync::LazyLock;
use triomphe::Arc;
use twox_hash::XxHash3_64;

/// The reference count of a shared allocation.
const COUNT_BYTES: usize = size_of::<usize>();
/// Maximum length of a new run. Writes may double that before the run is cut again. Unit tests get trees from small
/// documents.
const RUN_BYTES: usize = if cfg!(any(test, fuzzing)) { 16 } else { 1024 - COUNT_BYTES };
/// A longer array or object becomes a tree, and one of half this length becomes text again.
const TEXT_BYTES_MAX: usize = 4 * RUN_BYTES;
/// So many runs are freed at once.
const FREED_RUNS: usize = 1024;

/// A JSON value that owns its memory.
#[derive(Clone)]
pub(crate) enum Document {
    Text(Arc<[u8]>),
    Tree(Arc<Tree>),
}

/// An array or object with at least one child.
#[derive(Clone, Default)]
pub(crate) struct Tree {
    pub(super) is_object: bool,
    pub(super) runs: Vec<Run>,
    /// The [`fingerprint`] of each member's name. Searching these is hundreds of times faster than scanning the text.
    pub(super) names: Vec<u16>,
    /// The sums of [`Run::text_len`] and of [`Run::heap_bytes`].
    runs_text_len: usize,
    runs_heap_bytes: usize,
}

#[derive(Clone)]
pub(super) struct Run {
    /// The position of its first child.
    pub(super) first: u32,
    count: u32,
    pub(super) body: Body,
}

#[derive(Clone)]
pub(super) enum Body {
    /// The text of an array or object with just these children.
    Short(Arc<[u8]>),
    Long(Arc<LongChild>),
}

#[derive(Clone)]
pub(super) struct LongChild {
    pub(super) label: Box<[u8]>,
    pub(super) value: Document,
}

/// Returns a short hash of a quoted name. Its seed is random, so that no client can choose names that collide.
pub(super) fn fingerprint(name: &[u8]) -> u16 {
    static SEED: LazyLock<u64> = LazyLock::new(|| fastrand::u64(..));
    XxHash3_64::oneshot_with_seed(*SEED, name) as u16
}

impl Document {
    /// Returns the document with a text that `parse` has returned.
    pub(crate) fn new(text: &[u8]) -> Self {
        if text.len() > TEXT_BYTES_MAX && is_container(text) {
            Document::Tree(Arc::new(Tree::cut(text)))
        } else {
            Document::Text(text.into())
        }
    }

    pub(super) fn text_len(&self) -> usize {
        match self {
            Document::Text(text) => text.len(),
            Document::Tree(tree) => tree.text_len(),
        }
    }

    pub(super) fn memory(&self) -> usize {
        match self {
            Document::Text(text) => allocated(COUNT_BYTES + text.len()),
            Document::Tree(tree) => tree.memory(),
        }
    }

    /// Applies edits. `depth` is the length of this value's location.
    pub(super) fn edit(&mut self, edits: &[Edit], depth: usize) {
        if edits.is_empty() {
            return;
        }
        if let Some(text) = replacement(edits, depth) {
            *self = Document::new(text);
            return;
        }
        let mut changed = Vec::new();
        match self {
            Document::Text(text) => {
                changed.reserve(2 * text.len());
                rewrite(text, edits, depth, &mut changed);
            }
            Document::Tree(tree) => {
                Arc::make_mut(tree).edit(edits, depth);
                if tree.text_len() > TEXT_BYTES_MAX / 2 {
                    return;
                }
                tree.read(&mut Window::all(&mut |piece| changed.extend_from_slice(piece)));
            }
        }
        *self = Document::new(&changed);
    }

    pub(super) fn read(&self, window: &mut Window<'_>) {
        match self {
            Document::Text(text) => window.pass(text),
            Document::Tree(tree) => tree.read(window),
        }
    }

    /// Frees some runs, unless a copy shares them. Returns whether there are more.
    pub(super) fn free_runs(&mut self) -> bool {
        let Document::Tree(tree) = self else { return false };
        let Some(tree) = Arc::get_mut(tree) else { return false };
        let goal = tree.runs_heap_bytes.saturating_sub(FREED_RUNS * RUN_BYTES);
        while tree.runs_heap_bytes > goal
            && let Some(mut run) = tree.runs.pop()
        {
            tree.runs_heap_bytes -= run.heap_bytes();
            if let Body::Long(child) = &mut run.body
                && Arc::get_mut(child).is_some_and(|child| child.value.free_runs())
            {
                tree.runs_heap_bytes += run.heap_bytes();
                tree.runs.push(run);
            }
        }
        !tree.runs.is_empty()
    }
}

/// Takes a range of a document's text, piece by piece.
pub(super) struct Window<'t> {
    /// The bytes before the range that are still to come, and those within it.
    pub(super) skipped: usize,
    pub(super) wanted: usize,
    pub(super) take: &'t mut dyn FnMut(&[u8]),
}

impl<'t> Window<'t> {
    pub(super) fn all(take: &'t mut dyn FnMut(&[u8])) -> Self {
        Window { skipped: 0, wanted: usize::MAX, take }
    }

    fn pass(&mut self, piece: &[u8]) {
        let (before, rest) = piece.split_at(self.skipped.min(piece.len()));
        let within = &rest[..self.wanted.min(rest.len())];
        (self.skipped, self.wanted) = (self.skipped - before.len(), self.wanted - within.len());
        (self.take)(within);
    }
}

impl Run {
    /// Returns the length of its children, each with a comma.
    fn text_len(&self) -> usize {
        match &self.body {
            Body::Short(text) => text.len() - 1,
            Body::Long(child) => child.label.len() + child.value.text_len() + 1,
        }
    }

    fn heap_bytes(&self) -> usize {
        match &self.body {
            Body::Short(text) => allocated(COUNT_BYTES + text.len()),
            Body::Long(child) => {
                let own = allocated(COUNT_BYTES + size_of::<LongChild>());
                own + allocated(child.label.len()) + child.value.memory()
            }
        }
    }

    fn end(&self) -> usize {
        (self.first + self.count) as usize
    }
}

impl Tree {
    /// Returns the tree of the array or object with which `text` begins.
    fn cut(text: &[u8]) -> Self {
        let mut tree = Tree { is_object: text[0] == b'{', ..Tree::default() };
        // The short children since `start` are in no run yet. A separator precedes `start` and `at`.
        let (mut start, mut at, mut count) = (1, 1, 0);
        while !matches!(text[at - 1], b']' | b'}') {
            let (label, rest) = text[at..].split_at(label_len(&text[at..], tree.is_object));
            tree.names.extend(tree.is_object.then(|| fingerprint(name_of(label))));
            // Seeking the end of a large container first would scan it once for each level of nesting.
            let seen = if is_container(rest) { rest.len().min(TEXT_BYTES_MAX) } else { rest.len() };
            let len = value_len(&rest[..seen]);
            let end = len.map_or(usize::MAX, |len| at + label.len() + len + 1);
            if count > 0 && end - start >= RUN_BYTES {
                tree.push_children(&text[start..at - 1], count);
                (start, count) = (at, 0);
            }
            if end - start < RUN_BYTES {
                (at, count) = (end, count + 1);
                continue;
            }
            let value = match len {
                Some(len) => Document::Text(rest[..len].into()),
                None => Document::Tree(Arc::new(Tree::cut(rest))),
            };
            at += label.len() + value.text_len() + 1;
            start = at;
            tree.push(Body::Long(Arc::new(LongChild { label: label.into(), value })), 1);
        }
        if count > 0 {
            tree.push_children(&text[start..at - 1], count);
        }
        tree.runs.shrink_to_fit();
        tree.names.shrink_to_fit();
        tree
    }

    fn brackets(&self) -> [u8; 2] {
        if self.is_object { *b"{}" } else { *b"[]" }
    }

    pub(super) fn len(&self) -> usize {
        self.runs.last().map_or(0, Run::end)
    }

    pub(super) fn text_len(&self) -> usize {
        self.runs_text_len + 1
    }

    /// Returns the memory that the tree takes, without the spare capacity of its lists: a copy has none, and the charge of
    /// a key must not change when it is copied on a write.
    pub(super) fn memory(&self) -> usize {
        let lists =
            allocated(size_of_val(&self.runs[..])) + allocated(size_of_val(&self.names[..]));
        allocated(COUNT_BYTES + size_of::<Tree>()) + lists + self.runs_heap_bytes
    }

    /// Returns the index of the run with the child at a position, or of the last run.
    pub(super) fn run_of(&self, position: usize) -> usize {
        self.runs.partition_point(|run| run.first as usize <= position).saturating_sub(1)
    }

    pub(super) fn read(&self, window: &mut Window<'_>) {
        let [open, close] = self.brackets();
        window.pass(&[open]);
        for (index, run) in self.runs.iter().enumerate() {
            if window.wanted == 0 {
                return;
            }
            if index > 0 {
                window.pass(b",");
            }
            match &run.body {
                _ if window.skipped >= run.text_len() => window.skipped -= run.text_len() - 1,
                Body::Short(text) => window.pass(inner(text)),
                Body::Long(child) => {
                    window.pass(&child.label);
                    child.value.read(window);
                }
            }
        }
        window.pass(&[close]);
    }

    /// Appends a run. Short neighbours are joined, or removals would leave ever smaller runs.
    fn push(&mut self, mut body: Body, mut count: u32) {
        if let Body::Short(text) = &body
            && let Some(Run { body: Body::Short(last), .. }) = self.runs.last()
            && last.len() + text.len() <= RUN_BYTES
        {
            body = Body::Short([&last[..last.len() - 1], b",", &text[1..]].concat().into());
            if let Some(last) = self.runs.pop() {
                self.subtract(&last);
                count += last.count;
            }
        }
        let run = Run { first: self.len() as u32, count, body };
        self.runs_text_len += run.text_len();
        self.runs_heap_bytes += run.heap_bytes();
        self.runs.push(run);
    }

    fn subtract(&mut self, run: &Run) {
        self.runs_text_len -= run.text_len();
        self.runs_heap_bytes -= run.heap_bytes();
    }

    /// Appends children that fit into a run, with commas between them.
    fn push_children(&mut self, children: &[u8], count: u32) {
        let [open, close] = self.brackets();
        self.push(Body::Short([&[open], children, &[close]].concat().into()), count);
    }

    /// Appends the children of an array or object of any length. `count` is their number, if that is known.
    fn push_container(&mut self, text: &[u8], count: Option<u32>) {
        if text.len() > 2 * RUN_BYTES {
            Tree::cut(text).runs.into_iter().for_each(|run| self.push(run.body, run.count));
        } else if !inner(text).is_empty() {
            let count = count.unwrap_or_else(|| Children::of(text).count() as u32);
            self.push(Body::Short(text.into()), count);
        }
    }

    /// Appends the children that are inserted at a position.
    fn push_inserted(&mut self, cursor: &mut Cursor<'_>, position: usize) {
        if cursor.inserts_at(position) {
            let [open, bracket] = self.brackets();
            let mut text = vec![open];
            cursor.write_inserted(position, &mut text);
            close(&mut text, bracket);
            self.push_container(&text, None);
        }
    }

    /// Rebuilds the runs from the first edit to the last.
    fn edit(&mut self, edits: &[Edit], depth: usize) {
        /// Stands in for a run that is being rebuilt. A clone of the run would make the write copy its long child.
        static VACANT: LazyLock<Arc<[u8]>> = LazyLock::new(|| b"[]"[..].into());
        let is_reshaping = |edit: &&Edit| {
            edit.location.len() == depth + 1 && !matches!(edit.change, Change::Replace(_))
        };
        let reshaping = edits.iter().filter(is_reshaping);
        let keeps_count = reshaping.clone().next().is_none();
        let mut cursor = Cursor::new(edits, depth);
        // The run before takes part, so that it can be joined with one that shrinks.
        let start = self.run_of(cursor.next_position(0).unwrap_or(0));
        let start = start.saturating_sub(usize::from(!keeps_count));
        let (mut end, mut position) = (start, self.runs[start].first);
        let (mut new, mut text) =
            (Tree { is_object: self.is_object, ..Tree::default() }, Vec::new());
        while let Some(run) = self.runs.get_mut(end)
            && let Some(next) = cursor.next_position(run.first as usize)
        {
            let run =
                Run { body: std::mem::replace(&mut run.body, Body::Short(VACANT.clone())), ..*run };
            let (first, run_end) = (run.first as usize, run.end());
            self.subtract(&run);
            match run.body {
                body if next >= run_end => new.push(body, run.count),
                Body::Short(old) => {
                    text.clear();
                    text.reserve(2 * old.len());
                    cursor.rewrite(&old, first, &mut text);
                    new.push_container(&text, keeps_count.then_some(run.count));
                }
                Body::Long(mut child) => {
                    new.push_inserted(&mut cursor, first);
                    if let Some(edits) = cursor.take(first) {
                        Arc::make_mut(&mut child).value.edit(edits, depth + 1);
                        new.push(Body::Long(child), 1);
                    }
                }
            }
            new.push_inserted(&mut cursor, run_end);
            end += 1;
        }
        self.runs_text_len += new.runs_text_len;
        self.runs_heap_bytes += new.runs_heap_bytes;
        let renumbered = if keeps_count { new.runs.len() } else { usize::MAX };
        self.runs.splice(start..end, new.runs);
        for run in self.runs[start..].iter_mut().take(renumbered) {
            run.first = position;
            position += run.count;
        }
        self.runs.shrink_to(2 * self.runs.len());
        if self.is_object && !keeps_count {
            self.edit_names(reshaping, depth);
        }
    }

    /// Follows the insertions and removals of members.
    fn edit_names<'e>(&mut self, edits: impl Iterator<Item = &'e Edit>, depth: usize) {
        // The names from `unmoved` on have yet to close the gap that removals have left.
        let (mut unmoved, mut gap) = (0, 0);
        for edit in edits {
            match &edit.change {
                Change::Insert(member) => {
                    self.names.push(fingerprint(name_of(&member[..label_len(member, true)])));
                }
                Change::Remove(count) => {
                    let position = edit.location[depth] as usize;
                    self.names.copy_within(unmoved..position, unmoved - gap);
                    (unmoved, gap) = (position + count, gap + count);
                }
                Change::Replace(_) => {}
            }
        }
        self.names.drain(unmoved - gap..unmoved);
        self.names.shrink_to(2 * self.names.len());
    }
}

impl Relocate for Document {
    fn relocate(&mut self, cursor: &mut collections::Cursor) {
        let tree = match self {
            Document::Text(text) => return text.relocate(cursor),
            Document::Tree(tree) => cursor.move_arc(tree),
        };
        let Some(Tree { runs, names, .. }) = tree else { return };
        cursor.move_buffer(names);
        cursor.move_buffer(runs);
        cursor.each(runs.len(), &mut |cursor, at| match &mut runs[at].body {
            Body::Short(text) => text.relocate(cursor),
            Body::Long(child) => {
                if cursor.moves(size_of::<LongChild>()) && child.is_unique() {
                    *child = Arc::new(LongChild::clone(child));
                }
                Arc::get_mut(child).into_iter().for_each(|it| it.value.relocate(cursor));
            }
        });
    }
}
