//! Libraries of one server and of several that exchange them.

use super::*;
use crate::script::Engine;

fn library(name: &str, functions: &[&str]) -> Library {
    let function = |name: &&str| Function {
        name: (*name).to_owned(),
        description: None,
        flags: Flags::default(),
    };
    let code = functions.join(" ");
    let functions = functions.iter().map(function).collect();
    let (name, code) = (name.to_owned(), Bytes::from(code));
    let (digest, stamp) = (digest(&code), AtomicU64::default());
    Library { number: 0, name, code, digest, functions, stamp }
}

#[test]
fn a_change_can_be_taken_back() {
    let libraries = Libraries::default();
    libraries.add(vec![library("a", &["f"]), library("b", &["g"])], false, false).unwrap();
    let before = libraries.all();
    libraries.add(vec![library("a", &["h"]), library("c", &["i"])], true, true).unwrap();
    let after = libraries.all();
    libraries.add(vec![library("d", &["g"])], false, false).unwrap();
    libraries.take_back(&before, &after);
    assert_eq!(names(&libraries), ["a", "d"], "there is another function g now");
    assert!(libraries.find(b"f").is_some() && libraries.find(b"h").is_none());
}

#[test]
fn a_change_that_was_taken_back_is_reverted_where_it_was_accepted() {
    let (coordinator, node) = (Libraries::default(), Libraries::default());
    coordinator.add(vec![library("a", &["f"]), library("b", &["g"])], false, false).unwrap();
    hear(&node, &coordinator);
    let before = coordinator.all();
    coordinator.add(vec![library("a", &["h"])], true, true).unwrap();
    hear(&node, &coordinator);
    coordinator.take_back(&before, &coordinator.all());
    hear(&coordinator, &node);
    hear(&node, &coordinator);
    for libraries in [coordinator, node] {
        assert_eq!(names(&libraries), ["a", "b"]);
        assert!(libraries.find(b"f").is_some());
    }
}

#[test]
fn no_library_returns_after_many_were_flushed() {
    let (flushed, other) = (Libraries::default(), Libraries::default());
    for libraries in [&other, &flushed] {
        let names = (0..REMOVED_MAX + 5).map(|number| format!("l{number}"));
        libraries.add(names.map(|name| library(&name, &[&name])).collect(), false, false).unwrap();
    }
    flushed.compare(other.compare(0).1);
    flushed.flush();
    hear(&flushed, &other);
    assert!(flushed.all().is_empty());
}

/// Applies the notices of `other` to `own`.
fn hear(own: &Libraries, other: &Libraries) {
    for notice in own.news(other.notices()) {
        let code = notice.code.as_ref().map(|code| String::from_utf8_lossy(code).into_owned());
        let functions = |code: &String| library(&notice.name, &words(code));
        own.follow(&notice, code.as_ref().map(functions));
    }
}

fn words(code: &str) -> Vec<&str> {
    code.split_whitespace().collect()
}

fn names(libraries: &Libraries) -> Vec<String> {
    libraries.all().iter().map(|library| library.name.clone()).collect()
}

#[test]
fn what_was_removed_does_not_come_back() {
    let (one, other, late) = <(Libraries, Libraries, Libraries)>::default();
    one.add(vec![library("a", &["f"]), library("b", &["g"])], false, false).unwrap();
    hear(&other, &one);
    hear(&late, &one);
    assert_eq!(names(&other), ["a", "b"]);
    assert_eq!(one.compare(0).0, other.compare(0).0);
    other.remove(b"a");
    hear(&one, &late);
    hear(&other, &late);
    assert_eq!((names(&one), names(&other)), (vec!["a".into(), "b".into()], vec!["b".into()]));
    hear(&late, &other);
    assert_eq!(names(&late), ["b"]);
    // Even if the server's clock is behind, its change is later than all changes that it knows.
    let (_, latest) = late.compare(u64::MAX / 2);
    one.compare(latest);
    one.add(vec![library("a", &["f", "h"])], true, false).unwrap();
    hear(&late, &one);
    assert!(late.find(b"h").is_some());
}

