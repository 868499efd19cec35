//! Compares trees of tiny pages with a plain vector, and checks all invariants after each step.

use proptest::prelude::*;

use super::*;
use crate::collections::pack;

/// Elements, in pages and nodes so small that a few of them make a deep tree.
struct Tiny;

impl Layout for Tiny {
    type Key = [u8; 2];
    type Record<'a> = &'a [u8];
    const PAGE: usize = 48;
    const FAN: usize = 5;

    fn len(bytes: &[u8]) -> usize {
        pack::first(bytes).map_or(0, |(element, _)| pack::size_of(element.len()))
    }

    fn key(bytes: &[u8]) -> [u8; 2] {
        key(element(bytes))
    }

    fn size(record: &[u8]) -> usize {
        pack::size_of(record.len())
    }

    fn insert(page: &mut Vec<u8>, at: usize, record: &[u8]) {
        pack::insert(page, at, record);
    }
}

fn element(record: &[u8]) -> &[u8] {
    pack::first(record).unwrap().0
}

fn key(element: &[u8]) -> [u8; 2] {
    let at = |at| element.get(at).copied().unwrap_or_default();
    [at(0), at(1)]
}

/// Checks what is below a node, and returns its height.
fn check_children(children: &Children<[u8; 2]>) -> usize {
    assert!(children.len() <= Tiny::FAN);
    let heights = children.iter().map(|child| match &child.below {
        Below::Page(page) => {
            let records: Vec<&[u8]> = pack::iter(page).collect();
            assert_eq!(child.count, records.len());
            assert_eq!(child.key, key(records[0]));
            assert!(page.len() <= Tiny::PAGE || records.len() == 1, "{} bytes", page.len());
            assert!(
                page.capacity() <= pack::allocated(page.len().max(Tiny::PAGE)) + Tiny::PAGE / 4
            );
            0
        }
        Below::Node(below) => {
            assert_eq!(child.count, node::count(below));
            assert_eq!(child.key, below[0].key);
            1 + check_children(below)
        }
    });
    let heights: Vec<usize> = heights.collect();
    assert!(heights.iter().all(|height| *height == heights[0]));
    heights.first().copied().unwrap_or(0)
}

fn check(tree: &Tree<Tiny>, model: &[Vec<u8>]) {
    let height = check_children(&tree.root);
    assert!(height == 0 || tree.root.len() > 1);
    assert_eq!(tree.heap_bytes(), node::heap_bytes(&tree.root));
    assert_eq!(tree.len(), model.len());
    assert!(records(tree, 0..usize::MAX).map(element).eq(model));
}

#[derive(Clone, Debug)]
enum Step {
    PushFront(Vec<u8>),
    PushBack(Vec<u8>),
    Insert(usize, Vec<u8>),
    InsertSome(usize, Vec<Vec<u8>>),
    Replace(usize, Vec<u8>),
    Remove(usize),
    RemoveRange(usize, usize),
    Cut(usize, usize),
    /// Of the records from a rank to the end of their page, those with a first byte that is a multiple.
    Sift(usize, u8),
    Read(usize, usize),
}

fn an_element() -> impl Strategy<Value = Vec<u8>> {
    let long = prop_oneof![4 => 250..300usize, 1 => 4080..4110usize];
    let len = prop_oneof![8 => 0..8usize, 2 => 8..40usize, 1 => 40..70usize, 1 => long];
    (any::<u8>(), len).prop_map(|(byte, len)| vec![byte; len])
}

fn a_step() -> impl Strategy<Value = Step> {
    let some = || proptest::collection::vec(an_element(), 0..60);
    let rank = any::<usize>;
    prop_oneof![
        2 => an_element().prop_map(Step::PushFront),
        2 => an_element().prop_map(Step::PushBack),
        4 => (rank(), an_element()).prop_map(|(at, element)| Step::Insert(at, element)),
        2 => (rank(), some()).prop_map(|(at, elements)| Step::InsertSome(at, elements)),
        4 => (rank(), an_element()).prop_map(|(at, element)| Step::Replace(at, element)),
        6 => rank().prop_map(Step::Remove),
        1 => (rank(), rank()).prop_map(|(from, to)| Step::RemoveRange(from, to)),
        1 => (rank(), rank()).prop_map(|(from, to)| Step::Cut(from, to)),
        2 => (rank(), 1..5u8).prop_map(|(from, of)| Step::Sift(from, of)),
        2 => (rank(), rank()).prop_map(|(from, to)| Step::Read(from, to)),
    ]
}

