//! Random documents and changes, compared with the same changes of serde_json's tree.

use super::*;
use crate::extensions::model::{check_json, check_lookups, check_portions};
use fastrand::Rng;
use serde_json::{Value, json};

fn rng() -> Rng {
    Rng::with_seed(std::env::var("LARDER_TEST_SEED").map_or(1, |seed| seed.parse().unwrap()))
}

fn name(rng: &mut Rng) -> String {
    let rare = ["\"]", "\\", "a name that is too long for any run of a tree", "é,}"];
    if rng.u8(..8) == 0 { rare[rng.usize(..4)].to_owned() } else { rng.char('a'..'m').to_string() }
}

fn random(rng: &mut Rng, depth: usize) -> Value {
    match rng.u8(..if depth == 0 { 4 } else { 10 }) {
        0 => json!(rng.i64(..) >> rng.u8(..64)),
        1 => json!(rng.u8(..9)),
        2 => json!(name(rng)),
        3 => [json!(null), json!(true), json!(rng.f64()), json!(u64::MAX)][rng.usize(..4)].clone(),
        4..7 => (0..rng.u8(..12)).map(|_| random(rng, depth - 1)).collect(),
        _ => (0..rng.u8(..12)).map(|_| (name(rng), random(rng, depth - 1))).collect(),
    }
}

fn text(value: &Value) -> Vec<u8> {
    parse(value.to_string().as_bytes()).unwrap()
}

/// Makes the same random changes in a plan and in the model, to any number of values within `found`.
fn change(rng: &mut Rng, plan: &mut Plan, found: &Match<'_>, model: &mut Value) {
    let children: Vec<_> = found.value.children().map(|it| found.descend(it)).collect();
    let (start, len) = (rng.usize(..=children.len()), children.len());
    match (rng.u8(..8), model) {
        (0, Value::Array(elements)) => {
            let end = rng.usize(start..=len);
            plan.remove_elements(found, start..end);
            elements.drain(start..end);
        }
        (1..3, Value::Array(elements)) => {
            for at in start..start + rng.usize(1..6) {
                elements.insert(at, random(rng, at % 2));
                plan.insert_element(found, start, &text(&elements[at])).unwrap();
            }
        }
        (_, model) => {
            let mut children = children.iter();
            let mut stays = |model: &mut Value| {
                let (child, choice) = (children.next().unwrap(), rng.u8(..20));
                match choice {
                    0 => plan.remove(child),
                    1 => {
                        *model = random(rng, 2);
                        plan.replace(child, text(model)).unwrap();
                    }
                    2..8 => change(rng, plan, child, model),
                    _ => {}
                }
                choice > 0
            };
            match model {
                Value::Array(elements) => elements.retain_mut(stays),
                Value::Object(members) => members.retain(|_, value| stays(value)),
                _ => {}
            }
        }
    }
}

#[test]
fn edits_give_what_the_model_does_and_leave_copies_alone() {
    let rng = &mut rng();
    for _ in 0..100 {
        let mut model = random(rng, 3);
        let mut document = Document::new(&text(&model));
        for _ in 0..20 {
            let (copy, mut plan) = (
                rng.bool().then(|| (document.clone(), text(&model))),
                Plan::new(Work::unlimited()),
            );
            let root = Path::DEFAULT.select(document.root(), &mut plan.work).unwrap().remove(0);
            change(rng, &mut plan, &root, &mut model);
            if let Value::Object(members) = &mut model {
                let (name, value) = (format!("n{}", rng.u32(..)), random(rng, 1));
                let path = Path::parse(name.as_bytes()).unwrap();
                plan.set(root.value, &path, &text(&value), Condition::IfAbsent).unwrap();
                members.insert(name, value);
            }
            plan.apply(&mut document);
            assert_eq!(str::from_utf8(&document.root().text()), str::from_utf8(&text(&model)));
            assert!(copy.is_none_or(|(copy, before)| copy.root().text() == before));
            check_lookups(document.root());
        }
        check_portions(&document);
    }
}

#[test]
fn text_and_tree_agree_on_any_path() {
    let rng = &mut rng();
    let steps = [
        ".a",
        ".z",
        "..b",
        ".*",
        "..*",
        "[0]",
        "[-1,0,0]",
        "[1::2]",
        "['a',\"c\"]",
        "[?(@>3||@.a==$.b)]",
        "[?@=~'^[a-d]']",
        "[?(@..c&&@!=1)]",
    ];
    for _ in 0..1500 {
        let path: String = (0..rng.u8(..4)).map(|_| steps[rng.usize(..steps.len())]).collect();
        let mut input = format!("{}\n${path}\n{}", random(rng, 3), random(rng, 1)).into_bytes();
        check_json(&input);
        let damaged = input.len() - 1 - rng.usize(..input.len().min(60));
        input[damaged] = rng.u8(..);
        check_json(&input);
    }
}

#[test]
fn a_queue_in_a_document_takes_no_more_memory_over_time() {
    let mut document = Document::new(&text(&(1000..2000).collect()));
    let (before, rng) = (document.memory(), &mut rng());
    for _ in 0..20_000 {
        let (mut plan, at) = (Plan::new(Work::unlimited()), rng.usize(..1000));
        let root = Path::DEFAULT.select(document.root(), &mut plan.work).unwrap().remove(0);
        plan.remove_elements(&root, at..at + 1);
        plan.insert_element(&root, 1000, b"1234").unwrap();
        plan.apply(&mut document);
    }
    assert!(document.memory() < 2 * before);
}
