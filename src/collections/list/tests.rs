//! Compares lists with a plain `VecDeque`.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Push(End, Vec<Vec<u8>>),
    Pop(End, usize),
    Set(usize, Vec<u8>),
    Insert(usize, Vec<u8>),
    Remove(usize, End, usize),
    Trim(usize, usize),
    Read(usize, usize),
}

fn an_element() -> impl Strategy<Value = Vec<u8>> {
    let len = prop_oneof![
        40 => 0..30usize,
        10 => 240..260usize,
        4 => 500..1500usize,
        1 => 65_500..70_000usize,
    ];
    (0..5u8, len).prop_map(|(byte, len)| vec![byte; len])
}

fn an_end() -> impl Strategy<Value = End> {
    prop_oneof![Just(End::Left), Just(End::Right)]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let some = proptest::collection::vec(an_element(), 0..50);
    let at = any::<usize>;
    let step = prop_oneof![
        4 => (an_end(), some).prop_map(|(end, elements)| Step::Push(end, elements)),
        4 => (an_end(), 0..5usize).prop_map(|(end, count)| Step::Pop(end, count)),
        1 => (an_end(), 0..100usize).prop_map(|(end, count)| Step::Pop(end, count)),
        2 => (at(), an_element()).prop_map(|(at, element)| Step::Set(at, element)),
        2 => (at(), an_element()).prop_map(|(at, element)| Step::Insert(at, element)),
        1 => (at(), an_end(), 0..30usize).prop_map(|(at, end, count)| Step::Remove(at, end, count)),
        1 => (0..10usize, 0..10usize).prop_map(|(left, right)| Step::Trim(left, right)),
        2 => (at(), at()).prop_map(|(from, to)| Step::Read(from, to)),
    ];
    proptest::collection::vec(step, 1..40)
}

fn run(list: &mut List, model: &mut VecDeque<Vec<u8>>, step: Step) {
    let len = model.len();
    match step {
        Step::Push(end, elements) => {
            list.push(end, elements.iter().map(Vec::as_slice));
            for element in elements {
                match end {
                    End::Left => model.push_front(element),
                    End::Right => model.push_back(element),
                }
            }
        }
        Step::Pop(end, count) => {
            let mut popped = Vec::new();
            let rest = list.pop(end, count, |element| popped.push(element.to_vec()));
            let expected: Vec<_> = (0..count)
                .map_while(|_| match end {
                    End::Left => model.pop_front(),
                    End::Right => model.pop_back(),
                })
                .collect();
            assert!(popped == expected && rest.as_ref().is_empty());
        }
        Step::Set(at, element) => {
            let at = at % (len + 1);
            assert_eq!(list.set(at, &element), at < len);
            if at < len {
                model[at] = element;
            }
        }
        Step::Insert(at, element) => {
            let at = at % (len + 1);
            list.insert(at, &element);
            model.insert(at, element);
        }
        Step::Remove(at, from, count) => {
            let Some(element) = model.get(at % len.max(1)).cloned() else { return };
            let mut equal: Vec<usize> = (0..len).filter(|at| model[*at] == element).collect();
            if from == End::Right {
                equal.reverse();
            }
            let found = list.as_ref().positions(&element, from, usize::MAX);
            assert!(found.eq(equal.iter().copied()));
            let near = list.as_ref().positions(&element, from, len / 2);
            let is_near = |at: &usize| match from {
                End::Left => *at < len / 2,
                End::Right => *at >= len - len / 2,
            };
            assert!(near.eq(equal.iter().copied().filter(is_near)));
            equal.truncate(count);
            assert_eq!(list.remove(&element, from, count), equal.len());
            equal.sort_unstable();
            for at in equal.iter().rev() {
                model.remove(*at);
            }
        }
        Step::Trim(left, right) => {
            let keep = left.min(len)..len.saturating_sub(right);
            let rest = list.trim(keep.clone());
            assert!(rest.as_ref().is_empty());
            let keep = keep.start..keep.end.max(keep.start);
            *model = model.drain(keep).collect();
        }
        Step::Read(from, to) => {
            let from = from % (len + 1);
            let range = from..from + to % (len - from + 1);
            let list = list.as_ref();
            assert!(list.iter(range.clone()).eq(model.range(range.clone())));
            assert!(list.iter_back(range.clone()).eq(model.range(range).rev()));
            assert_eq!(list.get(from), model.get(from).map(Vec::as_slice));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 500, ..ProptestConfig::default() })]
    #[test]
    fn a_list_is_a_deque(steps in steps()) {
        let mut list = List::new();
        let mut model = VecDeque::new();
        for step in steps {
            run(&mut list, &mut model, step);
            assert_eq!(list.as_ref().len(), model.len());
            assert_eq!(list.as_ref().is_empty(), model.is_empty());
            assert!(list.as_ref().iter(0..usize::MAX).eq(&model));
            if let List::Packed(bytes) = &list {
                assert!(bytes.len() <= pack::PACKED_MAX);
            }
        }
    }
}