fn run(tree: &mut Tree<Tiny>, model: &mut Vec<Vec<u8>>, step: Step) {
    let len = model.len();
    let range = |from: usize, to: usize| {
        let from = from % (len + 1);
        from..from + to % (len - from + 1)
    };
    match step {
        Step::PushFront(element) => {
            tree.push_front(&element);
            model.insert(0, element);
        }
        Step::PushBack(element) => {
            tree.push_back(&element);
            model.push(element);
        }
        Step::Insert(at, element) => {
            let at = at % (len + 1);
            tree.insert(&tree.position(at), &element);
            model.insert(at, element);
        }
        Step::InsertSome(at, elements) => {
            let at = at % (len + 1);
            for (index, element) in elements.iter().enumerate() {
                tree.insert(&tree.position(at + index), element);
            }
            model.splice(at..at, elements);
        }
        Step::Replace(at, element) if len > 0 => {
            tree.replace(&tree.position(at % len), &element);
            model[at % len] = element;
        }
        Step::Remove(at) if len > 0 => {
            tree.remove(&tree.position(at % len));
            model.remove(at % len);
        }
        Step::RemoveRange(from, to) => {
            // Mostly a few, so that the list grows long.
            let range = range(from, if to % 4 == 0 { to } else { to % 10 });
            tree.remove_range(range.clone());
            model.drain(range);
        }
        Step::Cut(from, to) => {
            let range = range(from, if to % 4 == 0 { to } else { to % 10 });
            let cut = tree.cut(range.clone());
            check(&cut, &model.drain(range).collect::<Vec<_>>());
        }
        Step::Sift(at, of) if len > 0 => {
            let (at, mut seen) = (at % len, 0);
            assert!(tree.page_start(at) <= at);
            let should_remove = |element: &[u8]| element.first().is_some_and(|byte| byte % of == 0);
            let removed = tree.sift(at, |record| {
                assert_eq!(element(record), model[at + seen]);
                seen += 1;
                should_remove(element(record))
            });
            let rest = model.split_off(at + seen);
            let mut page = model.split_off(at);
            page.retain(|element| !should_remove(element));
            assert_eq!(removed, seen - page.len());
            model.extend(page.into_iter().chain(rest));
        }
        Step::Read(from, to) => {
            let range = range(from, to);
            assert!(records(tree, range.clone()).map(element).eq(&model[range.clone()]));
            assert!(
                tree.iter_back(range.clone()).map(element).eq(model[range.clone()].iter().rev())
            );
            let pages = tree.pages(range.start).flat_map(pack::iter);
            assert!(pages.eq(&model[range.start..]));
            assert_eq!(
                tree.get(range.start).map(element),
                model.get(range.start).map(Vec::as_slice)
            );
            let position = tree.position(range.start);
            assert_eq!(tree.rank(&position), range.start);
            assert_eq!(tree.at(&position), tree.get(range.start));
        }
        Step::Replace(..) | Step::Remove(_) | Step::Sift(..) => {
            // On an empty tree nothing happens.
            tree.remove(&Position::default());
            tree.replace(&Position::default(), b"x");
        }
    }
}

