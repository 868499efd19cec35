//! Code outside `src/command` must not compare the name of a command. The command's row says how it runs, so that a new
//! command needs only its row (`src/command/columns.rs`).

use super::{report, sources};
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Lit, Member};

/// The files that may, by the beginning of their path, and why.
const EXCEPTIONS: [(&str, &str); 7] = [
    ("src/command", "has the commands"),
    ("src/acl/", "looks up the names in a user's rules"),
    ("src/state/auth/", "asks whether a user may run a certain command"),
    ("src/search/request.rs", "parses the commands of search, as their handler would"),
    ("src/dump/aof.rs", "reads the file of another server, whose commands need not have a row"),
    ("src/tools/import/", "follows the commands of another server, which may mean more there"),
    ("src/server/dispatch.rs", "recognises HTTP requests, which have no row"),
];
/// The strategies of a row apply to imports too.
const NO_EXCEPTION: &str = "src/tools/import/across.rs";

/// Returns whether an expression contains `full_name`, `row.name` or `spec.name`, also in a tuple or before a method.
fn is_name(expr: &Expr) -> bool {
    let is_called = |member: &Member, name: &str| matches!(member, Member::Named(it) if it == name);
    match expr {
        Expr::Field(field) if is_called(&field.member, "name") => match &*field.base {
            Expr::Field(base) => is_called(&base.member, "row") || is_called(&base.member, "spec"),
            Expr::Path(base) => base.path.is_ident("row") || base.path.is_ident("spec"),
            _ => false,
        },
        Expr::Field(field) => is_called(&field.member, "full_name"),
        Expr::Tuple(tuple) => tuple.elems.iter().any(is_name),
        Expr::Reference(inner) => is_name(&inner.expr),
        Expr::MethodCall(call) => is_name(&call.receiver),
        _ => false,
    }
}

/// Counts the comparisons of names in product code.
#[derive(Default)]
struct Comparisons(usize);

impl Visit<'_> for Comparisons {
    fn visit_expr(&mut self, expr: &Expr) {
        const SEARCHES: [&str; 6] =
            ["contains", "starts_with", "ends_with", "strip_prefix", "eq", "eq_ignore_ascii_case"];
        let is_zero = |it: &Expr| matches!(it, Expr::Lit(it) if matches!(&it.lit, Lit::Int(it) if it.base10_digits() == "0"));
        self.0 += usize::from(match expr {
            Expr::Binary(it) if matches!(it.op, BinOp::Eq(_) | BinOp::Ne(_)) => {
                is_name(&it.left) || is_name(&it.right)
            }
            Expr::Match(it) => is_name(&it.expr),
            Expr::Let(it) => is_name(&it.expr),
            // The first argument of a request is the name.
            Expr::MethodCall(it) if it.method == "is" => it.args.len() == 2 && is_zero(&it.args[0]),
            Expr::MethodCall(it) if SEARCHES.iter().any(|name| it.method == name) => {
                is_name(&it.receiver) || it.args.iter().any(is_name)
            }
            _ => false,
        });
        visit::visit_expr(self, expr);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        let first = call.parse_body_with(|input: syn::parse::ParseStream<'_>| {
            let first = input.parse::<Expr>();
            input.parse::<proc_macro2::TokenStream>().and(first)
        });
        if let Ok(first) = first {
            self.0 += usize::from(call.path.is_ident("matches") && is_name(&first));
            self.visit_expr(&first);
        }
    }

    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        if item.ident != "tests" {
            visit::visit_item_mod(self, item);
        }
    }
}

fn count(text: &str) -> usize {
    let mut found = Comparisons::default();
    found.visit_file(&syn::parse_file(text).unwrap());
    found.0
}

#[test]
fn only_commands_compare_their_names() {
    let mut files = sources("src");
    files.retain(|(name, text)| {
        name.ends_with(".rs") && !name.contains("/tests") && count(text) > 0
    });
    let is_excepted = |name: &str| {
        name != NO_EXCEPTION && EXCEPTIONS.iter().any(|(start, _)| name.starts_with(start))
    };
    let comparing = files.iter().filter(|(name, _)| !is_excepted(name)).map(|(name, _)| {
        format!("{name} compares the name of a command: give the command's row a column or a flag")
    });
    let unused = EXCEPTIONS
        .iter()
        .filter(|(start, _)| !files.iter().any(|(name, _)| name.starts_with(start)))
        .map(|(start, why)| format!("{start} needs no exception any more: it {why}"));
    report(&Vec::from_iter(comparing.chain(unused)));
}

#[test]
fn comparisons_are_recognised() {
    let count_in = |code: &str| count(&format!("fn f() {{ {code}; }}"));
    for code in [
        r#"found.full_name == "get""#,
        r#""get" != row.name"#,
        r#"match (found.row.name, db) { _ => {} }"#,
        r#"matches!(entry.spec.name, "get" | "set")"#,
        r#"["get"].contains(&found.full_name)"#,
        r#"found.full_name.starts_with("larder|")"#,
        r#"ensure!(!args.is(0, "GET"), "no")"#,
    ] {
        assert_eq!(count_in(code), 1, "{code}");
    }
    for code in [r#"field.name == "get""#, r#"args.is(1, "GET")"#, "Error::arity(found.full_name)"]
    {
        assert_eq!(count_in(code), 0, "{code}");
    }
}