/// After concurrent changes on several servers, all agree once they have exchanged their notices.
#[test]
fn servers_agree() {
    let mut random = fastrand::Rng::with_seed(7);
    for round in 0..300 {
        let servers: [Libraries; 3] = Default::default();
        for _ in 0..random.usize(1..20) {
            let server = &servers[random.usize(..3)];
            let (name, function) = (["a", "b", "c"], ["f", "g", "h", "i"]);
            let name = name[random.usize(..3)];
            match random.u8(..10) {
                0 => server.flush(),
                1 | 2 => drop(server.remove(name.as_bytes())),
                3..6 => hear(server, &servers[random.usize(..3)]),
                _ => {
                    let functions = [function[random.usize(..4)]];
                    // This fails if another library has the function.
                    server.add(vec![library(name, &functions)], true, false).ok();
                }
            }
        }
        for _ in 0..4 {
            for (one, other) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
                hear(&servers[one], &servers[other]);
            }
        }
        let digests = servers.each_ref().map(|server| server.compare(0).0);
        assert!(digests.iter().all(|digest| *digest == digests[0]), "round {round}");
    }
}

#[test]
fn metadata() {
    let error = |code: &[u8]| Metadata::parse(code).err().unwrap().text().into_owned();
    let parsed = Metadata::parse(b"#!lua name=mylib\nx").unwrap();
    assert_eq!((parsed.name.as_str(), parsed.start), ("mylib", 16));
    assert_eq!(error(b"x"), "ERR Missing library metadata");
    assert_eq!(error(b"#!lua name=x"), "ERR Invalid library metadata");
    assert_eq!(error(b"#!lua\n"), "ERR Library name was not given");
    assert_eq!(error(b"#!lua foo=bar name=x\n"), "ERR Invalid metadata value given: foo=bar");
    assert_eq!(error(b"#!bad name=x\n"), "ERR Engine 'bad' not found");
}

#[test]
fn all_or_none() {
    let libraries = Libraries::default();
    libraries.add(vec![library("a", &["f", "g"])], false, false).unwrap();
    let twice = libraries.add(vec![library("b", &["h"]), library("c", &["F"])], false, false);
    assert_eq!(twice, Err(Error::new("ERR Function F already exists")));
    assert_eq!(libraries.all().len(), 1);
    assert!(libraries.add(vec![library("a", &["f"])], false, false).is_err());
    libraries.add(vec![library("a", &["f"])], true, false).unwrap();
    assert!(libraries.find(b"G").is_none() && libraries.find(b"F").is_some());
    assert!(libraries.remove(b"a") && !libraries.remove(b"a"));
}

#[test]
fn libraries_are_bounded() {
    let libraries = Libraries::default();
    // The name of the function takes another byte.
    let with = |bytes: usize, name: &str, function: &str| {
        let code = Bytes::from(vec![0; bytes - 1]);
        vec![Library { code, ..library(name, &[function]) }]
    };
    libraries.add(with(BYTES_MAX - 2, "a", "f"), false, false).unwrap();
    let refused = Err(Error::new(TOO_LARGE));
    assert_eq!(libraries.add(with(3, "b", "g"), false, false), refused);
    libraries.add(with(2, "b", "g"), false, false).unwrap();
    assert_eq!(libraries.add(with(3, "b", "g"), true, false), refused);
    // What is replaced does not count.
    libraries.add(with(BYTES_MAX, "c", "h"), false, true).unwrap();
    assert_eq!(names(&libraries), ["c"]);
}

#[test]
fn names_of_removed_libraries_are_bounded() {
    let libraries = Libraries::default();
    for letter in ["a", "b", "c"] {
        let name = letter.repeat(BYTES_MAX / 2);
        libraries.add(vec![library(&name, &["f"])], false, false).unwrap();
        libraries.remove(name.as_bytes());
    }
    let removed = libraries.notices().into_iter().map(|notice| notice.name[..1].to_owned());
    assert_eq!(removed.collect::<Vec<_>>(), ["b", "c"]);
}

/// A short text can describe its functions at length.
#[test]
fn descriptions_are_bounded() {
    let load = |functions: u32| {
        let code = format!(
            "local text = ('x'):rep({}) for i = 1, {functions} do redis.register_function{{function_name = 'f' .. i, \
             callback = function() end, description = text}} end",
            BYTES_MAX / 4
        );
        Engine::new(4 * BYTES_MAX, true)?.load(1, code.as_bytes())
    };
    assert_eq!(load(3).unwrap().len(), 3);
    let error = load(4).unwrap_err();
    assert!(error.text().ends_with(TOO_LARGE), "{}", error.text());
}