proptest! {
    #[test]
    fn a_tree_is_a_vector(steps in proptest::collection::vec(a_step(), 1..150)) {
        let mut tree = Tree::default();
        let mut model = Vec::new();
        for step in steps {
            run(&mut tree, &mut model, step);
            check(&tree, &model);
        }
        let mut clone = tree.clone();
        check(&clone, &model);
        run(&mut clone, &mut model.clone(), Step::PushBack(vec![1; 9]));
        assert_eq!(clone.heap_bytes(), node::heap_bytes(&clone.root));
        while tree.free_slice() {
            check(&tree, &model[..tree.len()]);
        }
        assert_eq!(tree.heap_bytes(), 0);
    }

    #[test]
    fn clones_change_independently(
        steps in proptest::collection::vec((a_step(), 0..3usize, 0..20usize), 1..150)
    ) {
        let mut all: [(Tree<Tiny>, Vec<Vec<u8>>); 3] = Default::default();
        for (step, at, original) in steps {
            if let Some(original) = all.get(original) {
                all[at] = original.clone();
            }
            let (tree, model) = &mut all[at];
            run(tree, model, step);
            all.iter().for_each(|(tree, model)| check(tree, model));
        }
        for (mut tree, model) in all {
            check(&tree, &model);
            while tree.free_slice() {}
            assert_eq!(tree.heap_bytes(), 0);
        }
    }

    #[test]
    fn a_sorted_tree_finds_what_is_there(
        members in proptest::collection::vec(proptest::collection::vec(97..100u8, 0..6), 1..400)
    ) {
        let mut tree: Tree<Tiny> = Tree::default();
        let mut model = std::collections::BTreeSet::new();
        for member in members {
            let found = tree.find(key(&member), |record| element(record).cmp(&member));
            let rank = model.range(..member.clone()).count();
            assert_eq!(found.is_ok(), model.contains(&member));
            match found {
                Ok(position) => {
                    assert_eq!(tree.rank(&position), rank);
                    assert_eq!(element(tree.at(&position).unwrap()), member);
                    tree.remove(&position);
                    model.remove(&member);
                }
                Err(position) => {
                    assert_eq!(tree.rank(&position), rank);
                    tree.insert(&position, &member);
                    model.insert(member);
                }
            }
            let all: Vec<Vec<u8>> = model.iter().cloned().collect();
            check(&tree, &all);
            // Ends of ranges: the first record from "b" on, and the first after all that begin with "b".
            let below = |record: &[u8]| element(record) < &b"b"[..];
            let upto = |record: &[u8]| element(record) < &b"c"[..];
            let order = |less| if less { Ordering::Less } else { Ordering::Greater };
            let first = tree.find([b'b', 0], |record| order(below(record))).unwrap_err();
            let behind = tree.find([b'b', 255], |record| order(upto(record))).unwrap_err();
            assert_eq!(tree.rank(&first), all.partition_point(|member| member[..] < b"b"[..]));
            assert_eq!(tree.rank(&behind), all.partition_point(|member| member[..] < b"c"[..]));
        }
    }
}

#[test]
fn nothing_happens_to_an_empty_tree() {
    let mut tree: Tree<Tiny> = Tree::default();
    assert!(tree.is_empty() && !tree.free_slice() && tree.get(0).is_none());
    assert!(tree.find([0; 2], |_| Ordering::Equal).is_err());
    tree.remove_range(0..5);
    assert!(tree.cut(3..7).is_empty() && records(&tree, 2..9).next().is_none());
    assert_eq!(tree.iter_back(0..usize::MAX).len(), 0);
}

#[test]
fn sequences_leave_full_pages() {
    let fill = |tree: &Tree<Tiny>| {
        let pages: Vec<usize> = tree.pages(0).map(<[u8]>::len).collect();
        pages.iter().sum::<usize>() * 100 / pages.len() / Tiny::PAGE
    };
    let mut trees: [Tree<Tiny>; 4] = Default::default();
    (0..100).for_each(|_| trees[2].push_back(b"abc"));
    for index in 0..1000 {
        trees[0].push_back(b"abc");
        trees[1].push_front(b"abc");
        let middle = trees[2].position(50 + index);
        trees[2].insert(&middle, b"abc");
        let any = trees[3].position(fastrand::usize(..=trees[3].len()));
        trees[3].insert(&any, b"abc");
    }
    assert!(fill(&trees[0]) > 98 && fill(&trees[1]) > 98);
    assert!(fill(&trees[2]) > 70 && fill(&trees[3]) > 70);
}

/// Returns the records of a range of ranks, in order.
fn records<L: Layout>(
    tree: &Tree<L>,
    ranks: std::ops::Range<usize>,
) -> impl Iterator<Item = &[u8]> {
    let of_page = |mut rest| {
        std::iter::from_fn(move || {
            let record;
            (record, rest) = node::first::<L>(rest)?;
            Some(record)
        })
    };
    iter::Pages::new(tree, ranks.start).flat_map(of_page).take(ranks.len())
}