fn numbers(range: Range<usize>) -> Vec<[u8; 8]> {
    range.map(usize::to_be_bytes).collect()
}

#[test]
fn a_long_list_is_trimmed_and_freed_in_slices() {
    let all = numbers(0..200_000);
    for keep in [0..0, 50..150, 10_000..199_000, 3..199_999, 0..200_000, 150_000..usize::MAX] {
        let mut list: List = all.iter().map(|number| &number[..]).collect();
        let mut rest = list.trim(keep.clone());
        let end = keep.end.min(all.len());
        assert!(list.as_ref().iter(0..usize::MAX).eq(&all[keep.start..end]));
        if let List::Big(big) = &mut rest {
            assert_eq!(big.tree.len(), all.len() - (end - keep.start));
            let mut before = big.heap_bytes();
            while big.free_slice() {
                assert!((1..2 << 20).contains(&(before - big.heap_bytes())));
                before = big.heap_bytes();
            }
        }
    }
}

#[test]
fn many_that_are_popped_are_left_to_be_freed() {
    let all = numbers(0..100_000);
    for (end, left) in [(End::Left, 60_000..100_000), (End::Right, 0..40_000)] {
        let mut list: List = all.iter().map(|number| &number[..]).collect();
        let mut popped = 0;
        let rest = list.pop(end, 60_000, |_| popped += 1);
        assert_eq!((popped, rest.as_ref().len()), (60_000, 60_000));
        assert!(list.as_ref().iter(0..usize::MAX).eq(&all[left]));
    }
}

#[test]
fn equal_elements_are_removed_from_an_end_on() {
    // A third of the elements each, some of them in long runs.
    let all: Vec<[u8; 1]> = (0..30_000usize)
        .map(|at| [if at % 300 < 150 { at % 3 } else { at / 50 % 3 } as u8])
        .collect();
    let equal = all.iter().filter(|each| **each == [1]).count();
    for count in [1, 777, equal - 1, equal, usize::MAX] {
        for end in [End::Left, End::Right] {
            let mut list: List = all.iter().map(|each| &each[..]).collect();
            assert_eq!(list.remove(&[1], end, count), count.min(equal));
            let (mut left, mut expected) = (count, all.clone());
            let mut stays = |each: &[u8; 1]| {
                let stays = *each != [1] || left == 0;
                left -= usize::from(!stays);
                stays
            };
            if end == End::Right {
                expected.reverse();
                expected.retain(&mut stays);
                expected.reverse();
            } else {
                expected.retain(&mut stays);
            }
            assert!(list.as_ref().iter(0..usize::MAX).eq(&expected));
        }
    }
}

#[test]
fn memory_is_near_that_of_the_elements() {
    let small: List = [&b"elevenbytes"[..]; 10].into_iter().collect();
    assert!(matches!(&small, List::Packed(bytes) if bytes.len() == 120));
    let big: List = std::iter::repeat_n(&[7; 16][..], 100_000).collect();
    let List::Big(big) = big else { panic!("packed") };
    assert!(big.heap_bytes() * 2 <= 100_000 * 35, "{}", big.heap_bytes());
}

/// Previously, an element of 900 bytes took a page of twice its size.
#[test]
fn large_elements_leave_no_pages_half_empty() {
    for lens in [[600, 600], [900, 900], [1000, 1000], [1300, 1300], [10, 1790], [1000, 800]] {
        for end in [End::Left, End::Right] {
            let mut list = List::new();
            for len in lens.repeat(500) {
                list.push(end, [&vec![7; len][..]]);
            }
            let List::Big(big) = list else { panic!("packed") };
            let (bytes, heap) = (500 * lens.iter().sum::<usize>(), big.heap_bytes());
            assert!(heap < bytes + bytes / 3, "{lens:?}: {heap} for {bytes}");
        }
    }
}
